//! Benchmark results, formatted as a JSON object for programs or as text for people.

use std::{collections::BTreeMap, fmt};

use hdrhistogram::Histogram;
use raftdeck_shared::plain::plain;
use serde::Serialize;

use crate::{
    args::{Growth, Workload},
    case::{Case, Load},
    end_to_end::PREFETCH,
    kill,
    limits::Limits,
    memory::Memory,
    tally::Counts,
    window::Outcome,
};

/// The fsync policy, as the report states it.
const FSYNC: &str = "majority before every answer";

const BAR_CELLS: u64 = 40;

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Measured {
    Load(Box<Report>),
    Memory(Memory),
}

impl Measured {
    /// Returns how many acknowledged jobs were lost or completed twice.
    #[must_use]
    pub fn violations(&self) -> u64 {
        match self {
            Measured::Load(report) => report.lost.unwrap_or(0) + report.done_twice.unwrap_or(0),
            Measured::Memory(_) => 0,
        }
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Measured::Load(report) => f.write_str(&report.format()),
            Measured::Memory(memory) => memory.fmt(f),
        }
    }
}

/// The result of all repetitions of a case.
#[derive(Debug, Serialize)]
pub struct Report {
    #[serde(skip_serializing_if = "Option::is_none")]
    grow: Option<Growth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<u64>,
    workload: Workload,
    clients: u16,
    payload: usize,
    /// The length of the measurement window.
    seconds: f64,
    /// Jobs per second.
    pub(crate) rate: f64,
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
    p999_us: u64,
    max_us: u64,
    pub(crate) errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_error: Option<String>,
    fsync: &'static str,
    nodes: usize,
    batch: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    depth: Option<u32>,
    /// The target requests per second, in an open-loop run.
    #[serde(skip_serializing_if = "Option::is_none")]
    open_loop_rate: Option<u32>,
    /// In an open-loop run, the requests that were due within the window but not sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    unsent: Option<u64>,
    repeat: u16,
    rates: Vec<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lost: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) done_twice: Option<u64>,
    #[serde(flatten)]
    gaps: Option<Gaps>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    cores: BTreeMap<String, f64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) rss_bytes: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fsync_us: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    round_trip_us: Option<f64>,
    #[serde(skip)]
    latency: Histogram<u64>,
}

/// For workload w4, the longest time without an answer after each leader kill.
#[derive(Debug, Serialize)]
struct Gaps {
    gap_ms: f64,
    gap_min_ms: f64,
    gap_max_ms: f64,
    gaps_ms: Vec<f64>,
}

impl Gaps {
    fn from_outcomes(outcomes: &[Outcome]) -> Option<Gaps> {
        let gaps_ms: Vec<f64> = outcomes.iter().filter_map(|o| o.gap_ms).map(round_to_tenths).collect();
        let order = sorted_indexes(&gaps_ms);
        let first = *order.first()?;
        let last = *order.last()?;
        let median = order[(order.len() - 1) / 2];
        Some(Gaps { gap_ms: gaps_ms[median], gap_min_ms: gaps_ms[first], gap_max_ms: gaps_ms[last], gaps_ms })
    }
}

impl Report {
    /// Summarises a case's repetitions. Rate and latencies come from the repetition with the median rate, while errors
    /// and violations are summed. `outcomes` must not be empty.
    pub(crate) fn new(case: &Case, nodes: usize, limits: Option<Limits>, mut outcomes: Vec<Outcome>) -> Report {
        let seconds = match case.load {
            Load::Submit { .. } | Load::EndToEnd { .. } => case.window,
            Load::Kill => kill::WINDOW,
        };
        let seconds = seconds.as_secs_f64();
        let rates: Vec<f64> = outcomes.iter().map(|o| round_to_tenths(o.counts.in_window as f64 / seconds)).collect();
        let total = |field: fn(&Outcome) -> Option<u64>| outcomes.iter().map(field).sum::<Option<u64>>();
        let lost = total(|o| o.lost);
        let done_twice = total(|o| o.done_twice);
        let unsent = total(|o| o.unsent);
        let errors = outcomes.iter().map(|o| o.counts.errors).sum();
        let last_error = outcomes.iter().rev().find_map(|o| o.counts.last_error.clone());
        let gaps = Gaps::from_outcomes(&outcomes);
        let order = sorted_indexes(&rates);
        let median = order[(order.len() - 1) / 2];
        let Outcome { counts: Counts { latency, .. }, cores, rss_bytes, .. } = outcomes.swap_remove(median);
        Report {
            grow: case.row.map(|(growth, _)| growth),
            at: case.row.map(|(_, point)| point),
            workload: case.workload,
            clients: case.clients,
            payload: case.payload_bytes,
            seconds,
            rate: rates[median],
            p50_us: latency.value_at_quantile(0.5),
            p99_us: latency.value_at_quantile(0.99),
            p999_us: latency.value_at_quantile(0.999),
            max_us: latency.max(),
            errors,
            last_error,
            fsync: FSYNC,
            nodes,
            batch: match case.load {
                Load::Submit { batch } => batch,
                Load::EndToEnd { .. } | Load::Kill => 1,
            },
            depth: match case.load {
                Load::EndToEnd { depth } => Some(depth),
                Load::Submit { .. } | Load::Kill => None,
            },
            open_loop_rate: case.rate,
            unsent,
            repeat: case.repeat,
            rates,
            lost,
            done_twice,
            gaps,
            cores,
            rss_bytes,
            fsync_us: limits.map(|limits| limits.fsync_us),
            round_trip_us: limits.map(|limits| limits.round_trip_us),
            latency,
        }
    }

    fn format(&self) -> String {
        let Report { workload, clients, payload, nodes, batch, seconds, .. } = self;
        let load = match workload {
            Workload::W1 => format!("{clients} clients, one submit per request"),
            Workload::W2 => format!("{clients} clients, {batch} jobs per request"),
            Workload::W3 => {
                format!(
                    "{clients} producers, {clients} workers with up to {PREFETCH} jobs each, at most {} unfinished jobs",
                    self.depth.unwrap_or_default()
                )
            }
            Workload::W4 => format!("{clients} clients, one submit per request, leader killed {} times", self.repeat),
        };
        let loop_mode = match self.open_loop_rate {
            None => "closed loop".to_owned(),
            Some(rate) => format!("open loop, {rate} requests/s, unsent {}", self.unsent.unwrap_or_default()),
        };
        let mut lines = vec![
            format!("{}: {load}", workload.name()),
            format!("  {nodes} nodes, {payload} B, fsync: {}, {loop_mode}, {seconds} s", self.fsync),
            format!(
                "  {:.0} jobs/s, p50 {}, p99 {}, p99.9 {}, max {}, errors {}",
                self.rate,
                format_latency(self.p50_us),
                format_latency(self.p99_us),
                format_latency(self.p999_us),
                format_latency(self.max_us),
                self.errors
            ),
        ];
        if let Some(error) = &self.last_error {
            lines.push(format!("  last error: {}", plain(error)));
        }
        if let (Some(lost), Some(twice)) = (self.lost, self.done_twice) {
            lines.push(format!("  lost {lost}, completed twice {twice}"));
        }
        if let Some(Gaps { gap_ms, gap_min_ms, gap_max_ms, .. }) = &self.gaps {
            lines.push(format!("  no answer for {gap_ms} ms (median; {gap_min_ms} to {gap_max_ms})"));
        }
        if self.rates.len() > 1 {
            let rates: Vec<String> = self.rates.iter().map(|rate| format!("{rate:.0}")).collect();
            lines.push(format!("  rates: {}", rates.join(", ")));
        }
        if !self.cores.is_empty() {
            let each = |(name, cores): (&String, &f64)| {
                let memory = self.rss_bytes.get(name).map_or_else(String::new, |rss| format!(" and {} MiB", rss >> 20));
                format!("{name} {cores}{memory}")
            };
            lines.push(format!("  cores: {}", self.cores.iter().map(each).collect::<Vec<_>>().join(", ")));
        }
        if let (Some(fsync), Some(round_trip)) = (self.fsync_us, self.round_trip_us) {
            lines.push(format!("  limits: fdatasync {fsync} us, round trip {round_trip} us (medians)"));
        }
        lines.extend(histogram_lines(&self.latency));
        lines.join("\n")
    }
}

/// Draws a latency histogram in which each bucket is twice as wide as the previous one.
fn histogram_lines(latency: &Histogram<u64>) -> Vec<String> {
    let steps = latency.iter_log(1, 2.0).map(|step| (step.value_iterated_to(), step.count_since_last_iteration()));
    let steps: Vec<(u64, u64)> = steps.skip_while(|(_, count)| *count == 0).collect();
    let maximum = steps.iter().map(|(_, count)| *count).max().unwrap_or(0).max(1);
    let line = |&(to, count): &(u64, u64)| {
        let bar = "#".repeat(usize::try_from((count * BAR_CELLS).div_ceil(maximum)).unwrap_or(0));
        let share = count as f64 * 100.0 / latency.len().max(1) as f64;
        format!("  up to {:>8} {bar:<40} {share:>5.1} %", format_latency(to + 1))
    };
    steps.iter().map(line).collect()
}

fn sorted_indexes(values: &[f64]) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..values.len()).collect();
    indexes.sort_by(|a, b| values[*a].total_cmp(&values[*b]));
    indexes
}

fn round_to_tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

pub(crate) fn format_latency(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} us"),
        1_000..1_000_000 => format!("{:.2} ms", us as f64 / 1e3),
        _ => format!("{:.2} s", us as f64 / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::{case::Existing, tally::Tally};

    /// Returns a repetition with this many answered jobs and one latency.
    fn outcome(in_window: u64, latency_us: u64, gap_ms: Option<f64>) -> Outcome {
        let now = Instant::now();
        let mut counts = Tally::new(now..now).counts();
        (counts.in_window, counts.errors) = (in_window, 1);
        counts.latency.record(latency_us).unwrap();
        Outcome { gap_ms, lost: Some(1), ..Outcome::new(counts, BTreeMap::new(), BTreeMap::new()) }
    }

    fn case(workload: Workload, load: Load, repeat: u16) -> Case {
        Case {
            keys: None,
            groups: 1,
            queues: None,
            nodes: 3,
            row: None,
            workload,
            load,
            clients: 16,
            repeat,
            handler: "bench".to_owned(),
            payload_bytes: 200,
            window: Duration::from_secs(2),
            rate: None,
            limits: false,
            existing: Existing::Waiting(0),
        }
    }

    #[test]
    fn the_repetition_with_the_median_rate_is_reported_with_the_errors_of_all() {
        let case = case(Workload::W3, Load::EndToEnd { depth: 64 }, 4);
        let outcomes = [(900, 90), (100, 10), (500, 50), (300, 30)].map(|(jobs, us)| outcome(jobs, us, None));
        let report = Report::new(&case, 3, None, outcomes.into());
        assert_eq!(report.rates, [450.0, 50.0, 250.0, 150.0]);
        assert_eq!((report.rate, report.p50_us, report.errors, report.lost), (150.0, 30, 4, Some(4)));
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!((&json["workload"], &json["depth"], &json["batch"]), (&"w3".into(), &64.into(), &1.into()));
        assert!(json.get("gap_ms").is_none() && json.get("cores").is_none(), "{json}");
    }

    #[test]
    fn of_several_kills_the_median_and_the_extremes_are_reported() {
        let case = case(Workload::W4, Load::Kill, 3);
        let outcomes = [700.04, 150.0, 300.0].map(|gap| outcome(2, 5, Some(gap)));
        let json = serde_json::to_value(Report::new(&case, 3, None, outcomes.into())).unwrap();
        assert_eq!(json["gaps_ms"], serde_json::json!([700.0, 150.0, 300.0]));
        assert_eq!(
            (&json["gap_ms"], &json["gap_min_ms"], &json["gap_max_ms"]),
            (&300.0.into(), &150.0.into(), &700.0.into())
        );
    }

    #[test]
    fn bars_go_from_the_first_latency_to_the_last() {
        let mut latency = Tally::new(Instant::now()..Instant::now()).counts().latency;
        for (us, times) in [(900, 30), (1500, 10)] {
            latency.record_n(us, times).unwrap();
        }
        let bars = histogram_lines(&latency);
        assert_eq!(bars.len(), 2, "{bars:?}");
        assert_eq!(bars[0], format!("  up to  1.02 ms {}  75.0 %", "#".repeat(40)));
        assert_eq!(bars[1], format!("  up to  2.05 ms {:<40}  25.0 %", "#".repeat(14)));
    }
}
