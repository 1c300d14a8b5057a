//! The command system, and the commands that operate a cluster.
//!
//! The command line and the console parse the same words into the same [`Command`], and run it in their own process.
//!
//! To add a command, write a file with its arguments and their [`Execute`], and add a line to [`VERBS`]. Help, parser, palette,
//! dialog and read-only mode follow from it.

pub mod child;
pub mod cluster;
pub(crate) mod command;
pub mod condition;
mod context;
pub mod execute;
mod verb;

/// Commands that cause faults, and the one that ends them.
pub mod faults {
    pub mod clock;
    pub mod cut;
    pub mod disk;
    pub mod freeze;
    pub mod heal;
    pub mod kill;
    pub mod link;
    pub mod timed;
    pub mod timeout;
}
mod group_effect;

/// Commands on jobs, queues and workers.
pub mod jobs {
    pub mod cancel;
    pub mod change_job;
    pub mod event;
    pub mod filter;
    pub mod limit;
    pub mod pause;
    pub mod purge;
    pub mod quiet;
    pub mod retry;
    pub mod selection;
}

/// Commands on the members of a cluster and on their replicas.
pub mod members {
    pub mod add;
    pub mod drain;
    pub mod move_replica;
    pub mod remove;
    pub mod restart;
    pub mod snapshot;
    pub mod transfer;
}

use self::{
    faults::{timed::Timed, *},
    jobs::*,
    members::*,
};

pub use self::{
    cluster::{Cluster, Node},
    command::Command,
    condition::Condition,
    execute::{
        ANYBODY, ActionKind, Bound, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles, Runs, Shown, roles,
    },
    verb::Verb,
};

/// The commands of this crate, which scenarios also run. The program adds its own to them.
pub static VERBS: &[Verb] = &[
    Verb::of::<cancel::Cancel>(
        "cancel",
        "Cancel jobs, e.g. `cancel 17`, or all that match: `cancel --queue mail --state available`",
    ),
    Verb::of::<retry::Retry>(
        "retry",
        "Retry jobs now, e.g. `retry 17`, or all that match: `retry --state discarded --handler mail`",
    ),
    Verb::of::<change_job::Terminate>("terminate", "Cancel jobs at once, without waiting for their workers"),
    Verb::of::<change_job::Suspend>(
        "suspend",
        "Keep waiting jobs from starting, e.g. `suspend 17` or `suspend --handler mail`",
    ),
    Verb::of::<change_job::Unsuspend>("unsuspend", "Let suspended jobs start"),
    Verb::of::<quiet::Quiet>("quiet", "Give a worker no new jobs; running jobs finish"),
    Verb::of::<pause::Pause>("pause", "Pause a queue: running jobs finish, no new ones start"),
    Verb::of::<pause::Resume>("resume", "Resume a paused queue"),
    Verb::of::<limit::Limit>(
        "limit",
        "Limit how many jobs of a queue run, start or wait, e.g. `limit mail --running 5 --rate 100/1m`",
    ),
    Verb::of::<event::Event>("event", "Unblock the jobs that wait for an event"),
    Verb::of::<purge::Purge>(
        "purge",
        "Delete finished jobs, e.g. `purge --queue mail --state completed --older-than 1h`",
    ),
    Verb::of::<restart::Restart>("restart", "Restart one local node"),
    Verb::of::<add::Add>("add", "Add a node: start one here, or join one that is already running"),
    Verb::of::<remove::Remove>("remove", "Remove a node from the cluster"),
    Verb::of::<transfer::Transfer>("transfer", "Move leadership to another node"),
    Verb::of::<drain::Drain>("drain", "Move all replicas off a node, in a cluster with several groups"),
    Verb::of::<move_replica::Move>(
        "move",
        "Move a replica of a group to another node, e.g. `move 7 n1 n4`; `transfer` moves its leader",
    ),
    Verb::of::<snapshot::Snapshot>("snapshot", "Snapshot a node's state and compact its log"),
    Verb::of::<kill::Kill>("kill", "Kill a node abruptly (like kill -9)"),
    Verb::of::<Timed<cut::Cut>>("cut", "Partition the network, e.g. `cut n1,n2 / n3,n4,n5` or `cut n4`"),
    Verb::of::<Timed<link::Link>>(
        "link",
        "Add latency, loss, duplicates or reordering between two nodes, or let their link flap",
    ),
    Verb::of::<Timed<disk::Disk>>("disk", "Slow down or fail a node's disk"),
    Verb::of::<Timed<freeze::Freeze>>("freeze", "Freeze a node (to pause a queue, use `pause`)").alias("pause-node"),
    Verb::of::<Timed<clock::Clock>>("clock", "Skew a node's clock"),
    Verb::of::<timeout::Timeout>("timeout", "Expire a node's election timeout now, so that it starts an election"),
    Verb::of::<heal::Heal>("heal", "Remove faults: all of them, or by node or fault id"),
];

#[cfg(test)]
mod tests {
    use super::*;

    /// Law: a printed command line parses to the same command.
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
        assert_eq!(Command::parse(["pause-node", "n1"]).unwrap().words(), ["freeze", "n1"]);
    }
}
