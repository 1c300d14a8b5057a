//! Sends a span for each call to an OpenTelemetry collector. Only compiled with the `otel` feature.
//!
//! A span continues the trace from the `traceparent` header. It ends when the response starts, so a stream shows up as
//! one short span. Spans are batched through a bounded queue, so a slow collector loses spans instead of slowing the
//! node.
//!
//! A node that stops does not send the spans of its last five seconds.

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
    resource::EnvResourceDetector,
    trace::{SdkTracer, SdkTracerProvider, Span},
};
use tonic::{Code, codegen::http};

static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// Starts exporting spans, if an `OTEL_EXPORTER_OTLP_*ENDPOINT` variable names a collector.
///
/// # Errors
/// An `OTEL_*` environment variable has an invalid value.
pub fn start(node: &str) -> Result<(), ExporterBuildError> {
    let variable = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
    let variable_is = |name, value: &str| variable(name).is_some_and(|given| given.eq_ignore_ascii_case(value));
    let endpoint = variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").or_else(|| variable("OTEL_EXPORTER_OTLP_ENDPOINT"));
    if endpoint.is_some() && !variable_is("OTEL_SDK_DISABLED", "true") && !variable_is("OTEL_TRACES_EXPORTER", "none") {
        let exporter = SpanExporter::builder().with_tonic().build()?;
        let defaults = [
            ("service.name", "raftdeck"),
            ("service.instance.id", node),
            ("service.version", env!("CARGO_PKG_VERSION")),
        ];
        // Later attributes override earlier ones, so the environment takes precedence over our defaults.
        let resource = Resource::builder()
            .with_attributes(defaults.map(|(name, value)| KeyValue::new(name, value.to_owned())))
            .with_detector(Box::new(EnvResourceDetector::new()))
            .with_attributes(variable("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name)))
            .build();
        let provider = SdkTracerProvider::builder().with_resource(resource).with_batch_exporter(exporter).build();
        TRACER.get_or_init(|| provider.tracer("raftdeck"));
    }
    Ok(())
}

/// Starts a call's span. Returns `None` if no collector is configured.
pub fn begin<T>(request: &http::Request<T>) -> Option<Span> {
    let tracer = TRACER.get()?;
    let propagator = TraceContextPropagator::new();
    let header = |name: &str| Some((name.to_owned(), request.headers().get(name)?.to_str().ok()?.to_owned()));
    let parent = propagator.extract(&propagator.fields().filter_map(header).collect::<HashMap<_, _>>());
    let name = request.uri().path().trim_start_matches('/').to_owned();
    let (service, method) = name.split_once('/').unwrap_or_default();
    // `rpc.system.name` replaces `rpc.system` in newer versions of the semantic conventions, so we set both.
    let attributes =
        [("rpc.system.name", "grpc"), ("rpc.system", "grpc"), ("rpc.service", service), ("rpc.method", method)];
    let attributes = attributes.map(|(name, value)| KeyValue::new(name, value.to_owned()));
    Some(
        tracer
            .span_builder(name)
            .with_attributes(attributes)
            .with_kind(SpanKind::Server)
            .start_with_context(tracer, &parent),
    )
}

/// Ends a call's span and records its outcome.
pub fn end<T>(span: Option<Span>, reply: &http::Response<T>) {
    let Some(mut span) = span else { return };
    let code = tonic::Status::from_header_map(reply.headers()).map_or(Code::Ok, |status| status.code());
    span.set_attribute(KeyValue::new("rpc.grpc.status_code", code as i64));
    // Only server failures count as errors. Other codes are normal answers, such as a redirect or a caller's mistake.
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    if matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss) {
        span.set_status(Status::error(code.description()));
    }
}
