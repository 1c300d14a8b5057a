//! The operator's commands: everything that changes a cluster.
//!
//! The command line and the console parse the same words into the same value. It says what it would do to the quorum, and
//! runs.
//!
//! To add a command, write a file with its arguments and their [`Execute`], and add a line to the list below and a word to
//! [`verbs::table`](crate::verbs::table). Help, parser,
//! palette and dialog follow from it.

pub mod cluster;
pub mod execute;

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

use std::time::Duration;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, parser::ValueSource};
use raftdeck_scenario::action::ActionKind;

use self::{
    faults::{timed::Timed, *},
    jobs::*,
    members::*,
};
use crate::{
    cluster::Target,
    failure::{Failure, usage_line},
    text::{format_duration, shell_line},
    verbs::{
        Verbs,
        table::{Kind, Verb},
    },
};

pub use self::{
    cluster::{Cluster, Node},
    execute::{Execute, Outcome, Preview},
};

macro_rules! commands {
    ($($(#[$attribute:meta])* $name:ident($arguments:ty),)*) => {
        /// The arguments of a command.
        #[derive(Clone, Debug, PartialEq, Subcommand)]
        pub enum Arguments {
            $($(#[$attribute])* $name($arguments),)*
        }

        impl Arguments {
            pub async fn run(&self, target: &Target) -> Result<Outcome, Failure> {
                match self { $(Arguments::$name(arguments) => arguments.run(target).await,)* }
            }
        }

        impl Arguments {
            fn asks(&self) -> bool {
                match self {
                    $(Arguments::$name(arguments) => arguments.asks(),)*
                }
            }

            fn action(&self) -> ActionKind {
                match self {
                    $(Arguments::$name(_) => <$arguments as Execute>::KIND,)*
                }
            }

            fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
                match self {
                    $(Arguments::$name(arguments) => arguments.preview(cluster),)*
                }
            }
        }
    };
}

commands! {
    /// Cancel jobs, e.g. `cancel 17`, or all that match: `cancel --queue mail --state available`
    Cancel(cancel::Cancel),
    /// Retry jobs now, e.g. `retry 17`, or all that match: `retry --state discarded --handler mail`
    Retry(retry::Retry),
    /// Cancel jobs at once, without waiting for their workers
    Terminate(change_job::Terminate),
    /// Keep waiting jobs from starting, e.g. `suspend 17` or `suspend --handler mail`
    Suspend(change_job::Suspend),
    /// Let suspended jobs start
    Unsuspend(change_job::Unsuspend),
    /// Give a worker no new jobs; running jobs finish
    Quiet(quiet::Quiet),
    /// Pause a queue: running jobs finish, no new ones start
    Pause(pause::Pause),
    /// Resume a paused queue
    Resume(pause::Resume),
    /// Limit how many jobs of a queue run, start or wait, e.g. `limit mail --running 5 --rate 100/1m`
    Limit(limit::Limit),
    /// Unblock the jobs that wait for an event
    Event(event::Event),
    /// Delete finished jobs, e.g. `purge --queue mail --state completed --older-than 1h`
    Purge(purge::Purge),
    /// Restart one local node
    Restart(restart::Restart),
    /// Add a node: start one here, or join one that is already running
    Add(add::Add),
    /// Remove a node from the cluster
    Remove(remove::Remove),
    /// Move leadership to another node
    Transfer(transfer::Transfer),
    /// Move all replicas off a node, in a cluster with several groups
    Drain(drain::Drain),
    /// Move a replica of a group to another node, e.g. `move 7 n1 n4`; `transfer` moves its leader
    Move(move_replica::Move),
    /// Snapshot a node's state and compact its log
    Snapshot(snapshot::Snapshot),
    /// Kill a node abruptly (like kill -9)
    Kill(kill::Kill),
    /// Partition the network, e.g. `cut n1,n2 / n3,n4,n5` or `cut n4`
    Cut(Timed<cut::Cut>),
    /// Add latency, loss, duplicates or reordering between two nodes, or let their link flap
    Link(Timed<link::Link>),
    /// Slow down or fail a node's disk
    Disk(Timed<disk::Disk>),
    /// Freeze a node (to pause a queue, use `pause`)
    #[command(visible_alias = "pause-node")]
    Freeze(Timed<freeze::Freeze>),
    /// Skew a node's clock
    Clock(Timed<clock::Clock>),
    /// Let the election timeout of a node expire now, so that it asks for votes
    Timeout(timeout::Timeout),
    /// Remove faults: all of them, or by node or fault id
    Heal(heal::Heal),
}

/// The command line without the program's name and without the options that name a cluster.
#[derive(Debug, Parser)]
#[command(name = "raftdeck", no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
#[command(args_override_self = true)]
struct Line {
    #[command(subcommand)]
    arguments: Arguments,
}

/// A command with the words that mean it on the command line.
#[derive(Clone, Debug, PartialEq)]
pub struct Command {
    words: Vec<String>,
    pub verb: &'static Verb,
    /// None for a verb that runs as a program.
    arguments: Option<Arguments>,
    duration: Option<Duration>,
}

impl Command {
    /// Parses the words of a command line. An error is one line.
    pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<Command, String> {
        let mut parser = Line::command();
        let parsed =
            parser.try_get_matches_from_mut(words).and_then(|given| Ok((Line::from_arg_matches(&given)?, given)));
        let (line, given) = parsed.map_err(|error| usage_line(&error))?;
        let (name, given) = given.subcommand().expect("clap requires one");
        Ok(Command {
            words: words_of(parser.find_subcommand(name).expect("clap found it"), given),
            verb: Verb::named(name).ok_or_else(|| format!("{name} does not run in the console"))?,
            arguments: Some(line.arguments),
            duration: given.try_get_one("lasts").ok().flatten().copied(),
        })
    }

    /// The same for any verb of the command line.
    pub fn parse_any(verbs: &Verbs, words: &[&str]) -> Result<Command, String> {
        if words.first().is_some_and(|name| Arguments::has_subcommand(name) || *name == "pause-node") {
            return Command::parse(words.iter().copied());
        }
        let verb = verbs.check(words)?;
        Ok(Command {
            words: words.iter().map(|word| (*word).to_owned()).collect(),
            verb,
            arguments: None,
            duration: None,
        })
    }

    /// Whether the console asks before it runs it.
    pub fn asks(&self) -> bool {
        let asks = matches!(self.verb.kind, Kind::Asks(_) | Kind::TakesQuorum(_));
        self.arguments.as_ref().map_or(asks, Arguments::asks)
    }

    pub fn action(&self) -> ActionKind {
        self.arguments.as_ref().map_or(ActionKind::Request, Arguments::action)
    }

    pub fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        match (&self.arguments, self.verb.kind) {
            (Some(arguments), _) => arguments.preview(cluster),
            (None, kind @ (Kind::Asks(after) | Kind::TakesQuorum(after))) => Ok(Preview {
                question: format!("Run {}?", self.title()),
                after: after.into(),
                loses_quorum: matches!(kind, Kind::TakesQuorum(_)),
                ..Preview::default()
            }),
            (None, _) => Ok(Preview::default()),
        }
    }

    /// Its words for a log: without payloads and values, which may be secrets.
    pub fn title(&self) -> String {
        if self.arguments.is_some() {
            return self.words.join(" ");
        }
        let is_whole_option = |word: &&str| word.starts_with("--") && word.contains('=');
        let mut words = self.words.iter().map(String::as_str).filter(|word| !is_whole_option(word));
        let verb = Vec::from_iter(words.by_ref().take(self.verb.name.split(' ').count()));
        // The word after any other option may be its value.
        let mut words = words.peekable();
        let is_escaped = words.next_if_eq(&"--").is_some();
        let subjects = words.take_while(|word| is_escaped || !word.starts_with('-'));
        let subjects = subjects.take(if self.verb.name == "token revoke" { 2 } else { 1 });
        shell_line(&Vec::from_iter(verb.into_iter().chain(subjects).map(str::to_owned)))
    }

    /// Whether it is run by [`program::run`](crate::verbs::program::run), and not by [`Command::run`].
    pub fn is_program(&self) -> bool {
        self.arguments.is_none()
    }

    pub async fn run(&self, target: &Target) -> Result<Outcome, Failure> {
        self.arguments.as_ref().ok_or("it runs as a program")?.run(target).await
    }

    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// The command line that does the same. `flags` name the cluster.
    pub fn line(&self, flags: &[String]) -> String {
        // Behind `--`, the flags would be values.
        let (options, values) =
            self.words.split_at(self.words.iter().position(|word| word == "--").unwrap_or(self.words.len()));
        shell_line(&[&["raftdeck".to_owned()], options, flags, values].concat())
    }

    /// What has to be typed before it may take the quorum away: `kill n1`.
    pub fn phrase(&self) -> String {
        self.words.iter().take(2).map(String::as_str).collect::<Vec<_>>().join(" ")
    }

    /// How long its effect lasts, if that can be chosen.
    pub fn duration(&self) -> Option<Duration> {
        self.duration
    }

    pub fn set_duration(&mut self, duration: Duration) {
        self.add(&["--for", &format_duration(duration)]);
    }

    /// Accepts that the cluster loses its quorum for good.
    pub fn force(&mut self) {
        self.add(&["--force"]);
    }

    /// Adds an option, if the command has it.
    fn add(&mut self, option: &[&str]) {
        if let Ok(command) = Command::parse(self.words.iter().map(String::as_str).chain(option.iter().copied())) {
            *self = command;
        }
    }
}

/// Returns the name of a command and the arguments that differ from their defaults, in the order of its help.
fn words_of(command: &clap::Command, given: &ArgMatches) -> Vec<String> {
    let (mut words, mut dashed) = (vec![command.get_name().to_owned()], Vec::new());
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        let values: Vec<_> = given.get_raw(id).into_iter().flatten().collect();
        if given.value_source(id) != Some(ValueSource::CommandLine) || values == argument.get_default_values() {
            continue;
        }
        let name = || argument.get_long().map(|name| format!("--{name}"));
        if !argument.get_action().takes_values() {
            words.extend(name());
            continue;
        }
        for value in values.iter().map(|value| value.to_string_lossy().into_owned()) {
            let is_dashed = value.starts_with('-') && !argument.is_allow_hyphen_values_set();
            match name() {
                Some(name) if is_dashed => words.push(format!("{name}={value}")),
                None if is_dashed || !dashed.is_empty() => dashed.push(value),
                name => words.extend(name.into_iter().chain([value])),
            }
        }
    }
    words.extend((!dashed.is_empty()).then(|| "--".to_owned()).into_iter().chain(dashed));
    words
}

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
