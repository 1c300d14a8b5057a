//! The command line: every view of the console as text or JSON, and every command.
//!
//! Contract for programs: exit code 0 is done, 1 is refused or failed, 2 is a usage error. With `--json` stdout holds only JSON,
//! one value per line; an error is always exactly one line `error: ..` on stderr. A command that waits for more than a second
//! says so there, in a line `waiting, ..`.

pub mod args;
pub mod audit;
pub mod backup;
pub mod bench;
pub mod cert;
pub mod chaos;
pub mod completions;
pub mod console;
pub mod demo;
pub mod doctor;
pub mod faults;
pub mod groups;
pub mod held;
pub mod help;
pub mod init;
pub mod jobs;
pub mod keys;
pub mod learn;
pub mod limits;
pub mod load;
pub mod lock;
pub mod logs;
pub mod man;
pub mod members;
pub mod out;
pub mod placement;
pub mod queues;
pub mod recover;
pub mod restore;
pub mod scenario;
pub mod schedule;
pub mod sim;
pub mod status;
pub mod submit;
pub mod up;
pub mod user;
pub mod watch;
pub mod workers;

use std::process::ExitCode;

use clap::{FromArgMatches as _, error::ErrorKind};

use self::args::{Cli, Verb};
pub use self::{out::Out, watch::Streams};
use crate::{
    cluster::{ClusterArgs, Target, View},
    failure::{self, Failure},
};

pub fn main() -> ExitCode {
    completions::complete();
    if raftdeck_shared::system::HAS_FEW_OPEN_FILES {
        let _ = raftdeck_shared::system::raise_open_files_limit(); // Most commands work without.
    }
    // Without this, the error for a missing subcommand is the whole help.
    let parser = help::parser(std::env::args().skip(1)).mut_subcommands(|verb| verb.arg_required_else_help(false));
    let parsed = parser.try_get_matches();
    let done = match parsed.and_then(|given| Cli::from_arg_matches(&given)) {
        Ok(call) => run(&call),
        Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
            // A closed pipe is no error here.
            let _ = error.print();
            Ok(())
        }
        Err(error) => Err(Failure::Usage(failure::usage_line(&error))),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn run(call: &Cli) -> Result<(), Failure> {
    let runtime = match call.verb {
        // The benchmark shares the machine with the nodes: one thread, and no hand-over between threads.
        Some(Verb::Bench(_)) => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        // The event loop of the console has the calling thread, and its connections have the other one.
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build(),
    };
    let runtime = runtime.map_err(|e| format!("cannot start: {e}"))?;
    let done = runtime.block_on(dispatch(call));
    // A read of stdin may still block, or a wait for a process. Its result is not needed.
    runtime.shutdown_background();
    done
}

/// Whether a command can change a running cluster, or start or stop one.
fn changes_cluster(verb: &Verb, cluster_args: &ClusterArgs) -> bool {
    match verb {
        Verb::Schedule(schedule) => schedule.changes_cluster(),
        Verb::Keys { command, .. } => command.as_ref().is_some_and(keys::KeysCommand::changes_cluster),
        Verb::Bench(_) => cluster_args.name_running(),
        Verb::User(command) => !matches!(command, user::User::List),
        Verb::Up(_)
        | Verb::Token(_)
        | Verb::Down { .. }
        | Verb::Submit(_)
        | Verb::Scenario(_)
        | Verb::Command(_)
        | Verb::Restore(_)
        | Verb::Recover(_)
        | Verb::Load(_)
        | Verb::Chaos(_)
        | Verb::Lock(_)
        | Verb::Elect(_) => true,
        _ => false,
    }
}

async fn dispatch(call: &Cli) -> Result<(), Failure> {
    let out = Out::new(call.json);
    let (cluster_args, console_args) = (&call.cluster_args, &call.console_args);
    let target = || Target::find(cluster_args);
    let Some(verb) = &call.verb else {
        // The console finds members that joined later by itself, and nodes that hang must not delay it.
        return Ok(crate::console::run(&target()?, console_args).await?);
    };
    if console_args.read_only && changes_cluster(verb, cluster_args) {
        return Err(Failure::Usage("--read-only allows no command that changes the cluster".into()));
    }
    match verb {
        Verb::Demo(args) => demo::run(args, console_args, out).await,
        Verb::Learn(args) => learn::run(args, console_args, out).await,
        Verb::Record(args) => console::record(&View::complete(target()?).await, args, out).await,
        Verb::Replay(args) => console::replay(args, console_args, out).await,
        Verb::Bindings => console::keys(console_args, out),
        Verb::Keys { command: None, .. } => console::keys_as_text(console_args, out),
        Verb::Keys { command: Some(command), group } => keys::run(&group.select(target()?).await?, command, out).await,
        Verb::Services(group) => keys::services(&group.select(target()?).await?, out).await,
        Verb::Lock(args) => lock::lock(&target()?, args).await,
        Verb::Elect(args) => lock::elect(&target()?, args).await,
        Verb::Completions { shell } => completions::run(*shell, out),
        Verb::Placement(args) => placement::run(args, out),
        Verb::Man => man::run(out),
        Verb::Load(args) => load::run(&target()?, args, out).await,
        Verb::Chaos(args) => chaos::run(cluster_args, args, out).await,
        Verb::Bench(args) => bench::run(cluster_args, args, out).await,
        Verb::Up(args) => up::up(cluster_args, args, out).await,
        Verb::Down { now } => up::down(cluster_args, *now, out).await,
        Verb::Init(args) => init::run(args, out),
        Verb::Logs(args) => logs::run(cluster_args, args, out).await,
        Verb::Groups => groups::run(&target()?, out).await,
        Verb::Status(group) => status::run(&group.select(target()?).await?, out).await,
        Verb::Submit(args) => submit::run(&target()?, args, out).await,
        Verb::Schedule(args) => schedule::run(&target()?, args, out).await,
        Verb::Jobs(args) => jobs::list(&target()?, args, out).await,
        Verb::Job(args) => jobs::show(&target()?, args, out).await,
        Verb::Workers => workers::list(&target()?, out).await,
        Verb::Limits => limits::list(&target()?, out).await,
        Verb::Queues => queues::list(&target()?, out).await,
        Verb::Command(command) => out.outcome(command.run(&target()?).await?),
        Verb::Backup(args) => backup::run(&target()?, args, out).await,
        Verb::Restore(args) => restore::run(cluster_args, args, out).await,
        Verb::Audit(args) => audit::run(&target()?, args, out).await,
        Verb::Cert(args) => cert::run(cluster_args, args, out),
        Verb::User(command) => user::user(&target()?, command, out).await,
        Verb::Token(command) => user::token(&target()?, command, out).await,
        Verb::Doctor(args) => doctor::run(&target()?, args, out).await,
        Verb::Recover(args) => recover::run(cluster_args, args, out).await,
        Verb::Faults => faults::list(&target()?, out).await,
        Verb::Members(group) => members::run(&group.select(target()?).await?, out).await,
        Verb::Watch { group, .. } => watch::run(&group.select(View::complete(target()?).await).await?, out).await,
        Verb::Scenario(args) => scenario::run(cluster_args, args, out).await,
        Verb::Sim(args) => sim::run(args, console_args, out).await,
    }
}
