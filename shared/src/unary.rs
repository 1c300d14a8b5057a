//! Type-erased unary gRPC calls, used by the generated clients and servers.
//!
//! Tonic is generic over the message types, so its framing code would be compiled again for each of our hundred or so
//! calls. Here it sees only one pair of types: it receives bytes and sends a trait object. Messages are still encoded
//! directly into tonic's buffer when the body is polled.

use std::{convert::Infallible, sync::Arc};

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use prost::Message;
use tonic::{
    GrpcMethod, Request, Response, Status,
    body::Body,
    client::{self, GrpcService},
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{Body as HttpBody, StdError, http},
    server::{self, UnaryService},
};

use crate::{
    client::is_failure_of_connection,
    codec::{buffer_settings, decode},
};

type Reply<T> = Result<Response<T>, Status>;

/// A message of any type that is about to be sent.
pub(crate) trait Outgoing: Send + Sync {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: Message> Outgoing for M {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode(buffer).expect("the buffer grows as needed");
    }
}

fn outgoing(message: impl Message + 'static) -> Box<dyn Outgoing> {
    Box::new(message)
}

/// Encodes any message, and leaves the decoding to the caller.
pub(crate) struct UntypedCodec;

impl Codec for UntypedCodec {
    type Encode = Box<dyn Outgoing>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for UntypedCodec {
    type Item = Box<dyn Outgoing>;
    type Error = Status;

    fn encode(&mut self, message: Box<dyn Outgoing>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_into(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

impl Decoder for UntypedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

/// Calls the method at `path`, which has the form `/package.Service/Method`.
pub(crate) async fn call<T, Rep: Message + Default>(
    grpc: &mut client::Grpc<T>,
    path: &'static str,
    request: Request<impl Message + 'static>,
) -> Reply<Rep>
where
    T: GrpcService<Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError>,
{
    let (metadata, encoded, extensions) = call_untyped(grpc, path, request.map(outgoing)).await?.into_parts();
    Ok(Response::from_parts(metadata, decode(encoded)?, extensions))
}

async fn call_untyped<T>(
    grpc: &mut client::Grpc<T>,
    path: &'static str,
    mut request: Request<Box<dyn Outgoing>>,
) -> Reply<Bytes>
where
    T: GrpcService<Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError>,
{
    grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {}", error.into())))?;
    let (service, method) = path[1..].split_once('/').expect("a path names a service and a method");
    request.extensions_mut().insert(GrpcMethod::new(service, method));
    grpc.unary(request, http::uri::PathAndQuery::from_static(path), UntypedCodec).await.map_err(correct_code)
}

/// Changes a connection failure that looks like a refusal to `Unavailable`. Many callers use only the code to decide
/// whether a call may have been executed.
fn correct_code(status: Status) -> Status {
    if !is_failure_of_connection(&status) {
        return status;
    }
    let mut corrected = Status::unavailable(format!("the connection was lost: {}", status.message()));
    corrected.set_source(Arc::new(status));
    corrected
}

type PendingReply = BoxFuture<'static, Reply<Box<dyn Outgoing>>>;

/// A type-erased method of a service.
pub(crate) struct Handler(Box<dyn Fn(Request<Bytes>) -> PendingReply + Send>);

impl Handler {
    pub(crate) fn new<S, Req, Rep>(
        service: &Arc<S>,
        method: fn(&S, Request<Req>) -> BoxFuture<'_, Reply<Rep>>,
    ) -> Handler
    where
        S: Send + Sync + 'static,
        Req: Message + Default + 'static,
        Rep: Message + 'static,
    {
        let service = Arc::clone(service);
        Handler(Box::new(move |request| {
            let service = Arc::clone(&service);
            Box::pin(async move {
                let (metadata, extensions, encoded) = request.into_parts();
                let request = Request::from_parts(metadata, extensions, decode(encoded)?);
                Ok(method(&service, request).await?.map(outgoing))
            })
        }))
    }

    /// Reads a request and answers it. `grpc` carries the server's size limits and compression settings.
    pub(crate) fn serve<B>(
        self,
        mut grpc: server::Grpc<UntypedCodec>,
        request: http::Request<B>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send,
    {
        Box::pin(async move { Ok(grpc.unary(self, request).await) })
    }
}

impl UnaryService<Bytes> for Handler {
    type Response = Box<dyn Outgoing>;
    type Future = PendingReply;

    fn call(&mut self, request: Request<Bytes>) -> PendingReply {
        self.0(request)
    }
}
