//! Writes metrics in the Prometheus text format.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};
use raftdeck_platform::telemetry::latency::Histogram;

pub(super) type Labels<'a> = Vec<(&'static str, &'a str)>;

pub(super) struct MetricsWriter<'a>(pub(super) DescriptorEncoder<'a>);

impl MetricsWriter<'_> {
    /// Writes a metric with a line for each set of labels.
    pub(super) fn family<'a>(
        &mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        lines: impl IntoIterator<Item = (Labels<'a>, f64)>,
    ) -> fmt::Result {
        let mut lines = lines.into_iter().peekable();
        if lines.peek().is_none() {
            return Ok(());
        }
        let mut family = self.0.encode_descriptor(name, help, None, kind)?;
        for (labels, value) in lines {
            let mut line = family.encode_family(&labels)?;
            match kind {
                MetricType::Counter => line.encode_counter::<NoLabelSet, f64, f64>(&value, None)?,
                _ => line.encode_gauge(&value)?,
            }
        }
        Ok(())
    }

    pub(super) fn gauges<'a>(
        &mut self,
        name: &str,
        help: &str,
        lines: impl IntoIterator<Item = (Labels<'a>, f64)>,
    ) -> fmt::Result {
        self.family(MetricType::Gauge, name, help, lines)
    }

    pub(super) fn gauge(&mut self, name: &str, help: &str, value: f64) -> fmt::Result {
        self.gauges(name, help, [(Vec::new(), value)])
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.family(MetricType::Counter, name, help, [(Vec::new(), value as f64)])
    }

    pub(super) fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        lines: impl IntoIterator<Item = (Labels<'a>, &'a Histogram)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (labels, Histogram { seconds, buckets }) in lines {
            let count = buckets.iter().map(|(_, count)| count).sum();
            family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(*seconds, count, buckets, None)?;
        }
        Ok(())
    }
}
