//! The basic commands, which scenarios can also run. The `raftdeck` binary adds the remaining commands.

use crate::{
    command::{Command, Verb, verbs::Verbs},
    faults::{timed::Timed, *},
    jobs::*,
    members::*,
    queues::{limit, pause},
    workers::{forget, quiet},
};

pub static VERBS: &[Verb] = &[
    Verb::on_rows::<cancel::Cancel>(
        "cancel",
        "Cancel jobs, e.g. `cancel 17`, or all that match: `cancel --queue mail --state available`",
    ),
    Verb::on_rows::<retry::Retry>(
        "retry",
        "Retry jobs now, e.g. `retry 17`, or all that match: `retry --state discarded --handler mail`",
    ),
    Verb::on_rows::<change_job::Terminate>("terminate", "Cancel jobs at once, without waiting for their workers"),
    Verb::on_rows::<change_job::Suspend>(
        "suspend",
        "Keep waiting jobs from starting, e.g. `suspend 17` or `suspend --handler mail`",
    ),
    Verb::on_rows::<change_job::Unsuspend>("unsuspend", "Let suspended jobs start"),
    Verb::on_rows::<quiet::Quiet>("quiet", "Give a worker no new jobs; running jobs finish").with_free_name("workers"),
    Verb::on_rows::<forget::Forget>("forget", "Delete the declaration of a task that was removed or has moved"),
    Verb::on_rows::<pause::Pause>("pause", "Pause a queue: running jobs finish, no new ones start")
        .with_free_name("queues"),
    Verb::on_rows::<pause::Resume>("resume", "Resume a paused queue").with_free_name("queues"),
    Verb::on_rows::<limit::Limit>(
        "limit",
        "Limit how many jobs of a queue run, start or wait, e.g. `limit mail --merge --rate 100/1m`",
    )
    .with_free_name("limits"),
    Verb::change::<event::Event>("event", "Unblock the jobs that wait for an event")
        .with_free_name("jobs --state blocked"),
    Verb::on_rows::<purge::Purge>(
        "purge",
        "Delete finished jobs, e.g. `purge --queue mail --state completed --older-than 1h`",
    ),
    Verb::on_rows::<restart::Restart>("restart", "Restart one local node"),
    Verb::change::<add::Add>("add", "Add a node: start one here, or join one that is already running")
        .with_free_name("members"),
    Verb::on_rows::<remove::Remove>("remove", "Remove a node from the cluster"),
    Verb::on_rows::<transfer::Transfer>("transfer", "Move leadership to another node"),
    Verb::on_rows::<drain::Drain>("drain", "Move all replicas off a node, in a cluster with several groups"),
    Verb::change::<move_replica::Move>(
        "move",
        "Move a replica of a group to another node, e.g. `move 7 n1 n4`; `transfer` moves its leader",
    ),
    Verb::change::<snapshot::TakeSnapshot>("snapshot", "Snapshot a node's state and compact its log"),
    Verb::on_rows::<kill::Kill>("kill", "Kill nodes abruptly (like kill -9), e.g. `kill leader` or `kill n1 n2`"),
    Verb::on_rows::<Timed<cut::Cut>>("cut", "Partition the network, e.g. `cut n1,n2 / n3,n4,n5` or `cut n4`")
        .alias("partition"),
    Verb::change::<Timed<link::Link>>(
        "link",
        "Add latency, loss, duplicates or reordering between two nodes, or let their link flap",
    ),
    Verb::change::<Timed<disk::Disk>>("disk", "Slow down or fail a node's disk"),
    Verb::change::<Timed<freeze::Freeze>>("freeze", "Freeze a node (to pause a queue, use `pause`)"),
    Verb::change::<Timed<clock::Clock>>("clock", "Skew a node's clock"),
    Verb::on_rows::<timeout::Timeout>("timeout", "Expire a node's election timeout in group 1 now"),
    Verb::on_rows::<heal::Heal>("heal", "Remove faults: all of them, or by node or fault id"),
];

impl Default for Verbs {
    /// Returns the verbs in [`VERBS`].
    fn default() -> Verbs {
        Verbs::new(VERBS, &[])
    }
}

impl Command {
    /// Parses one of [`VERBS`]. Errors are a single line.
    pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<Command, String> {
        Verbs::default().parse(&Vec::from_iter(words))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invariant: a printed command line parses to the same command.
    #[test]
    fn a_printed_command_parses_to_itself() {
        for line in [
            "cancel 17 18",
            "retry 307 309",
            "pause mail",
            "resume mail",
            "retry --state discarded --state cancelled --handler mail --error refused --rate 200",
            "purge --state completed --queue mail --older-than 1h",
            "limit mail --running 5 --rate 100/1m --running-per-key 2 --rate-per-key 1/10s --waiting 1000",
            "limit mail --none",
            "retry --error=-1",
            "event ready",
            "restart n1",
            "add n6 --peer 127.0.0.1:1 --api 127.0.0.1:2",
            "add n6 --learner --within 5s",
            "remove n5 --force",
            "transfer n3",
            "transfer n3 --group 7",
            "drain n3 --undo",
            "move 7 n1 n4",
            "snapshot n3",
            "kill n3 --hard",
            "cut n1 / n2,n3 --one-way --for 30s",
            "cut n1,n2 / n3,n4,n5",
            "link n2 n3 --delay 20ms --jitter 5ms --loss 0.5% --duplicate 10% --reorder 100% --one-way",
            "link n1 n2 --flap 500ms --for 10s",
            "disk n3 --stall 200ms",
            "disk n3 --full",
            "disk n3 --fail-fsync --for 2m",
            "freeze n4 --for 10s",
            "clock n1 --offset -5s",
            "timeout n1 n2",
            "heal",
            "heal n1:3 n2",
        ] {
            let command = Command::parse(line.split(' ')).unwrap_or_else(|why| panic!("{line}: {why}"));
            assert_eq!(command.words().join(" "), line);
            assert_eq!(command.line(&["--dir".into(), "/a b".into()]), format!("raftdeck {line} --dir '/a b'"));
        }
        let dashed = Command::parse(["limit", "--none", "--", "--help"]).unwrap();
        assert_eq!(dashed.line(&["--json".into()]), "raftdeck limit --none --json -- --help");
        assert_eq!(
            Command::parse(["link", "n1", "n2", "--flap"]).unwrap().words(),
            ["link", "n1", "n2", "--flap", "2s"]
        );
        assert_eq!(Command::parse(["partition", "n1"]).unwrap().words(), ["cut", "n1"]);
    }
}
