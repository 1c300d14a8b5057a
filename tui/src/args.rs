//! The list of all verbs. The arguments of each are in its own file.

use clap::{Parser, Subcommand, ValueEnum};
use raftdeck_console::io::settings::ConsoleArgs;
use raftdeck_control::{
    cluster::{ClusterArgs, InGroup},
    commands,
};

use crate::{
    cluster::{
        audit::Audit,
        cert::Cert,
        doctor::Doctor,
        init::Init,
        logs::Logs,
        placement::Placement,
        up::Up,
        user::{Token, User},
    },
    console::{Record, Replay},
    data::{backup::Backup, recover::Recover, restore::Restore},
    jobs::{
        list::{ListArgs, ShowArgs},
        load::LoadArgs,
        schedule::Schedule,
        submit::Submit,
    },
    keys::{
        KeysCommand,
        lock::{Elect, Lock},
    },
    trials::{chaos::Chaos, demo::Demo, learn::Learn, scenario, sim::Sim},
};

/// Run, inspect and break a Raftdeck cluster. Without a command, opens the console.
#[derive(Debug, Parser)]
#[command(name = "raftdeck", version = raftdeck_shared::version::with_commit(), arg_required_else_help = false)]
pub struct Cli {
    #[command(flatten)]
    pub cluster_args: ClusterArgs,
    /// Print JSON
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    #[command(flatten)]
    pub console_args: ConsoleArgs,
    #[command(subcommand)]
    pub verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Try it: start a throwaway cluster with sample jobs and open the console
    Demo(Demo),
    /// List the lessons about Raft, or take one
    Learn(Learn),
    /// Start a local cluster, or any of its nodes that are down
    Up(Up),
    /// Stop the local cluster (its data is kept); running jobs get some time to finish
    Down {
        /// Give running jobs back at once
        #[arg(long)]
        now: bool,
    },
    /// Prepare a cluster on several machines: its file, its certificates, and a folder for each machine
    Init(Init),
    /// Show cluster health: nodes, leader, quorum, queues
    Status(InGroup),
    /// List Raft groups with their leaders and replicas
    Groups,
    /// List cluster members and how far each has caught up
    Members(InGroup),
    /// Stream cluster events, one per line (UTC)
    Watch {
        /// Print lines, as always: for scripts that say so
        #[arg(long, hide = true)]
        plain: bool,
        #[command(flatten)]
        group: InGroup,
    },
    /// Show node logs, merged by time
    Logs(Logs),
    /// Name problems with their remedies, and collect what a bug report needs in a folder, without secrets
    Doctor(Doctor),
    /// Submit a job, or many
    Submit(Box<Submit>),
    /// Submit jobs at the times of a cron expression
    #[command(subcommand)]
    Schedule(Schedule),
    /// List jobs, newest first
    Jobs(ListArgs),
    /// Show a job and its history
    Job(ShowArgs),
    /// List queues with job counts
    Queues,
    /// List queues with limits, and which jobs wait for which
    Limits,
    /// List registered workers with their handlers and labels
    Workers,
    #[command(flatten)]
    Command(commands::Arguments),
    /// Back up the jobs of a running cluster to a file
    Backup(Backup),
    /// Prepare a new cluster with the jobs of a backup; `up` then starts it
    Restore(Restore),
    /// Show the audit log: operator requests with their time, user and address
    Audit(Audit),
    /// Make and list the certificates of a cluster with TLS
    Cert(Cert),
    /// Manage the users of a cluster with TLS: roles, queues, lockouts
    #[command(subcommand)]
    User(User),
    /// Create and revoke tokens, with which users call without a certificate
    #[command(subcommand)]
    Token(Token),
    /// Continue a group or a cluster from a surviving node, after most nodes are lost for good
    Recover(Recover),
    /// List active and past faults, with their effect
    Faults,
    /// Record cluster activity to a file (Ctrl-C stops)
    Record(Record),
    /// Replay a recording: pause, step, slow motion
    Replay(Replay),
    /// Run a scenario on the running cluster, and judge it
    Scenario(scenario::Run),
    /// Simulate a scenario, or many seeds of random faults
    Sim(Sim),
    /// Calculate how Raft groups would spread over nodes
    ///
    /// Compares a hash ring with 64 virtual nodes per node, rendezvous hashing and a placement table: the replicas on
    /// each node, and the moves when a node joins or leaves. It neither reads nor changes a cluster.
    Placement(Placement),
    /// Benchmark a temporary cluster, or a running one
    Bench(raftdeck_bench::Args),
    /// Put a light, mixed load on a running cluster, and check that every job ends as it should
    Load(LoadArgs),
    /// Inject random faults while jobs run, judge the result, and write a report
    Chaos(Chaos),
    /// Run a command while holding a lock
    Lock(Lock),
    /// Wait to be elected, then run a command as the leader
    Elect(Elect),
    /// Read, write and watch coordination keys
    ///
    /// Without a command, lists the key bindings of the console, as `bindings` does.
    Keys {
        #[command(subcommand)]
        command: Option<KeysCommand>,
        #[command(flatten)]
        group: InGroup,
    },
    /// List services and their addresses: the keys below services/
    Services(InGroup),
    /// List console key bindings
    Bindings,
    /// Print the script that completes command lines: `source <(raftdeck completions bash)`
    Completions {
        /// The shell that runs it
        shell: Shell,
    },
    /// Print the manual page: `raftdeck man | man -l -`
    Man,
}

/// The shells that completions are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
}
