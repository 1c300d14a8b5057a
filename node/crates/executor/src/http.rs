//! Runs a job by POSTing its payload to its handler's URL. A job cannot change the URL, and we do not follow redirects.
//!
//! | status | the job |
//! |---|---|
//! | 2xx | completes, with the body as its result |
//! | 400, 410, 413, 415 and 422 | is discarded |
//! | others | is retried after its backoff, or after `Retry-After` if that is longer |
//!
//! If the body of a 2xx reply breaks off or hangs, the attempt fails.
//!
//! With a secret, requests are signed per <https://www.standardwebhooks.com>, so that its libraries can verify them.

use std::{
    error::Error as _,
    io,
    path::Path,
    pin::pin,
    time::{Duration, SystemTime},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Request, Uri,
    header::{self, HeaderName, HeaderValue},
};
use raftdeck_shared::{
    cluster::Handler,
    moment::rfc3339,
    text_file,
    worker::{Job, JobError, Outcome},
};
use ring::hmac;
use tokio::sync::OnceCell;

use crate::{http_client::HttpClient, output::Tail, parents};

/// The request timeout if the handler does not set one.
const TIMEOUT_MS_DEFAULT: u64 = 30_000;

/// The statuses that judge the job itself. Any other may come from a proxy, a deployment or a busy server, and pass.
const REJECTIONS: [u16; 5] = [400, 410, 413, 415, 422];

const USER_AGENT: &str = concat!("raftdeck/", env!("CARGO_PKG_VERSION"));

/// Runs one attempt at a job. `client` is the handler's HTTP client, which the first job initialises.
pub(super) async fn run((handler, url): (&Handler, &str), client: &OnceCell<HttpClient>, job: &Job) -> Outcome {
    let mut interrupted = pin!(job.interrupted(handler.timeout_ms.or(Some(TIMEOUT_MS_DEFAULT))));
    let url: Uri = url.parse()?;
    let post = async {
        let client = client.get_or_try_init(|| HttpClient::new(&url, handler.proxy.as_deref())).await?;
        let key = handler.secret_file.as_deref().map(read_key).transpose()?;
        client.send(request(handler, &url, key, job)?).await
    };
    let mut response = tokio::select! {
        response = post => response?,
        error = &mut interrupted => return Err(error),
    };
    let mut body = Tail::default();
    let read = async {
        while let Some(frame) = response.frame().await {
            match frame {
                Ok(frame) => body.push(&frame.into_data().unwrap_or_default()),
                Err(error) if ends_by_closing(response.headers(), &error) => break,
                Err(error) => return Err(error),
            }
        }
        Ok::<_, hyper::Error>(())
    };
    let read = tokio::select! {
        biased;
        read = read => read.map_err(|error| JobError::Retry(format!("the reply broke off: {error}"))),
        error = interrupted => Err(error),
    };
    let status = response.status();
    // Skip the last line if it is markup, such as an HTML error page's closing tag.
    let reason = body.last_line().filter(|line| !(line.starts_with('<') && line.ends_with('>')));
    let error = format!("HTTP {status}{}", reason.map(|line| format!(": {line}")).unwrap_or_default());
    let wait = retry_after(response.headers(), SystemTime::now());
    match (status.as_u16(), wait.filter(|wait| *wait > Duration::from_millis(job.backoff_ms))) {
        (200..300, _) => read.and_then(|()| body.into_result()),
        (code, _) if REJECTIONS.contains(&code) => Err(JobError::Discard(error)),
        (_, Some(wait)) => Err(JobError::RetryAfter(error, wait)),
        (_, None) => Err(JobError::Retry(error)),
    }
}

/// Whether a body without a length has ended with its connection. Many servers, such as Python's, close TLS without
/// announcing it, which rustls reports as an error.
fn ends_by_closing(headers: &header::HeaderMap, error: &hyper::Error) -> bool {
    let has_length = headers.contains_key(header::CONTENT_LENGTH) || headers.contains_key(header::TRANSFER_ENCODING);
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    !has_length && cause.is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
}

/// Builds the request for a job, and signs it if there is a `key`.
fn request(handler: &Handler, url: &Uri, key: Option<Vec<u8>>, job: &Job) -> Result<Request<Full<Bytes>>, String> {
    let id = format!("job-{}", job.id);
    let timestamp = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&job.payload).is_ok();
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    let url = Uri::builder()
        .scheme(url.scheme_str().unwrap_or_default())
        .path_and_query(format!("{}{query}", url.path()))
        .authority(url.authority().map_or("", |authority| authority.as_str()))
        .build();
    let mut request = Request::post(url.map_err(|error| error.to_string())?)
        .header(header::USER_AGENT, USER_AGENT)
        .header(header::CONTENT_TYPE, if is_json { "application/json" } else { "application/octet-stream" })
        .header(header::CONTENT_LENGTH, job.payload.len())
        .header("webhook-id", &id)
        .header("webhook-timestamp", timestamp)
        .header("raftdeck-queue", &job.queue)
        .header("raftdeck-attempt", job.attempt)
        .header("raftdeck-fence-token", job.token);
    if let Some(at_ms) = job.scheduled_at_ms {
        request = request.header("raftdeck-schedule", &job.schedule).header("raftdeck-scheduled-at", rfc3339(at_ms));
    }
    for (name, value) in parents::headers(&job.parents).into_iter().filter(|(_, value)| !value.is_empty()) {
        request = request.header(name, value);
    }
    if let Some(key) = key {
        request = request.header("webhook-signature", sign(&key, &id, timestamp, &job.payload));
    }
    let mut request = request.body(Full::new(job.payload.clone())).map_err(|error| error.to_string())?;
    for (name, value) in extra_headers(handler)? {
        request.headers_mut().insert(name, value);
    }
    Ok(request)
}

/// Returns the extra headers that the handler defines.
pub(super) fn extra_headers(handler: &Handler) -> Result<Vec<(HeaderName, HeaderValue)>, String> {
    let headers = handler.headers.iter().map(|(name, text)| {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(text.read()?).ok());
        header.ok_or_else(|| format!("headers: expected one line without control characters for {name}"))
    });
    headers.collect()
}

/// Parses `Retry-After`, given in seconds or as a date. A date is relative to the server's `Date` header, if present.
fn retry_after(headers: &header::HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    match text(header::RETRY_AFTER)? {
        "" => None,
        seconds if seconds.bytes().all(|c| c.is_ascii_digit()) => {
            Some(Duration::from_secs(seconds.parse().unwrap_or(u64::MAX)))
        }
        _ => date(header::RETRY_AFTER)?.duration_since(date(header::DATE).unwrap_or(now)).ok(),
    }
}

/// Reads the signing key from a file that has `whsec_` and the key in base64.
pub(super) fn read_key(file: &Path) -> Result<Vec<u8>, String> {
    let failed = |reason: &dyn std::fmt::Display| format!("secret_file {}: {reason}", file.display());
    let secret = text_file::read_secret(file).map_err(|error| failed(&error))?;
    let Some(encoded) = secret.trim().strip_prefix("whsec_") else {
        return Err(failed(&"expected whsec_ and the key in base64; add that prefix, and encode a raw key first"));
    };
    match BASE64_STANDARD.decode(encoded) {
        Ok(key) if !key.is_empty() => Ok(key),
        // The decoder's error would quote a part of the secret.
        Ok(_) | Err(_) => Err(failed(&"expected a key in base64 after whsec_")),
    }
}

/// Returns the value of the `webhook-signature` header.
fn sign(key: &[u8], id: &str, timestamp: u64, body: &[u8]) -> String {
    let signed = [format!("{id}.{timestamp}.").as_bytes(), body].concat();
    format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &signed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_of(content: &[u8]) -> Result<Vec<u8>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        read_key(file.path()).map_err(|error| error.replace(file.path().to_str().unwrap(), "FILE"))
    }

    /// The expected value was computed with Python's `hmac` module.
    #[test]
    fn the_signature_covers_id_time_and_body_however_the_secret_was_saved() {
        let marked = "\u{feff}whsec_c2VjcmV0\r\n";
        let of_powershell = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        for content in [&b"whsec_c2VjcmV0"[..], b"whsec_c2VjcmV0\n\n \n", marked.as_bytes(), &of_powershell] {
            let signature = sign(&key_of(content).unwrap(), "job-1", 1_700_000_000, b"ping");
            assert_eq!(signature, "v1,SuTKqnwe0Li4mf2sMTj0nEUS1KR7gS6bgfH6dzO7lfE=");
        }
    }

    #[test]
    fn a_wrong_secret_is_refused_with_its_file_and_without_its_content() {
        for (content, cause) in [
            (&b"\xFF\xFE\r\0\n\0"[..], "the file is empty, expected a secret"),
            (b"c2VjcmV0", "expected whsec_ and the key in base64; add that prefix, and encode a raw key first"),
            (b"whsec_", "expected a key in base64 after whsec_"),
            (b"whsec_c2Vj?mV0", "expected a key in base64 after whsec_"),
            (b"whsec_\xFC", "line 1 is not valid text; save it as UTF-8"),
        ] {
            assert_eq!(key_of(content), Err(format!("secret_file FILE: {cause}")));
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:00:00 GMT").unwrap();
        let seconds = |value: &str, date: Option<&str>| {
            let headers = [(header::RETRY_AFTER, value)].into_iter().chain(date.map(|date| (header::DATE, date)));
            let headers = headers.map(|(name, value)| (name, value.parse().unwrap())).collect();
            retry_after(&headers, now).map(|wait| wait.as_secs())
        };
        assert_eq!(seconds("120", None), Some(120));
        assert_eq!(seconds("99999999999999999999999", None), Some(u64::MAX));
        assert_eq!(seconds("Sun, 06 Nov 1994 09:00:00 GMT", None), Some(3600));
        assert_eq!(seconds("Sunday, 06-Nov-94 09:00:00 GMT", Some("Sun, 06 Nov 1994 08:59:00 GMT")), Some(60));
        for nothing in ["Sun, 06 Nov 1994 07:00:00 GMT", "-1", "soon", ""] {
            assert_eq!(seconds(nothing, None), None, "{nothing}");
        }
    }
}
