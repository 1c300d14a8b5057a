//! Declares routes, and implements the request parsing and reply encoding that they all share.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    body::to_bytes,
    extract::{FromRequestParts as _, RawPathParams, Request},
    http::{
        Method, StatusCode,
        header::{CONTENT_TYPE, LOCATION},
    },
    response::{AppendHeaders, IntoResponse as _, Response},
    routing::{MethodFilter, on},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use raftdeck_shared::{
    parse_errors::{character_at, invisible_character, text_before_json, without_rust_types},
    plain::shown,
    task, text_file,
};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{
    browser::content_type,
    call::{HttpCall, Node},
    error::Error,
    integers, lists,
};

/// Maximum body size. This fits a full bulk in base64, or one payload with every character escaped.
const BODY_BYTES_MAX: usize = 8 << 20;

/// Larger bodies are parsed on a blocking thread, so that they do not delay heartbeats.
const INLINE_BYTES_MAX: usize = 64 << 10;

const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum length of a parser error in characters. The error may quote the request.
const ERROR_CHARS_MAX: usize = 500;

/// The reply type of a route.
pub(crate) trait Output: Serialize + JsonSchema {
    /// Whether [`Output::created`] may return a path.
    const CREATES: bool = false;

    /// Returns the path of the resource that the request created, if any.
    fn created(&self) -> Option<String> {
        None
    }
}

/// Parses a route's input (its body or query string), runs the route, and encodes the reply.
type Handler = Arc<dyn Fn(HttpCall, Bytes) -> BoxFuture<'static, Result<Response, Error>> + Send + Sync>;

pub(crate) struct Route {
    pub(crate) method: Method,
    /// The path, with at most one placeholder: `{id}` or `{name}`.
    pub(crate) path: &'static str,
    /// The `raftdeck.v1.Jobs` call whose permissions apply to this route.
    pub(crate) rpc: &'static str,
    pub(crate) summary: &'static str,
    /// The schema of the query string for GET and DELETE, and of the body otherwise.
    pub(crate) input: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) output: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) creates: bool,
    handler: Handler,
}

impl Route {
    /// Declares a route. `line` is the method and path, such as `GET /v1/jobs`.
    pub(crate) fn new<In, Out, Reply>(
        line: &'static str,
        rpc: &'static str,
        summary: &'static str,
        run: fn(HttpCall, In) -> Reply,
    ) -> Route
    where
        In: DeserializeOwned + JsonSchema + Send + 'static,
        Out: Output + 'static,
        Reply: Future<Output = Result<Out, Error>> + Send + 'static,
    {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let method: Method = method.parse().expect("a method");
        let parse = if has_body(&method) { from_json::<In> } else { from_query::<In> };
        let handler: Handler = Arc::new(move |call, input| {
            Box::pin(async move {
                let input = match input.len() {
                    ..=INLINE_BYTES_MAX => parse(&input),
                    _ => task::spawn_blocking(move || parse(&input))
                        .await
                        .map_err(|_| Error::new(StatusCode::SERVICE_UNAVAILABLE, "the node is stopping"))?,
                };
                Ok(respond(&run(call, input?).await?))
            })
        });
        let (input, output) = (In::json_schema, SchemaGenerator::subschema_for::<Out>);
        Route { method, path, rpc, summary, input, output, creates: Out::CREATES, handler }
    }

    pub(crate) fn add_to(
        self,
        router: Router,
        node_for: impl Fn(&Request) -> Arc<dyn Node> + Clone + Send + Sync + 'static,
    ) -> Router {
        let path = self.path;
        let method = MethodFilter::try_from(self.method.clone());
        let route = Arc::new(self);
        let serve = move |request: Request| async move { route.serve(node_for(&request), request).await };
        router.route(path, on(method.expect("a usual method"), serve))
    }

    /// Handles a request: authorises it, reads its path, headers and input, and passes them to the handler.
    async fn serve(&self, node: Arc<dyn Node>, request: Request) -> Result<Response, Error> {
        // Authorise before reading the body, so that unauthorised requests are cheap.
        node.check(&format!("/raftdeck.v1.Jobs/{}", self.rpc))?;
        let content_type = content_type(&request);
        let (mut head, body) = request.into_parts();
        let path_parameter = RawPathParams::from_request_parts(&mut head, &()).await;
        let path_parameter =
            path_parameter.map_err(|_| Error::new(StatusCode::BAD_REQUEST, "expected a path in UTF-8"))?;
        let path_parameter = path_parameter.iter().next().map(|(_, value)| value.to_owned()).unwrap_or_default();
        let key =
            head.headers.get("idempotency-key").map(|key| key.to_str().map(|key| key.trim_matches('"').to_owned()));
        let idempotency_key =
            key.transpose().map_err(|_| Error::in_field("Idempotency-Key", "expected printable ASCII"))?;
        let call = HttpCall { node, path_parameter, idempotency_key };
        let query = head.uri.query().unwrap_or_default();
        if !has_body(&self.method) {
            return (self.handler)(call, Bytes::copy_from_slice(query.as_bytes())).await;
        }
        // Refuse query parameters on a route that takes a body, instead of silently ignoring them.
        if let Some((name, _)) = form_urlencoded::parse(query.as_bytes()).next() {
            return Err(Error::in_field(&shown(&name), "expected it in the body, not in the query"));
        }
        let body = timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await;
        let body = body.map_err(|_| {
            Error::new(StatusCode::REQUEST_TIMEOUT, format!("the body has not come within {BODY_TIMEOUT:?}"))
        })?;
        let too_large = format!("the body is incomplete or too large, the limit is {BODY_BYTES_MAX} bytes");
        let body = body.map_err(|_| Error::new(StatusCode::PAYLOAD_TOO_LARGE, too_large))?;
        // An empty body counts as an empty object, and needs no content type.
        match content_type.as_deref() {
            None | Some("application/json") if body.is_empty() => (self.handler)(call, "{}".into()).await,
            Some("application/json") => (self.handler)(call, body).await,
            other => {
                let given = other.map_or("missing".into(), shown);
                Err(Error::new(
                    StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    format!("Content-Type is {given}, expected application/json"),
                ))
            }
        }
    }
}

pub(crate) fn has_body(method: &Method) -> bool {
    matches!(*method, Method::POST | Method::PUT)
}

pub(crate) fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    // A body is often a file that someone has saved, as with `curl --data @job.json`.
    let text = text_file::decode(body).map_err(|error| Error::new(StatusCode::BAD_REQUEST, error.to_string()))?;
    let body = text.as_bytes();
    // Require an object. serde would also accept a list, and treat it as the fields in order.
    if !body.trim_ascii_start().starts_with(b"{") {
        let why = text_before_json(body).unwrap_or_else(|| "expected a JSON object as the body".into());
        return Err(Error::new(StatusCode::BAD_REQUEST, why));
    }
    lists::check(body, lists::JSON_ITEMS_MAX)?;
    // If parsing fails, the cause may be an integer written like `1500.0`. Rewrite those and try again.
    parse_json(body).or_else(|error| match integers::rewrite_as_integers(body) {
        Some(plain) => parse_json(plain.as_bytes()),
        None => Err(error),
    })
}

fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    let mut json = serde_json::Deserializer::from_slice(body);
    let input = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        invisible_cause(body, error.inner()).unwrap_or_else(|| with_character(malformed(&error), body, error.inner()))
    })?;
    json.end().map_err(|error| with_character(Error::new(StatusCode::BAD_REQUEST, error.to_string()), body, &error))?;
    Ok(input)
}

/// Adds the character of a syntax error to its message.
fn with_character(mut refusal: Error, body: &[u8], error: &serde_json::Error) -> Error {
    let line = str::from_utf8(body).ok().and_then(|text| text.split('\n').nth(error.line().checked_sub(1)?));
    if let Some(line) = line.filter(|_| error.is_syntax()) {
        let offset = line.floor_char_boundary(error.column().saturating_sub(1));
        // The parser skips a carriage return, and fails at what its writer took for the next line.
        let after_return = usize::from(line[..offset].ends_with('\r'));
        refusal.error += &character_at(line, offset - after_return);
    }
    refusal
}

/// Explains a syntax error that may be caused by an invisible character.
fn invisible_cause(body: &[u8], error: &serde_json::Error) -> Option<Error> {
    if !error.is_syntax() {
        return None;
    }
    let line = str::from_utf8(body).ok()?.lines().nth(error.line().checked_sub(1)?)?;
    Some(Error::new(StatusCode::BAD_REQUEST, format!("line {}: {}", error.line(), invisible_character(line)?)))
}

fn from_query<T: DeserializeOwned>(query: &[u8]) -> Result<T, Error> {
    let query = serde_urlencoded::Deserializer::new(form_urlencoded::parse(query));
    serde_path_to_error::deserialize(query).map_err(|error| malformed(&error))
}

/// Converts a parser error into a 400 error that names the field, if the field is known.
fn malformed(error: &serde_path_to_error::Error<impl std::fmt::Display>) -> Error {
    let why = format!("{:.ERROR_CHARS_MAX$}", without_rust_types(&error.inner().to_string(), "an object"));
    let missing = why.strip_prefix("missing field `").and_then(|rest| rest.split('`').next());
    // The path is `.` for the top level, and `?` if it is unknown.
    let path =
        Some(format!("{:.ERROR_CHARS_MAX$}", error.path().to_string())).filter(|path| path != "." && path != "?");
    match (path, missing) {
        (Some(path), Some(name)) => Error::in_field(&format!("{path}.{name}"), "it is required"),
        (None, Some(name)) => Error::in_field(name, "it is required"),
        (Some(path), None) => Error::in_field(&path, &why),
        (None, None) => Error::new(StatusCode::BAD_REQUEST, why),
    }
}

fn respond(output: &impl Output) -> Response {
    let json = serde_json::to_string(output).expect("no map has other keys than texts");
    let created = output.created();
    let status = if created.is_some() { StatusCode::CREATED } else { StatusCode::OK };
    (status, [(CONTENT_TYPE, "application/json")], AppendHeaders(created.map(|path| (LOCATION, path))), json + "\n")
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::new_job::NewJob;

    #[test]
    fn a_wrong_value_is_explained_in_the_terms_of_json() {
        for (body, why) in [
            (r#"{"unique": "k"}"#, r#"unique: invalid type: string "k", expected an object such as {"key": "#),
            (r#"{"fence": 17}"#, r#"expected an object such as {"lock": "#),
            (r#"{"needs": "gpu"}"#, "expected a list at line 1"),
            (r#"{"delay_ms": "5s"}"#, "expected a whole number from 0"),
            ("{\"queue\"\u{a0}: \"a\"}", "line 1: column 9 has a no-break space"),
            ("// a job\n{}", "begins with a comment (//)"),
            ("\u{feff}\n/* a job */ {}", "begins with a comment (/*)"),
            ("# a job\n{}", "begins with a comment (#)"),
            ("```json\n{}\n```", "begins with a Markdown code fence"),
            ("[]", "expected a JSON object as the body"),
        ] {
            let reply = serde_json::to_value(from_json::<NewJob>(body.as_bytes()).err()).unwrap();
            assert!(reply["error"].as_str().unwrap().contains(why), "{reply}");
        }
    }
}
