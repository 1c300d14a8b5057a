//! `completions`: prints the script that enables tab completion in a shell.
//!
//! The script calls back into this program, which completes commands, options, and names from the cluster file.
//! Completion never uses the network.

use std::{env, path::PathBuf};

use clap::{Arg, Args, CommandFactory as _, ValueEnum};
use clap_complete::{
    ArgValueCandidates, CompleteEnv, CompletionCandidate,
    env::{Bash, EnvCompleter, Fish, Zsh},
};
use raftdeck_admin::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs},
    connect::{ClusterArgs, Target},
    failure::Failure,
};
use raftdeck_jobs::JobState;
use raftdeck_shared::cluster::{BUILT_IN_HANDLERS, ClusterFile};

use crate::args::Cli;

/// The shells that completions are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// The script sets this environment variable to make the program complete a command line and exit.
const VARIABLE: &str = "RAFTDECK_COMPLETE";

/// Appended to the zsh script. Zsh loads a script from `$fpath` only when the first completion is requested, so the
/// script must also answer that request.
const ZSH_FIRST: &str = "
if [ \"$funcstack[1]\" = \"_raftdeck\" ]; then
    _clap_dynamic_completer_raftdeck \"$@\"
fi
";

#[derive(Debug, Args)]
pub struct Completions {
    /// Shell to print the script for
    shell: Shell,
}

impl Execute for Completions {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("its output is for another program");

    async fn run(&self, _: &Context) -> Result<Outcome, Failure> {
        let (completer, first): (&dyn EnvCompleter, &str) = match self.shell {
            Shell::Bash => (&Bash, ""),
            Shell::Zsh => (&Zsh, ZSH_FIRST),
            Shell::Fish => (&Fish, ""),
        };
        let mut script = Vec::new();
        completer.write_registration(VARIABLE, "raftdeck", "raftdeck", "raftdeck", &mut script)?;
        let script = String::from_utf8(script)? + first;
        Ok(Outcome::new(&script, script.trim_end().to_owned()))
    }
}

/// If called from the completion script, completes the command line and exits. Otherwise does nothing.
pub fn complete() {
    CompleteEnv::with_factory(parser).var(VARIABLE).complete();
}

/// Returns the command-line parser, extended with candidate values for its arguments. Options are only offered after a
/// dash, or if there are no other candidates.
fn parser() -> clap::Command {
    let is_option = env::args_os().next_back().is_some_and(|word| word.as_encoded_bytes().starts_with(b"-"));
    let offer = move |argument: Arg| {
        let is_hidden = !is_option && !argument.is_positional();
        argument.hide(is_hidden)
    };
    Cli::command().disable_help_flag(!is_option).mut_args(offer).mut_subcommands(|verb| {
        let name = verb.get_name().to_owned();
        verb.disable_help_flag(!is_option).mut_args(|argument| {
            let value = argument.get_value_names().unwrap_or_default().concat();
            match values(&name, &value) {
                Some(values) => offer(argument).add(ArgValueCandidates::new(move || candidates(values()))),
                None => offer(argument),
            }
        })
    })
}

/// Returns a function that lists an argument's candidate values, given the command and the argument's value name.
fn values(command: &str, value: &str) -> Option<fn() -> Vec<String>> {
    match (command, value) {
        ("add" | "restore", _) => None, // These commands take the names of new nodes.
        ("link", "A" | "B") => Some(nodes),
        (_, "HANDLER") => Some(handlers),
        (_, "STATE") => Some(|| JobState::ALL.map(|state| state.to_string()).into()),
        _ if value.starts_with("NODE") => Some(nodes),
        _ => None,
    }
}

fn candidates(values: Vec<String>) -> Vec<CompletionCandidate> {
    values.into_iter().map(CompletionCandidate::new).collect()
}

fn nodes() -> Vec<String> {
    file().map(|file| file.nodes.into_iter().map(|node| node.name).collect()).unwrap_or_default()
}

fn handlers() -> Vec<String> {
    let own = file().into_iter().flat_map(|file| file.handlers.into_keys());
    BUILT_IN_HANDLERS.map(str::to_owned).into_iter().chain(own).collect()
}

/// Returns the cluster file that the partial command line refers to.
fn file() -> Option<ClusterFile> {
    let words = Vec::from_iter(env::args_os());
    let after = |option: &str| Some(PathBuf::from(words.get(words.iter().position(|word| word == option)? + 1)?));
    let cluster_args = ClusterArgs { cluster: after("--cluster"), dir: after("--dir"), ..ClusterArgs::default() };
    Target::find(&cluster_args).ok()?.file
}
