//! Metrics for diagnosed problems, and for *capacities*: resources with a limit, such as memory and disk space.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use raftdeck_diagnosis::{Kind, Severity, capacity::Capacity};
use raftdeck_shared::wire::{NodeStatus, Problem};

use super::out::MetricsWriter;

/// Maximum number of series for individual problems. Critical problems take priority.
const SERIES_MAX: usize = 200;

pub(super) fn write(status: &NodeStatus, out: &mut MetricsWriter<'_>) -> fmt::Result {
    // Always emit a series for every cause, so that queries can tell "no problem" from "no data".
    let mut counts: BTreeMap<(String, Severity), f64> =
        Kind::reported_by_nodes().map(|kind| ((kind.name(), kind.severity()), 0.0)).collect();
    for problem in &status.problems {
        *counts.entry((Kind::of(problem).name(), Severity::of(problem))).or_default() += 1.0;
    }
    let lines = counts
        .iter()
        .map(|((cause, severity), count)| (vec![("cause", &**cause), ("severity", severity.name())], *count));
    out.gauges("raftdeck_problems", "Problems that the node reports, by their cause", lines)?;

    // Sort the most severe problems first, so that they survive the limit on the number of series.
    let series: BTreeSet<_> =
        status.problems.iter().map(|problem| (Reverse(Severity::of(problem)), labels(status, problem))).collect();
    let lines = series
        .iter()
        .take(SERIES_MAX)
        .map(|(_, labels)| (labels.iter().map(|(name, value)| (*name, &**value)).collect(), 1.0));
    out.gauges(
        "raftdeck_problem_active",
        "1 for each problem that the node reports, with its object; at most 200 series",
        lines,
    )
}

/// Returns a problem's labels. For a queue, they are stable across leader changes. Prometheus drops empty labels.
fn labels(status: &NodeStatus, problem: &Problem) -> [(&'static str, String); 10] {
    let kind = Kind::of(problem);
    let is_about_node = problem.queue.is_empty() && problem.user.is_empty();
    let member = status.known.iter().find(|member| member.node == problem.node && is_about_node);
    // Only alerts about a group's replicas need a separate series per group.
    let group = if matches!(kind, Kind::CutOff | Kind::Silent) { problem.group } else { 0 };
    let labels: [(_, &str); 10] = [
        ("cause", &kind.name()),
        ("severity", Severity::of(problem).name()),
        ("member", member.map_or("", |member| &member.name)),
        ("queue", &problem.queue),
        ("handler", &problem.handler),
        ("schedule", &problem.schedule),
        ("worker", if kind == Kind::WorkerFailing { &problem.worker } else { "" }),
        ("user", &problem.user),
        ("group", &group_label(group)),
        ("resource", &problem.resource),
    ];
    labels.map(|(name, value)| (name, escaped(value)))
}

pub(super) fn write_capacities(table: &[Capacity], out: &mut MetricsWriter<'_>) -> fmt::Result {
    let labels = Vec::from_iter(table.iter().map(|row| {
        [
            ("resource", row.resource.name().to_owned()),
            ("group", group_label(row.scope.group)),
            ("queue", escaped(&row.scope.queue)),
            ("user", escaped(&row.scope.user)),
        ]
    }));
    let lines = |value: fn(&Capacity) -> u64| {
        let labels = labels.iter().map(|labels| labels.iter().map(|(name, value)| (*name, &**value)).collect());
        labels.zip(table.iter().map(move |row| value(row) as f64))
    };
    out.gauges(
        "raftdeck_capacity_used",
        "The use of a capacity, in the unit that ends its name",
        lines(|row| row.used),
    )?;
    out.gauges("raftdeck_capacity_limit", "The use at which a capacity refuses requests", lines(|row| row.limit))
}

fn group_label(group: u64) -> String {
    if group > 0 { group.to_string() } else { String::new() }
}

fn escaped(value: &str) -> String {
    value.replace(['\\', '"', '\n'], "_")
}
