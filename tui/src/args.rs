//! The list of all commands (verbs). Each command's arguments are declared in its own module.

use clap::Parser;
use raftdeck_admin::{
    audit, basic_verbs, certificates,
    cluster::{status, up},
    command::{
        Verb,
        verbs::{Family, Verbs},
    },
    config,
    connect::{ClusterArgs, InGroup},
    faults,
    groups::{self, placement},
    jobs::{self, submit},
    keys::{self, lock},
    list::PerGroup,
    load, members,
    nodes::{self, logs, reload},
    problems::{self, doctor},
    queues::{self, limits},
    schedules,
    users::{self, share},
    workers,
};
use raftdeck_console::io::settings::ConsoleArgs;

use crate::{
    backups::{backup, recover, release, restore},
    bench, chaos, completions, console, demo, init, learn, man, scenario, sim, version, watch,
    with_console::WithConsole,
};

/// Run, inspect and break a Raftdeck cluster. Without a command, opens the console.
#[derive(Debug, Parser)]
#[command(name = "raftdeck", version = raftdeck_shared::version::with_commit(), arg_required_else_help = false)]
#[command(subcommands = verbs().subcommands())]
pub struct Cli {
    #[command(flatten)]
    pub cluster_args: ClusterArgs,
    /// Use the demo that is running in another terminal
    #[arg(long, global = true, help_heading = "Global options")]
    pub demo: bool,
    /// Print JSON
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    #[command(flatten)]
    pub console_args: ConsoleArgs,
}

pub fn verbs() -> Verbs {
    Verbs::new(FIRST.iter().chain(basic_verbs::VERBS).chain(LATER), FAMILIES)
}

/// The commands that group subcommands, such as `schedule` in `schedule add`.
const FAMILIES: &[Family] = &[
    Family::new("schedule", "Submit jobs on a cron schedule"),
    Family::new("config", "Show, compare and change the settings and addresses of a running cluster"),
    Family::new("cert", "Create and list TLS certificates"),
    Family::new("user", "Manage the users of a cluster with TLS: roles, queues, lockouts"),
    Family::new("token", "Create and revoke access tokens, an alternative to client certificates"),
    Family::new("share", "Limit, list and free each user's memory and unfinished jobs"),
    Family::new("keys", "Read, write and watch keys in the key-value store").with_options::<InGroup>(),
];

static FIRST: &[Verb] = &[
    Verb::of::<WithConsole<demo::Demo>>(
        "demo",
        "Try it: start a throwaway cluster with sample jobs and open the console",
    ),
    Verb::of::<WithConsole<learn::Learn>>("learn", "List the lessons about Raft, or take one"),
    Verb::change::<up::Up>("up", "Start a local cluster, or any of its nodes that are down"),
    Verb::change::<up::Down>("down", "Stop the local cluster (its data is kept); running jobs get some time to finish"),
    Verb::of::<init::Init>(
        "init",
        "Prepare a deployment: write the cluster file, certificates, and a directory for each machine",
    ),
    Verb::of::<status::Status>("status", "Show cluster health: nodes, leader, quorum, queues"),
    Verb::of::<groups::list::Groups>("groups", "List Raft groups with their leaders and replicas"),
    Verb::of::<PerGroup<members::list::Members>>("members", "List cluster members and how far each has caught up"),
    Verb::of::<watch::Watch>("watch", "Stream cluster events, one per line (UTC)"),
    Verb::of::<logs::Logs>("logs", "Show the logs of the nodes, merged by time"),
    Verb::of::<doctor::Doctor>(
        "doctor",
        "Diagnose problems, suggest remedies, and collect files for a bug report, without secrets",
    ),
    Verb::change::<submit::Submit>("submit", "Submit one or more jobs"),
    Verb::change::<schedules::Add>(
        "schedule add",
        "Add a schedule, e.g. `add report --cron '0 6 * * mon-fri' --time-zone Europe/Berlin build-report`",
    ),
    Verb::of::<schedules::List>("schedule list", "List schedules and their next runs"),
    Verb::of::<schedules::History>("schedule history", "List up to 1000 recent runs and their jobs"),
    Verb::on_rows::<schedules::Pause>(
        "schedule pause",
        "Pause a schedule; runs that are due during the pause are skipped",
    ),
    Verb::on_rows::<schedules::Resume>("schedule resume", "Resume a paused schedule"),
    Verb::on_rows::<schedules::Remove>("schedule remove", "Remove a schedule and its history; its jobs stay"),
    Verb::on_rows::<schedules::RunNow>("schedule run", "Run a schedule now, even if it is paused"),
    Verb::change::<schedules::Backfill>("schedule backfill", "Submit up to 1000 past runs with no job in the history"),
    Verb::of::<jobs::list::ListArgs>("jobs", "List jobs, newest first"),
    Verb::of::<jobs::show::ShowArgs>("job", "Show a job and its history"),
    Verb::of::<queues::list::Queues>("queues", "List queues with job counts"),
    Verb::of::<limits::Limits>("limits", "List queue limits, and the jobs that they hold back"),
    Verb::of::<workers::list::Workers>("workers", "List registered workers, and the tasks that workers have declared"),
    Verb::of::<workers::tasks::Tasks>("tasks", "List declared tasks with their options and arguments"),
    Verb::of::<nodes::list::Nodes>("nodes", "List nodes with their addresses, versions, memory and disks"),
    Verb::of::<problems::list::Problems>("problems", "List what is wrong, and since when; `status` adds the remedies"),
    Verb::of::<problems::incidents::Incidents>(
        "incidents",
        "List the problems of the last 7 days, each with its start and end",
    ),
    Verb::of::<jobs::errors::Errors>("errors", "List failed jobs, grouped by their errors"),
    Verb::of::<queues::throttled::Throttled>("throttled", "List the jobs that limits and ordering keys hold back"),
    Verb::of::<PerGroup<nodes::entries::Entries>>("entries", "List the last 100 entries of a node's Raft log"),
    Verb::of::<PerGroup<keys::locks::Locks>>("locks", "List locks with their holders and waiters"),
    Verb::of::<PerGroup<keys::leases::Leases>>("leases", "List the leases of keys"),
    Verb::of::<PerGroup<keys::watches::Watches>>("watches", "List the keys that clients watch"),
    Verb::of::<users::tokens::Tokens>("tokens", "List the tokens of all users"),
    Verb::of::<audit::backups::Backups>("backups", "List when backups were requested, and by whom"),
    Verb::of::<schedules::List>("schedules", "List schedules, as `schedule list` does"),
    Verb::of::<users::List>("users", "List users, as `user list` does"),
    Verb::of::<certificates::List>("certificates", "List certificates, as `cert list` does"),
];

/// The commands that come after [`basic_verbs::VERBS`] in the console's command palette and in completions.
static LATER: &[Verb] = &[
    Verb::of::<backup::Backup>("backup", "Back up a running cluster's jobs, keys and users to a file")
        .with_free_name("backups"),
    Verb::change::<restore::Restore>(
        "restore",
        "Restore a backup's jobs, keys and users into a new cluster; `up` then starts it",
    ),
    Verb::of::<audit::list::Audit>(
        "audit",
        "Show the audit log: operator requests with their time, user, address, arguments and outcome",
    ),
    Verb::change::<certificates::Ca>("cert ca", "Create the certificate authority (CA)"),
    Verb::change::<certificates::Node>(
        "cert node",
        "Issue a certificate for one node, or for every node in the cluster file",
    ),
    Verb::change::<certificates::Client>("cert client", "Issue a client certificate for a person or a program"),
    Verb::change::<certificates::All>(
        "cert all",
        "Create a missing CA, and node and admin certificates that are missing or expiring",
    ),
    Verb::change::<certificates::Renew>(
        "cert renew",
        "Reissue node and client certificates, with the same names and roles",
    ),
    Verb::of::<certificates::Check>(
        "cert check",
        "Validate all certificates in the directory, including those from your own CA; exit with 1 if one is unusable",
    ),
    Verb::of::<certificates::List>("cert list", "List certificates, with their owners and when they expire"),
    Verb::change::<users::Set>(
        "user set",
        "Add a user, or replace its roles, queues and key prefixes; this also applies to certificates with its name",
    )
    .alias("add"),
    Verb::of::<users::List>(
        "user list",
        "List users and holders of certificates, with their rights and the ids of their tokens",
    ),
    Verb::on_rows::<users::Disable>(
        "user disable",
        "Lock a user out: revoke its tokens, and refuse certificates with its name until the next `user set`",
    ),
    Verb::on_rows::<users::Remove>(
        "user remove",
        "Remove a user and its tokens; certificates with its name stay refused",
    ),
    Verb::change::<users::CreateToken>("token create", "Create a token and print it; it cannot be shown again"),
    Verb::on_rows::<users::RevokeToken>("token revoke", "Revoke a token"),
    Verb::of::<config::Show>("config show", "Show the cluster-wide settings, and the addresses of the members"),
    Verb::of::<config::Diff>("config diff", "Compare the cluster-wide settings with a file or the nodes' files"),
    Verb::change::<config::Apply>("config apply", "Set retention and the other cluster-wide settings from a file"),
    Verb::change::<config::Address>("config address", "Change the addresses of a member"),
    Verb::change::<share::Set>("share set", "Set or replace a user's limits on memory and unfinished jobs"),
    Verb::of::<share::List>("share list", "List each user's usage and limits"),
    Verb::change::<share::Free>(
        "share free",
        "Forget the idempotency keys and --unique-for keys of a user; a repeated submit then makes a second job",
    ),
    Verb::change::<share::Remove>("share remove", "Remove a user's limits on memory and unfinished jobs"),
    Verb::change::<release::Release>("release", "Let a restored cluster run its jobs and schedules"),
    Verb::change::<recover::Recover>(
        "recover",
        "Recover a group or a cluster from a surviving node after the majority is permanently lost",
    ),
    Verb::change::<reload::Reload>(
        "reload",
        "Make nodes read their handlers and certificates again, without a restart",
    ),
    Verb::of::<faults::list::Faults>("faults", "List active and past faults, with their effect"),
    Verb::of::<console::Record>("record", "Record cluster activity to a file (Ctrl-C stops)")
        .with_free_name("replay FILE"),
    Verb::of::<WithConsole<console::Replay>>("replay", "Replay a recording: pause, step, slow motion"),
    Verb::change::<WithConsole<scenario::RunScenario>>(
        "scenario",
        "Run a scenario on the running cluster and check its expectations",
    ),
    Verb::of::<WithConsole<sim::Sim>>("sim", "Simulate a scenario, or many seeds of random faults"),
    Verb::of::<placement::Placement>(
        "placement",
        "Calculate how Raft groups would spread over nodes\n\n\
         Compares a hash ring with 64 virtual nodes per node, rendezvous hashing and a placement table: the replicas on \
         each node, and the moves when a node joins or leaves. It neither reads nor changes a cluster.",
    ),
    Verb::change::<bench::Bench>("bench", "Benchmark a temporary cluster, or a running one"),
    Verb::change::<load::command::LoadArgs>(
        "load",
        "Put a light, mixed load on a running cluster, and check that every job ends as it should",
    ),
    Verb::change::<chaos::Chaos>("chaos", "Inject random faults while jobs run, check the result, and write a report"),
    Verb::change::<lock::Lock>("lock", "Run a command while holding a lock"),
    Verb::change::<lock::Elect>("elect", "Wait to be elected, then run a command as the leader"),
    Verb::of::<keys::Get>("keys get", "Print keys with their values"),
    Verb::change::<keys::put::Put>("keys put", "Set a key; with a command, the key exists only while the command runs"),
    Verb::on_rows::<keys::delete::Delete>("keys delete", "Delete keys"),
    Verb::on_rows::<keys::revoke::Revoke>("keys revoke", "Revoke a lease and delete its keys"),
    Verb::of::<keys::Watch>("keys watch", "Watch keys and print each change"),
    Verb::of::<PerGroup<keys::services::Services>>(
        "services",
        "List services and their addresses: the keys below services/",
    ),
    Verb::of::<WithConsole<console::Bindings>>("bindings", "List console key bindings"),
    Verb::of::<completions::Completions>(
        "completions",
        "Print a shell completion script: `source <(raftdeck completions bash)`",
    ),
    Verb::of::<WithConsole<console::Console>>("console", "Open the console, as `raftdeck` without a command does"),
    Verb::of::<version::Version>("version", "Print the version of this program"),
    Verb::of::<man::Manual>("man", "Print the manual page: `raftdeck man | man -l -`"),
];
