//! Protects a port against requests from web pages (CSRF and DNS rebinding).
//!
//! A page in the user's browser can send requests to loopback, and without TLS we require no credentials. Browsers set
//! `Origin` on requests that may change something, so we refuse those. A page can only read replies from its own host,
//! but its owner can point that host name at this machine. We detect that by checking `Host`.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Router,
    extract::Request,
    http::{
        HeaderName, Method, StatusCode,
        header::{CONTENT_TYPE, HOST, ORIGIN, USER_AGENT},
        uri::Authority,
    },
    middleware::{Next, from_fn},
    response::IntoResponse as _,
};
use raftdeck_shared::plain::shown;

use crate::error::Error;

/// Nobody can register a public name with one of these suffixes.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".local", ".internal", ".svc"];

/// Refuses requests from web pages. `hosts` lists the public host names to accept, or is `None` to accept any.
pub fn keep_out(router: Router, hosts: Option<Vec<String>>) -> Router {
    let hosts = Arc::new(hosts);
    router.layer(from_fn(move |request: Request, next: Next| {
        let checked = check(&request, hosts.as_deref());
        async move {
            match checked {
                Ok(()) => next.run(request).await,
                Err(error) => error.into_response(),
            }
        }
    }))
}

/// Returns a request's content type, in lower case and without parameters.
pub(crate) fn content_type(request: &Request) -> Option<String> {
    Some(header(request, &CONTENT_TYPE)?.split(';').next()?.trim().to_ascii_lowercase())
}

/// Returns a header's value. A value that is not text becomes `?`, so that the header still counts as present.
fn header<'a>(request: &'a Request, name: &HeaderName) -> Option<&'a str> {
    Some(request.headers().get(name)?.to_str().unwrap_or("?"))
}

fn check(request: &Request, hosts: Option<&[String]>) -> Result<(), Error> {
    if let Some(origin) = header(request, &ORIGIN) {
        return Err(Error::new(
            StatusCode::FORBIDDEN,
            format!("Origin is {}; web pages may not use this port", shown(origin)),
        ));
    }
    let content_type = content_type(request).unwrap_or_default();
    // Skip the host check for gRPC, whose clients send arbitrary hosts. A page's POST would have had an `Origin`.
    if request.method() == Method::POST && content_type.starts_with("application/grpc") {
        return Ok(());
    }
    // Old browsers submit forms without `Origin`. This is the only content type with which a form can carry JSON.
    if content_type == "text/plain" && header(request, &USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/")) {
        return Err(Error::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "Content-Type is text/plain, expected application/json",
        ));
    }
    let requested_host = request.uri().authority().map(Authority::as_str).or(header(request, &HOST));
    match requested_host.zip(hosts) {
        Some((requested_host, hosts)) if !is_safe_host(requested_host, hosts) => {
            let expected =
                "expected an IP address, localhost, or a name of the cluster file; list that of a proxy in http_hosts";
            Err(Error::new(
                StatusCode::FORBIDDEN,
                format!("Host is {}; without TLS, {expected}", shown(requested_host)),
            ))
        }
        _ => Ok(()),
    }
}

/// Returns whether a host is safe from DNS rebinding: an IP address, a name without a dot, a name with a private
/// suffix, or one of the configured `hosts`.
fn is_safe_host(requested_host: &str, hosts: &[String]) -> bool {
    let Ok(authority) = requested_host.parse::<Authority>() else { return false };
    let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || !host.contains('.')
        || PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix))
        || hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(&host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_of_grpc_does_not_let_a_page_read() {
        let request = |method| {
            let request = Request::builder().method(method).header(HOST, "example.com");
            request.header(CONTENT_TYPE, "application/grpc").body(axum::body::Body::empty()).unwrap()
        };
        assert_eq!([Method::GET, Method::POST].map(|method| check(&request(method), Some(&[])).is_ok()), [false, true]);
    }

    #[test]
    fn only_a_name_that_no_stranger_can_own_is_taken() {
        let hosts = ["jobs.example.com".to_owned()];
        for allowed in
            ["127.0.0.1:80", "[::1]:80", "LOCALHOST", "n1:7400", "n1.ns.svc.cluster.local", "Jobs.example.com.:80"]
        {
            assert!(is_safe_host(allowed, &hosts), "{allowed}");
        }
        for other in
            ["example.com", "127.0.0.1.example.com:80", "localhost.example.com", "localhost@example.com", "a b"]
        {
            assert!(!is_safe_host(other, &hosts), "{other}");
        }
    }
}
