//! Renders the report of a run as a self-contained HTML file, suitable for attaching to a ticket.

use std::{fmt::Write as _, time::Duration};

use raftdeck_text::{clock, ms, values::escape_xml};
use time::OffsetDateTime;

use super::{
    chart,
    run::{Fault, Record, Verdict, format_elapsed},
};

const STYLE: &str = "
body { font: 14px/1.45 system-ui, sans-serif; color: #222; background: #fff; max-width: 1180px; margin: 24px auto; padding: 0 16px }
h1 { font-size: 22px; margin: 0 0 4px } h2 { font-size: 16px; margin: 28px 0 6px }
.passed { color: #1a7f37 } .failed { color: #c1121f } .failed li { margin: 2px 0 }
table { border-collapse: collapse } td, th { text-align: left; padding: 2px 18px 2px 0; vertical-align: top }
th { font-weight: 600; border-bottom: 1px solid #ccc } td.n, th.n { text-align: right }
code { font: 12.5px ui-monospace, monospace }
svg { width: 100%; height: auto; margin-top: 12px; font: 11px system-ui, sans-serif }
.title { font-weight: 600; font-size: 12px } .label { text-anchor: end; fill: #444 } .time { text-anchor: middle; fill: #666 }
.bar { text-anchor: middle; fill: #fff; font-size: 11px } .grid { stroke: #e4e4e4; fill: none }
.fault { fill: #b45309 } .leader { fill: #1d4ed8 } .down { fill: #c4c4c4 } .outage { fill: #fde2e2 }
polyline { fill: none; stroke-width: 1.5; stroke-linejoin: round }
polyline.a { stroke: #1d4ed8 } polyline.b { stroke: #d97706 } circle.c { fill: #c1121f }
tspan.a { fill: #1d4ed8 } tspan.b { fill: #b45309 } tspan.c { fill: #c1121f }
";

/// Renders the report. `repeat` is the command line that reproduces the faults.
pub(super) fn html(record: &Record, verdict: &Verdict, repeat: &str) -> String {
    let (class, result) = match verdict.violations.len() {
        0 => ("passed", "passed".to_owned()),
        1 => ("failed", "1 violation".to_owned()),
        many => ("failed", format!("{many} violations")),
    };
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<title>raftdeck chaos, seed {seed}: {result}</title>\n\
         <style>{STYLE}</style>\n<h1>Chaos run, seed {seed}: <span class=\"{class}\">{result}</span></h1>\n",
        seed = verdict.seed
    );
    let mut add = |text: String| page.push_str(&text);
    add(summary(record, verdict));
    if !verdict.violations.is_empty() {
        let items = verdict.violations.iter().map(|violation| format!("<li>{}</li>\n", escape_xml(violation)));
        add(format!("<h2>Violations</h2>\n<ul class=\"failed\">\n{}</ul>\n", items.collect::<String>()));
    }
    add(chart::draw(record));
    add(faults(record));
    add(format!("<h2>Run it again</h2>\n<p><code>{}</code></p>\n</html>\n", escape_xml(repeat)));
    page
}

fn summary(record: &Record, verdict: &Verdict) -> String {
    let jobs = &verdict.jobs;
    let ended = format!("{} completed, {} failed as meant", jobs.completed, jobs.discarded);
    let bad = format!("{} lost, {} ended in another way", jobs.lost, jobs.wrong);
    let outages = record.leaderships().filter(|(_, _, leader)| leader.is_none()).map(|(from, to, _)| to - from);
    let (sum, longest) =
        outages.fold((Duration::ZERO, Duration::ZERO), |(sum, maximum), one| (sum + one, maximum.max(one)));
    let mut rows = vec![
        ("Cluster", format!("{}, {} nodes, release {}", record.cluster, verdict.nodes, record.version)),
        ("Time", format!("{} for {}", date(record.started_at_ms), format_elapsed(record.length))),
        ("Acknowledged jobs", format!("{}: {ended}, {bad}", jobs.submitted)),
        ("Also checked", verdict.checked.to_string()),
        ("Submits without an answer", jobs.unanswered.to_string()),
        (
            "Latency of a submit",
            format!(
                "median {} ms, 99 % within {} ms, slowest {} ms",
                verdict.submit_p50_ms, verdict.submit_p99_ms, verdict.submit_max_ms
            ),
        ),
        ("Without a leader", format!("{:.1} s in all, {:.1} s the longest", sum.as_secs_f64(), longest.as_secs_f64())),
        ("Leader after the end of the faults", format!("within {} ms", verdict.leader_after_ms)),
    ];
    rows.extend(verdict.longest_outage_ms.map(|ms| ("Longest outage with a broken minority", format!("{ms} ms"))));
    let row = |(name, value): &(&str, String)| format!("<tr><td>{name}</td><td>{}</td></tr>\n", escape_xml(value));
    format!("<table>\n{}</table>\n", rows.iter().map(row).collect::<String>())
}

/// Formats a timestamp like `2026-01-31 12:00:00.000 UTC`.
fn date(at_ms: u64) -> String {
    let seconds = i64::try_from(at_ms / 1000).unwrap_or_default();
    let date = OffsetDateTime::from_unix_timestamp(seconds).map_or_else(|_| String::new(), |at| at.date().to_string());
    format!("{date} {} UTC", clock(at_ms))
}

fn faults(record: &Record) -> String {
    let mut rows = String::new();
    for (index, fault) in record.faults.iter().enumerate() {
        let Fault { kind: _, command, from, to, refused } = fault;
        let (lasted, note) = match refused {
            Some(why) => ("-".to_owned(), format!("<br>not injected: {}", escape_xml(why))),
            None => (format!("{:.1} s", (*to - *from).as_secs_f64()), String::new()),
        };
        // A fault's round ends with the first heal after the fault began.
        let heal = record.heals.iter().find(|heal| heal.at >= *from);
        let leader = match heal.map(|heal| heal.leader_after) {
            Some(Some(after)) => format!("{} ms", ms(after)),
            Some(None) => "<span class=\"failed\">none in time</span>".to_owned(),
            None => "-".to_owned(),
        };
        let _ = writeln!(
            rows,
            "<tr><td class=\"n\">{}</td><td class=\"n\">{}</td><td class=\"n\">{lasted}</td><td><code>{}</code>{note}</td><td class=\"n\">{leader}</td></tr>",
            index + 1,
            format_elapsed(*from),
            escape_xml(command)
        );
    }
    format!(
        "<h2>Faults</h2>\n<table>\n<tr><th class=\"n\">#</th><th class=\"n\">At</th><th class=\"n\">Lasted</th><th>Command</th>\
         <th class=\"n\">Leader after the end</th></tr>\n{rows}</table>\n"
    )
}
