//! A handler's HTTP client, with its connection pool, proxy and trusted CAs.

use std::{
    error::Error,
    io,
    net::IpAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, poll_fn};
use http_body_util::Full;
use hyper::{
    Request, Response, Uri,
    body::Incoming,
    header::PROXY_AUTHORIZATION,
    rt::{Read, ReadBufCursor, Write},
};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::{
        legacy::{
            Client,
            connect::{Connected, Connection, HttpConnector, proxy::Tunnel},
        },
        proxy::matcher::{Intercept, Matcher},
    },
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use raftdeck_shared::{certificate::provider, task};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tonic::codegen::Service;
use tracing::{info, warn};

/// The connect timeout. It is split between a host's addresses, so that a dead one cannot use up the whole attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Many servers close idle connections after five seconds. Stay below that, since losing the race costs an attempt.
const IDLE_MAX: Duration = Duration::from_secs(4);

type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct HttpClient {
    client: Client<HttpsConnector<Connector>, Full<Bytes>>,
    /// The proxy for plain HTTP, which receives the requests directly instead of through a tunnel.
    plain_proxy: Option<Intercept>,
}

impl HttpClient {
    pub(super) async fn new(url: &Uri, proxy: Option<&str>) -> Result<HttpClient, String> {
        let no_proxy =
            ["NO_PROXY", "no_proxy"].into_iter().find_map(|name| std::env::var(name).ok()).unwrap_or_default();
        let proxy = find_proxy(url, proxy, &Matcher::from_env(), &no_proxy);
        let is_tls = url.scheme_str() == Some("https");
        let roots = match is_tls {
            true => task::spawn_blocking(certificate_authorities).await.map_err(|ended| ended.to_string())??,
            false => RootCertStore::empty(),
        };
        let config = ClientConfig::builder_with_provider(provider());
        let config = config.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let config = config.with_root_certificates(roots).with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnector::from((Connector { tcp, proxy: proxy.clone() }, config));
        let mut client = Client::builder(TokioExecutor::new());
        let client = client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).build(connector);
        Ok(HttpClient { client, plain_proxy: if is_tls { None } else { proxy } })
    }

    pub(super) async fn send(&self, mut request: Request<Full<Bytes>>) -> Result<Response<Incoming>, String> {
        if let Some(password) = self.plain_proxy.as_ref().and_then(Intercept::basic_auth) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, password.clone());
        }
        let authority = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        self.client.request(request).await.map_err(|error| {
            let causes = Vec::from_iter(
                std::iter::successors(error.source(), |error| (*error).source()).map(ToString::to_string),
            );
            let what = if error.is_connect() { "cannot connect to" } else { "no reply from" };
            format!("{what} {authority}: {}", causes.join(": "))
        })
    }
}

/// Returns the handler's own proxy, or else the one from `HTTPS_PROXY`, `HTTP_PROXY` or `ALL_PROXY`. The variables do
/// not apply to localhost or to hosts in `NO_PROXY`.
fn find_proxy(url: &Uri, configured: Option<&str>, environment: &Matcher, no_proxy: &str) -> Option<Intercept> {
    if let Some(configured) = configured {
        return Matcher::builder().all(configured.to_owned()).build_lossy().intercept(url);
    }
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    if host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
        return None;
    }
    // Handle `*` ourselves, because the matcher only applies it to host names and not to IP addresses.
    if no_proxy.split(',').any(|entry| entry.trim() == "*") {
        return None;
    }
    let proxy = environment.intercept(url)?;
    let scheme = proxy.uri().scheme_str().unwrap_or_default();
    if scheme != "http" {
        // The variable may be meant for other programs, so ignore it instead of failing the jobs.
        warn!("requests to {host} ignore the proxy of the environment: expected the scheme http, got {scheme}");
        return None;
    }
    info!("requests to {host} use the proxy of the environment; proxy = \"\" in their handler turns that off");
    Some(proxy)
}

/// Loads the system's trusted CAs, or those in `SSL_CERT_FILE` or `SSL_CERT_DIR` if set.
pub(super) fn certificate_authorities() -> Result<RootCertStore, String> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    let why = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
    match roots.is_empty() {
        true => Err(format!(
            "https needs the authorities of the system{why}: install ca-certificates, or set SSL_CERT_FILE"
        )),
        false => Ok(roots),
    }
}

/// Opens the connection underneath TLS: directly to the server, to a proxy, or through a proxy tunnel.
#[derive(Clone, Debug)]
struct Connector {
    tcp: HttpConnector,
    proxy: Option<Intercept>,
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Connector { mut tcp, proxy } = self.clone();
        Box::pin(async move {
            poll_fn(|cx| tcp.poll_ready(cx)).await?;
            let Some(proxy) = proxy else { return Ok(Stream { io: tcp.call(url).await?, is_to_proxy: false }) };
            let authority = proxy.uri().authority().map(ToString::to_string).unwrap_or_default();
            let failed = |error: &dyn Error| {
                format!(
                    "proxy {authority}: {error}{}",
                    error.source().map(|why| format!(": {why}")).unwrap_or_default()
                )
            };
            if url.scheme_str() != Some("https") {
                let io = tcp.call(proxy.uri().clone()).await.map_err(|error| failed(&error))?;
                return Ok(Stream { io, is_to_proxy: true });
            }
            let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
            if let Some(auth) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(auth.clone());
            }
            Ok(Stream { io: tunnel.call(url).await.map_err(|error| failed(&error))?, is_to_proxy: false })
        })
    }
}

/// A connection that tells the client whether it goes to a proxy, in which case requests need the absolute URL.
#[derive(Debug)]
struct Stream {
    io: TokioIo<TcpStream>,
    is_to_proxy: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.is_to_proxy)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, into)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_in_no_proxy_covers_ip_addresses() {
        let url = Uri::from_static("http://192.0.2.1/");
        for (no_proxy, is_used) in [("*", false), ("a.test, *", false), ("*.test", true)] {
            let environment = Matcher::builder().all("http://127.0.0.1:1").no(no_proxy).build_lossy();
            assert_eq!(find_proxy(&url, None, &environment, no_proxy).is_some(), is_used, "{no_proxy}");
        }
    }

    #[test]
    fn a_proxy_of_the_environment_is_used_only_if_it_speaks_http() {
        let url = Uri::from_static("http://jobs.test/");
        for (scheme, is_used) in [("http", true), ("socks5", false), ("socks5h", false), ("https", false)] {
            let environment = Matcher::builder().all(format!("{scheme}://127.0.0.1:1")).build_lossy();
            assert_eq!(find_proxy(&url, None, &environment, "").is_some(), is_used, "{scheme}");
        }
    }
}
