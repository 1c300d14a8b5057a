//! Validates the options, and turns them into cases.

use std::time::Duration;

use raftdeck_shared::cluster::BENCH_HANDLER;
use raftdeck_types::limits::BULK_BYTES_MAX;

use crate::{
    args::{Args, Workload},
    case::{BULK_AND_KILL_CLIENTS, CLIENTS_DEFAULT, Case, DEPTH_DEFAULT, Existing, Load, NODES_DEFAULT, PRODUCERS},
    end_to_end::STAMP_BYTES,
    grow::{self, Table},
};

const BATCH_DEFAULT: u16 = 100;

/// Everything that one call of `raftdeck bench` measures.
#[derive(Debug)]
pub enum Plan {
    /// One result for each case.
    Cases(Vec<Case>),
    /// One table for each value of `--grow`.
    Tables(Vec<Table>),
}

/// Validates the options, and turns them into cases. `running` is true if we measure an existing cluster.
///
/// # Errors
/// If the options are invalid. The message names the option, its limit and its value.
pub fn plan(args: &Args, running: bool) -> Result<Plan, String> {
    if !args.grow.is_empty() {
        return grow::tables(args).map(Plan::Tables);
    }
    check(args, running)?;
    let depth = args.depth.unwrap_or(DEPTH_DEFAULT);
    let batch = args.batch.unwrap_or(BATCH_DEFAULT);
    let clients_of_w1 = if args.clients.is_empty() { &[CLIENTS_DEFAULT][..] } else { &args.clients };
    let mut cases = Vec::new();
    for &workload in &args.workload {
        let (load, clients): (_, &[u16]) = match workload {
            Workload::W1 => (Load::Submit { batch: 1 }, clients_of_w1),
            Workload::W2 => (Load::Submit { batch }, &[BULK_AND_KILL_CLIENTS]),
            Workload::W3 => (Load::EndToEnd { depth }, &[PRODUCERS]),
            Workload::W4 => (Load::Kill, &[BULK_AND_KILL_CLIENTS]),
        };
        let repeat = if workload == Workload::W4 { args.kills } else { args.repeat };
        cases.extend(clients.iter().map(|&clients| Case {
            nodes: args.nodes.unwrap_or(NODES_DEFAULT),
            groups: args.groups.unwrap_or(1),
            queues: args.queues,
            row: None,
            workload,
            load,
            clients,
            repeat: repeat.unwrap_or(1),
            handler: args.handler.clone().unwrap_or_else(|| BENCH_HANDLER.to_owned()),
            payload_bytes: args.payload as usize,
            keys: args.keys,
            window: Duration::from_secs(args.seconds.into()),
            rate: args.rate,
            limits: args.limits,
            existing: Existing::Waiting(0),
        }));
    }
    Ok(Plan::Cases(cases))
}

/// Rejects the invalid combinations of options that clap cannot express.
fn check(args: &Args, running: bool) -> Result<(), String> {
    let has = |workload| args.workload.contains(&workload);
    for (option, given, workload) in [
        ("--clients", !args.clients.is_empty(), Workload::W1),
        ("--batch", args.batch.is_some(), Workload::W2),
        ("--depth", args.depth.is_some(), Workload::W3),
        ("--kills", args.kills.is_some(), Workload::W4),
    ] {
        if given && !has(workload) {
            return Err(format!("{option} needs workload {}", workload.name()));
        }
    }
    if has(Workload::W4) && args.rate.is_some() {
        return Err("w4 does not support --rate".to_owned());
    }
    if has(Workload::W4) && args.repeat.is_some() && args.workload.len() == 1 {
        return Err("w4 does not support --repeat: use --kills".to_owned());
    }
    let payload_bytes = args.payload as usize;
    if has(Workload::W3) && payload_bytes < STAMP_BYTES {
        return Err(format!("--payload {payload_bytes}: w3 needs at least {STAMP_BYTES} bytes"));
    }
    let batch = args.batch.unwrap_or(BATCH_DEFAULT);
    let bulk_bytes = usize::from(batch) * payload_bytes;
    if has(Workload::W2) && bulk_bytes > BULK_BYTES_MAX {
        return Err(format!(
            "--batch {batch} with --payload {payload_bytes}: a bulk of {bulk_bytes} bytes, the limit is {BULK_BYTES_MAX}"
        ));
    }
    if !running && args.handler.is_some() {
        return Err("--handler needs a running cluster: name one with --cluster or --connect".to_owned());
    }
    if running && has(Workload::W4) {
        return Err("w4 kills the leader: it needs a temporary cluster, without --cluster and --connect".to_owned());
    }
    if running && args.groups.is_some() {
        return Err("--groups needs a temporary cluster, without --cluster and --connect".to_owned());
    }
    if has(Workload::W4) && (args.groups > Some(1) || args.queues > Some(1)) {
        return Err("w4 measures the leader of one group: it does not support --groups and --queues".to_owned());
    }
    if running && args.nodes.is_some() {
        return Err("--nodes needs a temporary cluster, without --cluster and --connect".to_owned());
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser;

    use super::*;

    /// `raftdeck bench` with the options that say which cluster is meant.
    #[derive(Debug, Parser)]
    struct Call {
        #[arg(long)]
        cluster: Option<String>,
        #[arg(long, value_name = "HOST:PORT,..")]
        connect: Option<String>,
        #[command(flatten)]
        args: Args,
    }

    pub(crate) fn planned(words: &str) -> Result<Plan, String> {
        let call = Call::try_parse_from(std::iter::once("bench").chain(words.split_whitespace()));
        let call = call.map_err(|e| e.to_string())?;
        plan(&call.args, call.cluster.is_some() || call.connect.is_some())
    }

    fn cases(words: &str) -> Result<Vec<Case>, String> {
        match planned(words)? {
            Plan::Cases(cases) => Ok(cases),
            Plan::Tables(tables) => panic!("{tables:?}"),
        }
    }

    #[test]
    fn workloads_and_clients_are_measured_in_turn() {
        use Workload::{W1, W2, W3, W4};
        let one = Load::Submit { batch: 1 };
        let summary = |case: &Case| (case.workload, case.load, case.clients, case.repeat);
        let default = cases("").unwrap();
        assert_eq!(default.iter().map(summary).collect::<Vec<_>>(), [(W1, one, 64, 1)]);
        let Case { nodes, payload_bytes, window, rate, .. } = default[0];
        assert_eq!((nodes, payload_bytes, window, rate), (3, 200, Duration::from_secs(5), None));
        let all = cases("--workload w1,w2,w3,w4 --clients 1,1000 --batch 7 --depth 1024 --repeat 3 --kills 9").unwrap();
        let expected = [
            (W1, one, 1, 3),
            (W1, one, 1000, 3),
            (W2, Load::Submit { batch: 7 }, 16, 3),
            (W3, Load::EndToEnd { depth: 1024 }, 64, 3),
            (W4, Load::Kill, 16, 9),
        ];
        assert_eq!(all.iter().map(summary).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn options_that_do_not_go_together_are_usage_errors() {
        for (words, error) in [
            ("--workload w2 --clients 3", "--clients needs workload w1"),
            ("--batch 3", "--batch needs workload w2"),
            ("--depth 3", "--depth needs workload w3"),
            ("--kills 3", "--kills needs workload w4"),
            ("--workload w4 --rate 3", "w4 does not support --rate"),
            ("--workload w4 --repeat 3", "w4 does not support --repeat: use --kills"),
            ("--workload w3 --payload 15", "--payload 15: w3 needs at least 16 bytes"),
            (
                "--workload w2 --batch 1000 --payload 4195",
                "--batch 1000 with --payload 4195: a bulk of 4195000 bytes, the limit is 4194304",
            ),
            ("--handler x", "--handler needs a running cluster: name one with --cluster or --connect"),
            (
                "--workload w4 --connect h:1",
                "w4 kills the leader: it needs a temporary cluster, without --cluster and --connect",
            ),
            ("--nodes 3 --cluster c.toml", "--nodes needs a temporary cluster, without --cluster and --connect"),
        ] {
            assert_eq!(cases(words).unwrap_err(), error, "{words}");
        }
    }

    #[test]
    fn values_out_of_range_are_usage_errors() {
        for (words, error) in [
            ("--workload w5", "invalid value 'w5' for '--workload <W,..>'"),
            ("--workload w1,", "a value is required for '--workload <W,..>' but none was supplied"),
            ("--clients 0", "invalid value '0' for '--clients <N,..>': 0 is not in 1..=1000"),
            ("--clients 1,1001", "invalid value '1001' for '--clients <N,..>': 1001 is not in 1..=1000"),
            ("--payload 1048577", "invalid value '1048577' for '--payload <BYTES>': 1048577 is not in 0..=1048576"),
            ("--seconds 0", "invalid value '0' for '--seconds <S>': 0 is not in 1..=3600"),
            ("--repeat 0", "invalid value '0' for '--repeat <K>': 0 is not in 1..=1000"),
            ("--rate 0", "invalid value '0' for '--rate <R>': 0 is not in 1..=1000000"),
            ("--workload w2 --batch 1001", "invalid value '1001' for '--batch <N>': 1001 is not in 1..=1000"),
            ("--nodes 64", "invalid value '64' for '--nodes <N>': 64 is not in 1..=63"),
        ] {
            assert_eq!(cases(words).unwrap_err().lines().next(), Some(format!("error: {error}").as_str()), "{words}");
        }
    }
}
