//! etcd's JSON gateway, for clients that use plain HTTP instead of gRPC.
//!
//! Each request is translated to a gRPC call and goes through the same checks. Messages are converted using their
//! Protobuf descriptors, so a new call only needs an entry in `CALLS`.

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};

use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    extract::{Path, RawQuery, State},
    http::{Request as HttpRequest, StatusCode, header::CONTENT_TYPE, uri::PathAndQuery},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::{Message as _, bytes::Buf as _};
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use raftdeck_keys::AlarmKind;
use raftdeck_shared::{task, wire::DESCRIPTORS};
use serde_json::{Value, json, value::RawValue};
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    service::Routes,
};

use super::{VERSION, errors::stopped, store::Store};
use crate::{
    access::Caller,
    status::metrics::{self, Source},
};

/// Maximum request size. Base64 makes values a third larger in JSON.
const BODY_BYTES_MAX: usize = 8 << 20;

/// Maximum number of messages in a streaming request's body, since they are all decoded at once.
const JSON_MESSAGES_MAX: usize = 10_000;

/// Maximum total number of list items in a body. Each takes about a kilobyte of memory during conversion.
const GATEWAY_ITEMS_MAX: usize = 20_000;

/// Larger requests and responses are converted on another thread, to avoid delaying heartbeats.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Each call's path under `/v3/`, with its gRPC service and method.
const CALLS: &[(&str, &str, &str)] = &[
    ("kv/range", "etcdserverpb.KV", "Range"),
    ("kv/put", "etcdserverpb.KV", "Put"),
    ("kv/deleterange", "etcdserverpb.KV", "DeleteRange"),
    ("kv/txn", "etcdserverpb.KV", "Txn"),
    ("kv/compaction", "etcdserverpb.KV", "Compact"),
    ("watch", "etcdserverpb.Watch", "Watch"),
    ("lease/grant", "etcdserverpb.Lease", "LeaseGrant"),
    ("lease/revoke", "etcdserverpb.Lease", "LeaseRevoke"),
    ("kv/lease/revoke", "etcdserverpb.Lease", "LeaseRevoke"),
    ("lease/keepalive", "etcdserverpb.Lease", "LeaseKeepAlive"),
    ("lease/timetolive", "etcdserverpb.Lease", "LeaseTimeToLive"),
    ("kv/lease/timetolive", "etcdserverpb.Lease", "LeaseTimeToLive"),
    ("lease/leases", "etcdserverpb.Lease", "LeaseLeases"),
    ("kv/lease/leases", "etcdserverpb.Lease", "LeaseLeases"),
    ("cluster/member/list", "etcdserverpb.Cluster", "MemberList"),
    ("maintenance/alarm", "etcdserverpb.Maintenance", "Alarm"),
    ("maintenance/status", "etcdserverpb.Maintenance", "Status"),
    ("maintenance/defragment", "etcdserverpb.Maintenance", "Defragment"),
    ("maintenance/hash", "etcdserverpb.Maintenance", "Hash"),
    ("maintenance/hashkv", "etcdserverpb.Maintenance", "HashKV"),
    ("maintenance/transfer-leadership", "etcdserverpb.Maintenance", "MoveLeader"),
    ("maintenance/snapshot", "etcdserverpb.Maintenance", "Snapshot"),
    ("auth/enable", "etcdserverpb.Auth", "AuthEnable"),
    ("auth/disable", "etcdserverpb.Auth", "AuthDisable"),
    ("auth/status", "etcdserverpb.Auth", "AuthStatus"),
    ("auth/authenticate", "etcdserverpb.Auth", "Authenticate"),
    ("auth/user/add", "etcdserverpb.Auth", "UserAdd"),
    ("auth/user/get", "etcdserverpb.Auth", "UserGet"),
    ("auth/user/list", "etcdserverpb.Auth", "UserList"),
    ("auth/user/delete", "etcdserverpb.Auth", "UserDelete"),
    ("auth/user/changepw", "etcdserverpb.Auth", "UserChangePassword"),
    ("auth/user/grant", "etcdserverpb.Auth", "UserGrantRole"),
    ("auth/user/revoke", "etcdserverpb.Auth", "UserRevokeRole"),
    ("auth/role/add", "etcdserverpb.Auth", "RoleAdd"),
    ("auth/role/get", "etcdserverpb.Auth", "RoleGet"),
    ("auth/role/list", "etcdserverpb.Auth", "RoleList"),
    ("auth/role/delete", "etcdserverpb.Auth", "RoleDelete"),
    ("auth/role/grant", "etcdserverpb.Auth", "RoleGrantPermission"),
    ("auth/role/revoke", "etcdserverpb.Auth", "RoleRevokePermission"),
    ("lock/lock", "v3lockpb.Lock", "Lock"),
    ("lock/unlock", "v3lockpb.Lock", "Unlock"),
    ("election/campaign", "v3electionpb.Election", "Campaign"),
    ("election/proclaim", "v3electionpb.Election", "Proclaim"),
    ("election/leader", "v3electionpb.Election", "Leader"),
    ("election/observe", "v3electionpb.Election", "Observe"),
    ("election/resign", "v3electionpb.Election", "Resign"),
];

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS.as_slice()).expect("the descriptors of proto/ are valid"));

#[derive(Clone)]
struct Gateway {
    grpc: Routes,
    store: Store,
}

/// Adds the gateway's HTTP routes to the gRPC routes that it calls.
pub(super) fn add_routes(grpc: Routes, store: Store, source: Source) -> Router {
    let (feed, gateway) = (Arc::clone(&store.feed), Gateway { grpc: grpc.clone(), store });
    let paths = Router::new()
        .route("/v3/{*call}", post(call))
        .route("/v3beta/{*call}", post(call))
        .route("/version", get(async || json_body(&json!({ "etcdserver": VERSION, "etcdcluster": "3.5.0" }))))
        .route("/health", get(health))
        .route("/readyz", get(health))
        .route(
            "/metrics",
            get(move || async move { metrics::answer(&source, "/metrics", Some(feed.watched(0).1)).await }),
        )
        .route("/livez", get(async || "ok"))
        .with_state(gateway);
    grpc.into_axum_router().merge(paths)
}

/// Reports healthy if the node has a leader and no alarm is raised. In the query, `serializable=true` skips the leader
/// check and `exclude` ignores an alarm.
async fn health(State(Gateway { store, .. }): State<Gateway>, RawQuery(query): RawQuery) -> Response {
    let has = |pair: &str| query.iter().flat_map(|query| query.split('&')).any(|given| given == pair);
    let alarms = store.query(|keys| Vec::from_iter(keys.alarms().map(|alarm| alarm.kind))).await;
    let reason = match (alarms, store.why_full().await) {
        (Ok(alarms), Ok(why_full)) => {
            let is_full = why_full.is_some() || alarms.contains(&AlarmKind::NoSpace);
            if is_full && !has("exclude=NOSPACE") {
                "ALARM NOSPACE"
            } else if alarms.contains(&AlarmKind::Corrupt) && !has("exclude=CORRUPT") {
                "ALARM CORRUPT"
            } else if !store.has_leader() && !has("serializable=true") {
                "RAFT NO LEADER"
            } else {
                ""
            }
        }
        _ => "STOPPING",
    };
    let code = if reason.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, json_body(&json!({ "health": reason.is_empty().to_string(), "reason": reason }))).into_response()
}

fn json_body(value: &Value) -> impl IntoResponse + use<> {
    ([(CONTENT_TYPE, "application/json")], value.to_string())
}

/// Handles a request to `/v3/PATH`, and maps any gRPC error to an HTTP status.
async fn call(State(gateway): State<Gateway>, Path(path): Path<String>, request: HttpRequest<Body>) -> Response {
    gateway.call(&path, request).await.unwrap_or_else(|status| {
        let code = match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (code, json_body(&error(&status))).into_response()
    })
}

/// Formats an error. The text appears twice, because etcd releases differ in which field they use.
fn error(status: &Status) -> Value {
    let text = raftdeck_shared::calls::cut_error(status.message());
    json!({ "error": text, "message": text, "code": i32::from(status.code()) })
}

impl Gateway {
    /// Translates a JSON request to a gRPC call, makes the call, and translates the replies back to JSON.
    async fn call(&self, path: &str, request: HttpRequest<Body>) -> Result<Response, Status> {
        let found = CALLS.iter().find(|(known, ..)| *known == path);
        let method = found.and_then(|(_, service, method)| {
            POOL.get_service_by_name(service)?.methods().find(|known| known.name() == *method)
        });
        let method = method.ok_or_else(|| Status::not_found(format!("there is no call /v3/{path:.200}")))?;
        let rpc = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let caller = request.extensions().get::<Caller>().cloned();
        let caller = caller.ok_or_else(|| Status::unauthenticated("the caller is unknown"))?;
        caller.check(&rpc)?;
        let body = to_bytes(request.into_body(), BODY_BYTES_MAX).await;
        let body = body.map_err(|_| Status::invalid_argument("etcdserver: request is too large"))?;
        let is_large = body.len() > INLINE_BYTES_MAX;
        let descriptor = method.clone();
        // A transaction has three lists: comparisons, success operations and failure operations.
        let items_max = GATEWAY_ITEMS_MAX.max(3 * self.store.context.cluster.keys.txn_operations_max);
        let read = move || read(&descriptor, &body, items_max);
        let messages = if is_large { task::spawn_blocking(read).await.map_err(|_| stopped())?? } else { read()? };
        // Call the gRPC service in-process, on behalf of the same caller.
        let mut call = Request::new(stream::iter(messages));
        call.extensions_mut().insert(caller);
        let mut grpc = Grpc::new(self.grpc.clone()).max_decoding_message_size(usize::MAX);
        let Ok(()) = grpc.ready().await;
        let rpc = PathAndQuery::try_from(rpc).map_err(|error| Status::internal(error.to_string()))?;
        let mut replies = grpc.streaming(call, rpc, Dynamic).await?.into_inner();
        if method.is_server_streaming() {
            return Ok(lines(method.output(), replies));
        }
        let reply = replies.message().await?.ok_or_else(|| Status::internal("a call without a reply"))?;
        let json = to_json(method.output(), reply).await?;
        Ok(([(CONTENT_TYPE, "application/json")], json).into_response())
    }
}

/// Parses a request body into messages. Only client-streaming calls can have more than one.
fn read(method: &MethodDescriptor, body: &[u8], items_max: usize) -> Result<Vec<DynamicMessage>, Status> {
    if let Some(why) = raftdeck_shared::parse_errors::text_before_json(body) {
        return Err(Status::invalid_argument(why));
    }
    raftdeck_http::lists::check(body, items_max)?;
    // An empty body counts as `{}`. For a stream, we read one message beyond the limit to detect an excess.
    let all = serde_json::Deserializer::from_slice(if body.trim_ascii().is_empty() { b"{}" } else { body })
        .into_iter::<&RawValue>();
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let messages = all.take(if method.is_client_streaming() { JSON_MESSAGES_MAX + 1 } else { 1 }).map(|json| {
        DynamicMessage::deserialize_with_options(
            method.input(),
            &mut serde_json::Deserializer::from_str(json?.get()),
            &options,
        )
    });
    match messages.collect::<Result<Vec<_>, _>>().map_err(|error| Status::invalid_argument(error.to_string()))? {
        messages if messages.len() > JSON_MESSAGES_MAX => {
            Err(Status::invalid_argument(format!("a body may have at most {JSON_MESSAGES_MAX} messages")))
        }
        messages => Ok(messages),
    }
}

/// Streams the replies as JSON, one per line.
fn lines(descriptor: MessageDescriptor, replies: Streaming<Bytes>) -> Response {
    let replies = replies.and_then(move |reply| to_json(descriptor.clone(), reply));
    let lines = replies.map(|json| {
        let line = match json {
            Ok(json) => [&b"{\"result\":"[..], &json, b"}\n"].concat(),
            Err(status) => format!("{}\n", json!({ "error": error(&status) })).into_bytes(),
        };
        Ok::<_, Infallible>(line)
    });
    ([(CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response()
}

async fn to_json(descriptor: MessageDescriptor, reply: Bytes) -> Result<Vec<u8>, Status> {
    if reply.len() <= INLINE_BYTES_MAX {
        return convert(descriptor, reply);
    }
    task::spawn_blocking(|| convert(descriptor, reply)).await.map_err(|_| stopped())?
}

fn convert(descriptor: MessageDescriptor, reply: Bytes) -> Result<Vec<u8>, Status> {
    let message = DynamicMessage::decode(descriptor, reply).map_err(|error| Status::internal(error.to_string()))?;
    let mut json = Vec::new();
    let options = SerializeOptions::new().use_proto_field_name(true);
    let written = message.serialize_with_options(&mut serde_json::Serializer::new(&mut json), &options);
    written.expect("messages have no value that JSON cannot hold");
    Ok(json)
}

/// A codec that encodes dynamic request messages and passes replies through as raw bytes.
struct Dynamic;

impl Codec for Dynamic {
    type Encode = DynamicMessage;
    type Decode = Bytes;
    type Encoder = Writer;
    type Decoder = Reader;

    fn encoder(&mut self) -> Writer {
        Writer
    }

    fn decoder(&mut self) -> Reader {
        Reader
    }
}

struct Writer;

impl Encoder for Writer {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

struct Reader;

impl Decoder for Reader {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
