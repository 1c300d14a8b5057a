//! Sends a span for each call to an OpenTelemetry collector. Compiled only with the feature `otel`.
//!
//! A span continues the trace in the header `traceparent`, and ends when the reply begins. So a stream is one short span.
//! Spans are sent in batches from a bounded queue: a slow collector loses spans and never slows the node.

use std::{collections::HashMap, env, sync::OnceLock};

use opentelemetry::{
    KeyValue,
    propagation::TextMapPropagator as _,
    trace::{Span as _, SpanKind, Status, Tracer as _, TracerProvider as _},
};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter};
use opentelemetry_sdk::{
    Resource,
    propagation::TraceContextPropagator,
    trace::{SdkTracer, SdkTracerProvider, Span},
};
use tonic::{Code, codegen::http};

static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// Starts to send spans, if `OTEL_EXPORTER_OTLP_ENDPOINT` names a collector.
///
/// # Errors
/// An `OTEL_*` environment variable has an invalid value.
pub fn start(node: &str) -> Result<(), ExporterBuildError> {
    if env::var_os("OTEL_EXPORTER_OTLP_ENDPOINT").is_some() {
        let exporter = SpanExporter::builder().with_tonic().build()?;
        let instance = KeyValue::new("service.instance.id", node.to_owned());
        let resource = Resource::builder().with_service_name("raftdeck").with_attribute(instance).build();
        let provider = SdkTracerProvider::builder().with_resource(resource).with_batch_exporter(exporter).build();
        TRACER.get_or_init(|| provider.tracer("raftdeck"));
    }
    Ok(())
}

/// Begins the span of a call; `None` without a collector.
pub(crate) fn begin<T>(request: &http::Request<T>) -> Option<Span> {
    let tracer = TRACER.get()?;
    let propagator = TraceContextPropagator::new();
    let header = |name: &str| Some((name.to_owned(), request.headers().get(name)?.to_str().ok()?.to_owned()));
    let parent = propagator.extract(&propagator.fields().filter_map(header).collect::<HashMap<_, _>>());
    let name = request.uri().path().trim_start_matches('/').to_owned();
    Some(tracer.span_builder(name).with_kind(SpanKind::Server).start_with_context(tracer, &parent))
}

/// Ends the span of a call with its outcome.
pub(crate) fn end<T>(span: Option<Span>, reply: &http::Response<T>) {
    let Some(mut span) = span else { return };
    let code = tonic::Status::from_header_map(reply.headers()).map_or(Code::Ok, |status| status.code());
    span.set_attribute(KeyValue::new("rpc.grpc.status_code", code as i64));
    if code != Code::Ok {
        span.set_status(Status::error(code.description()));
    }
}
