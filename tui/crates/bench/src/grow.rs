//! Implements `--grow`, which shows how the cost grows with one quantity while the others keep their defaults.
//!
//! | table | rows | load |
//! |---|---|---|
//! | payload | 16 B, 200 B, 4 KiB, 64 KiB | w1 |
//! | nodes | 1, 3, 5, 7 | w1 |
//! | clients | 1, 16, 64, 256, 1000 | w1 |
//! | depth | 0, 10,000, 100,000, 1,000,000 waiting jobs | w3 beside them |
//! | history | 0, 100,000, 1,000,000 finished jobs | w3 after them |
//! | memory | 100,000 waiting jobs | none |
//!
//! The defaults are 3 nodes, 64 clients and 200 B. Each row gets a new cluster, so that earlier rows cannot affect it.
//! No worker claims the waiting jobs. So w3 does the same work at every depth, and only the amount of data that the
//! cluster holds changes.

use std::time::Duration;

use raftdeck_shared::cluster::BENCH_HANDLER;

use crate::{
    args::{Args, Growth, Workload},
    case::{CLIENTS_DEFAULT, Case, DEPTH_DEFAULT, Existing, Load, NODES_DEFAULT, PRODUCERS},
    memory::median,
    report::{Measured, Report, format_latency},
    usage::BENCH_PROCESS,
};

const PAYLOAD_BYTES: usize = 200;

const BAR_CELLS: usize = 40;

/// A table of `--grow`.
#[derive(Debug, PartialEq, Eq)]
pub struct Table {
    growth: Growth,
    /// A case for each row.
    pub cases: Vec<Case>,
}

/// Returns the default values of a table, and the smallest and largest value that it accepts.
fn point_range(growth: Growth) -> (&'static [u64], u64, u64) {
    match growth {
        Growth::Payload => (&[16, 200, 4 << 10, 64 << 10], 0, 1 << 20),
        Growth::Nodes => (&[1, 3, 5, 7], 1, 63),
        Growth::Clients => (&[1, 16, 64, 256, 1000], 1, 1000),
        Growth::Depth => (&[0, 10_000, 100_000, 1_000_000], 0, 1_900_000),
        Growth::History => (&[0, 100_000, 1_000_000], 0, 100_000_000),
        Growth::Memory => (&[100_000], 1_000, 1_900_000),
    }
}

pub(crate) fn tables(args: &Args) -> Result<Vec<Table>, String> {
    if !args.points.is_empty() && args.grow.len() > 1 {
        return Err("--points needs a single table in --grow".to_owned());
    }
    let table = |&growth: &Growth| {
        let (default, minimum, maximum) = point_range(growth);
        if let Some(point) = args.points.iter().find(|point| !(minimum..=maximum).contains(*point)) {
            return Err(format!("--points {point}: {} is not in {minimum}..={maximum}", growth.name()));
        }
        let points = if args.points.is_empty() { default } else { &args.points };
        Ok(Table { growth, cases: points.iter().map(|&point| row_case(args, growth, point)).collect() })
    };
    args.grow.iter().map(table).collect()
}

/// Returns the case for a row. The caller has checked that `point` is in range, so it fits its type.
fn row_case(args: &Args, growth: Growth, point: u64) -> Case {
    let submits = Case {
        keys: None,
        groups: 1,
        queues: None,
        nodes: NODES_DEFAULT,
        row: Some((growth, point)),
        workload: Workload::W1,
        load: Load::Submit { batch: 1 },
        clients: CLIENTS_DEFAULT,
        repeat: args.repeat.unwrap_or(1),
        handler: BENCH_HANDLER.to_owned(),
        payload_bytes: PAYLOAD_BYTES,
        window: Duration::from_secs(args.seconds.into()),
        rate: None,
        limits: false,
        existing: Existing::Waiting(0),
    };
    let end_to_end = |existing| Case {
        workload: Workload::W3,
        load: Load::EndToEnd { depth: DEPTH_DEFAULT },
        clients: PRODUCERS,
        existing,
        ..submits.clone()
    };
    match growth {
        Growth::Payload => Case { payload_bytes: usize::try_from(point).expect("at most 1 MiB"), ..submits },
        Growth::Nodes => Case { nodes: u8::try_from(point).expect("at most 63"), ..submits },
        Growth::Clients => Case { clients: u16::try_from(point).expect("at most 1000"), ..submits },
        Growth::Depth => end_to_end(Existing::Waiting(point)),
        Growth::History => end_to_end(Existing::Finished(point)),
        Growth::Memory => Case { existing: Existing::Waiting(point), ..submits },
    }
}

impl Table {
    #[must_use]
    pub fn format(&self, results: &[Measured]) -> String {
        let mut rows = Vec::new();
        let mut memory = Vec::new();
        for (case, result) in self.cases.iter().zip(results) {
            match (case.row, result) {
                (Some((_, point)), Measured::Load(report)) => rows.push(Measurement::new(point, report)),
                (_, result) => memory.push(result.to_string()),
            }
        }
        if rows.is_empty() { memory.join("\n") } else { format_rows(self.growth, &rows) }
    }
}

/// The results in one row of a table. `point` is the value of the growing quantity.
#[derive(Debug)]
struct Measurement {
    point: u64,
    rate: f64,
    p50_us: u64,
    p99_us: u64,
    errors: u64,
    /// The median memory use of the nodes.
    node_mib: u64,
}

impl Measurement {
    fn new(point: u64, report: &Report) -> Measurement {
        let nodes = report.rss_bytes.iter().filter(|(name, _)| *name != BENCH_PROCESS).map(|(_, bytes)| *bytes);
        let Report { rate, p50_us, p99_us, errors, .. } = *report;
        Measurement { point, rate, p50_us, p99_us, errors, node_mib: median(nodes) >> 20 }
    }
}

fn format_rows(growth: Growth, rows: &[Measurement]) -> String {
    let maximum = rows.iter().map(|row| row.rate).fold(1.0, f64::max);
    let head = [growth.name(), "jobs/s", "p50", "p99", "errors", "MiB/node"];
    let mut lines = vec![head.map(|word| format!("{word:>10}")).join(" ")];
    lines.extend(rows.iter().map(|Measurement { point, rate, p50_us, p99_us, errors, node_mib }| {
        let bar = "#".repeat((rate / maximum * BAR_CELLS as f64).round() as usize);
        let p50 = format_latency(*p50_us);
        let p99 = format_latency(*p99_us);
        let line = format!("{point:>10} {rate:>10.0} {p50:>10} {p99:>10} {errors:>10} {node_mib:>10}  {bar}");
        line.trim_end().to_owned()
    }));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Plan, tests::planned};

    fn tables(words: &str) -> Result<Vec<Table>, String> {
        match planned(words)? {
            Plan::Tables(tables) => Ok(tables),
            Plan::Cases(cases) => panic!("{cases:?}"),
        }
    }

    #[test]
    fn each_table_has_its_default_rows_or_those_of_the_call() {
        let all = tables("--grow payload,nodes,clients,depth,history,memory --seconds 2 --repeat 3").unwrap();
        assert_eq!(all.iter().map(|table| table.cases.len()).collect::<Vec<_>>(), [4, 4, 5, 4, 3, 1]);
        let all_cases = || all.iter().flat_map(|table| &table.cases);
        assert!(all_cases().all(|case| case.window == Duration::from_secs(2) && case.repeat == 3));
        let chosen = tables("--grow depth --points 5,7").unwrap();
        let rows = chosen[0].cases.iter().map(|case| case.row);
        assert_eq!(rows.collect::<Vec<_>>(), [Some((Growth::Depth, 5)), Some((Growth::Depth, 7))]);
    }

    #[test]
    fn one_quantity_grows_and_the_others_keep_their_defaults() {
        let at = |growth, point| tables(&format!("--grow {growth} --points {point}")).unwrap()[0].cases[0].clone();
        let default = at("payload", 200);
        assert_eq!((default.nodes, default.payload_bytes, default.existing), (3, 200, Existing::Waiting(0)));
        assert_eq!((default.workload, default.clients, default.repeat), (Workload::W1, 64, 1));
        assert_eq!(at("payload", 16).payload_bytes, 16);
        assert_eq!(at("nodes", 7).nodes, 7);
        assert_eq!(at("clients", 1000).clients, 1000);
        let deep = at("depth", 1_000_000);
        assert_eq!((deep.existing, deep.workload), (Existing::Waiting(1_000_000), Workload::W3));
        assert_eq!(at("history", 9).existing, Existing::Finished(9));
    }

    #[test]
    fn options_that_do_not_go_together_are_usage_errors() {
        for (words, error) in [
            ("--grow depth,nodes --points 3", "--points needs a single table in --grow"),
            ("--grow nodes --points 3,64", "--points 64: nodes is not in 1..=63"),
            ("--grow clients --points 0", "--points 0: clients is not in 1..=1000"),
            ("--grow depth --points 1900001", "--points 1900001: depth is not in 0..=1900000"),
            ("--grow memory --points 10", "--points 10: memory is not in 1000..=1900000"),
        ] {
            assert_eq!(tables(words).unwrap_err(), error, "{words}");
        }
        for (words, error) in [
            ("--points 3", "the following required arguments were not provided:"),
            ("--grow nodes --nodes 3", "the argument '--grow <WHAT,..>' cannot be used with '--nodes <N>'"),
            ("--grow nodes --workload w1", "the argument '--grow <WHAT,..>' cannot be used with '--workload <W,..>'"),
            (
                "--grow nodes --connect h:1",
                "the argument '--grow <WHAT,..>' cannot be used with '--connect <HOST:PORT,..>'",
            ),
        ] {
            assert_eq!(tables(words).unwrap_err().lines().next(), Some(format!("error: {error}").as_str()), "{words}");
        }
    }

    #[test]
    fn a_table_has_a_row_and_a_bar_for_each_point() {
        let row = |point, rate| Measurement { point, rate, p50_us: 900, p99_us: 12_340, errors: 0, node_mib: 31 };
        let text = format_rows(Growth::Nodes, &[row(1, 8000.4), row(3, 2000.0), row(5, 0.0)]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "     nodes     jobs/s        p50        p99     errors   MiB/node");
        assert_eq!(
            lines[1],
            format!("         1       8000     900 us   12.34 ms          0         31  {}", "#".repeat(40))
        );
        assert_eq!(lines[2].trim_start_matches(|c| c != '#').len(), 10, "{text}");
        assert!(lines[3].ends_with("31"), "no bar for a rate of 0: {text}");
    }
}
