//! Runs a job as an HTTP request: a POST of its payload to the URL of its handler. A job cannot change the URL, and
//! redirects are not followed.
//!
//! | status | the job |
//! |---|---|
//! | 2xx | completes, with the body as its result |
//! | 4xx, except 408 and 429 | is discarded |
//! | others | is retried, after the seconds of `Retry-After` if there are any |
//!
//! With a secret, the request is signed as <https://www.standardwebhooks.com> specifies, so that its libraries can verify it.

use std::{env, fs, path::Path, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Response, Uri, body::Incoming, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use raftdeck_shared::{
    certificate::provider,
    cluster::Handler,
    worker::{Job, JobError, Outcome},
};
use ring::hmac;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::OnceCell,
};
use tokio_rustls::TlsConnector;

use super::output::Tail;
use crate::observe::wall_ms;

/// Time limit of a request if its handler has none.
const TIMEOUT_MS_DEFAULT: u64 = 30_000;

pub(super) async fn run(handler: &Handler, url: &str, job: &Job, output_bytes_max: usize) -> Outcome {
    tokio::select! {
        outcome = post(url, handler.secret_file.as_deref(), job, output_bytes_max) => outcome,
        error = job.interrupted(handler.timeout_ms.or(Some(TIMEOUT_MS_DEFAULT))) => Err(error),
    }
}

async fn post(url: &str, secret_file: Option<&Path>, job: &Job, output_bytes_max: usize) -> Outcome {
    let url: Uri = url.parse()?;
    let authority = url.authority().ok_or("the URL has no host")?;
    let (id, timestamp) = (format!("job-{}", job.id), wall_ms() / 1000);
    let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&job.payload).is_ok();
    let mut request = Request::post(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, authority.as_str())
        .header(header::CONTENT_TYPE, if is_json { "application/json" } else { "application/octet-stream" })
        .header("webhook-id", &id)
        .header("webhook-timestamp", timestamp)
        .header("raftdeck-queue", &job.queue)
        .header("raftdeck-attempt", job.attempt)
        .header("raftdeck-fence-token", job.token);
    if let Some(file) = secret_file {
        let secret = fs::read(file).map_err(|error| format!("secret_file {}: {error}", file.display()))?;
        request = request.header("webhook-signature", sign(secret.trim_ascii(), &id, timestamp, &job.payload)?);
    }
    let request = request.body(Full::new(job.payload.clone()))?;

    let (host, is_tls) = (authority.host().trim_matches(['[', ']']), url.scheme_str() == Some("https"));
    let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let failed = |error| format!("cannot connect to {authority}: {error}");
    let stream = TcpStream::connect((host, port)).await.map_err(failed)?;
    if !is_tls {
        return exchange(stream, request, output_bytes_max).await;
    }
    static TLS: OnceCell<TlsConnector> = OnceCell::const_new();
    let tls = TLS.get_or_try_init(async || load_tls()).await?;
    let stream = tls.connect(ServerName::try_from(host.to_owned())?, stream).await;
    let needs = "needs TLS 1.3 and a certificate signed by a trusted authority";
    let stream = stream.map_err(|error| format!("{authority} {needs}: {error}"))?;
    exchange(stream, request, output_bytes_max).await
}

/// A secret is `whsec_` and base64, or the bytes of the key.
fn sign(secret: &[u8], id: &str, timestamp: u64, body: &[u8]) -> Result<String, &'static str> {
    let key = secret.strip_prefix(b"whsec_").map_or_else(|| Ok(secret.to_vec()), |key| BASE64_STANDARD.decode(key));
    let key = key.ok().filter(|key| !key.is_empty()).ok_or("the secret is empty, or is not base64 after whsec_")?;
    let signed = [format!("{id}.{timestamp}.").as_bytes(), body].concat();
    Ok(format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), &signed))))
}

/// Trusts the authorities of the system, unless `SSL_CERT_FILE` names others.
fn load_tls() -> Result<TlsConnector, String> {
    let file = env::var("SSL_CERT_FILE").unwrap_or_else(|_| raftdeck_shared::system::CA_FILE.into());
    let certificates = CertificateDer::pem_file_iter(&file).map_err(|error| format!("{file}: {error}"))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.map_while(Result::ok));
    let config = ClientConfig::builder_with_provider(provider());
    let config = config.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into())
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    output_bytes_max: usize,
) -> Outcome {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let answered = async { outcome(sender.send_request(request).await?, output_bytes_max).await };
    // The connection must be polled to do its I/O. If it fails, so does the request.
    let drives = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        outcome = answered => outcome,
        outcome = drives => outcome,
    }
}

async fn outcome(mut response: Response<Incoming>, output_bytes_max: usize) -> Outcome {
    let mut body = Tail::new(output_bytes_max);
    // The status decides, also if the body breaks off: the server has done the work, and many close TLS without a goodbye.
    while let Some(Ok(frame)) = response.frame().await {
        body.push(&frame.into_data().unwrap_or_default());
    }
    let status = response.status();
    let error = format!("HTTP {status}{}", body.last_line().map(|line| format!(": {line}")).unwrap_or_default());
    let retry_after = response.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    match (status.as_u16(), retry_after) {
        (200..300, _) => Ok(body.into_bytes()),
        (code @ 400..500, _) if code != 408 && code != 429 => Err(JobError::Discard(error)),
        (_, Some(seconds)) => Err(JobError::RetryAfter(error, Duration::from_secs(seconds))),
        (_, None) => Err(JobError::Retry(error)),
    }
}

#[cfg(test)]
mod tests {
    /// The expected value is from the `hmac` module of Python.
    #[test]
    fn the_signature_covers_id_time_and_body() {
        for secret in ["secret", "whsec_c2VjcmV0"] {
            let signature = super::sign(secret.as_bytes(), "job-1", 1_700_000_000, b"ping");
            assert_eq!(signature.unwrap(), "v1,SuTKqnwe0Li4mf2sMTj0nEUS1KR7gS6bgfH6dzO7lfE=");
        }
    }
}
