//! The help of the whole tool: its commands by topic, at the width of the terminal.

use clap::{CommandFactory as _, error::ContextKind};
use raftdeck_control::failure::usage_line;

use crate::args::Cli;

/// Each command is in one topic. One that is missing here is listed last.
pub const TOPICS: [(&str, &[&str]); 9] = [
    (
        "Cluster",
        &[
            "demo", "console", "up", "down", "init", "config", "reload", "restart", "status", "nodes", "problems",
            "logs", "watch", "doctor",
        ],
    ),
    (
        "Jobs and queues",
        &[
            "submit",
            "jobs",
            "job",
            "errors",
            "cancel",
            "terminate",
            "retry",
            "suspend",
            "unsuspend",
            "purge",
            "schedule",
            "schedules",
            "event",
            "queues",
            "pause",
            "resume",
            "limit",
            "limits",
            "throttled",
            "workers",
            "quiet",
        ],
    ),
    ("Coordination", &["lock", "elect", "keys", "services", "locks", "leases", "watches"]),
    ("Members", &["members", "add", "remove", "transfer", "groups", "entries", "drain", "move"]),
    ("Security", &["cert", "certificates", "user", "users", "token", "tokens", "share", "audit"]),
    ("Faults", &["kill", "cut", "link", "disk", "freeze", "clock", "timeout", "faults", "incidents", "heal", "chaos"]),
    ("Data", &["backup", "backups", "restore", "recover", "snapshot"]),
    ("Learning, load and simulation", &["learn", "scenario", "sim", "placement", "record", "replay", "load", "bench"]),
    ("This program", &["bindings", "completions", "man", "version"]),
];

const FIRST_STEPS: &str = "  raftdeck demo                   try a throwaway cluster in the console
  raftdeck up                     start a local cluster that keeps its data
  raftdeck submit echo hi --wait  run a job on it";

/// Words that are no commands, because they could mean several.
const ADVICE: [(&[&str], &str); 2] = [
    (&["stop", "crash"], "`raftdeck kill NODE` ends one node, and `raftdeck down` stops all local nodes"),
    (&["start"], "`raftdeck restart NODE` starts one local node, and `raftdeck up` all"),
];

const OTHER: &str = "Other commands";

/// Returns the topics with their commands.
pub fn by_topic(command: &clap::Command) -> Vec<(&'static str, Vec<clap::Command>)> {
    let find = |name: &&str| command.find_subcommand(name).cloned();
    let listed = TOPICS.iter().map(|(topic, names)| (*topic, names.iter().filter_map(find).collect()));
    let is_listed = |name: &str| name == "help" || TOPICS.iter().any(|(_, names)| names.contains(&name));
    let others = command.get_subcommands().filter(|verb| !is_listed(verb.get_name())).cloned().collect();
    let all: Vec<(_, Vec<_>)> = listed.chain([(OTHER, others)]).collect();
    all.into_iter().filter(|(_, verbs)| !verbs.is_empty()).collect()
}

/// The parser of the command line. Its help is by topic, if one of the `words` asks for help: others need not wait for it.
pub fn parser(mut words: impl Iterator<Item = String>) -> clap::Command {
    let command = Cli::command();
    if !words.any(|word| matches!(word.as_str(), "help" | "--help" | "-h")) {
        return command;
    }
    let heading = *command.get_styles().get_header();
    let topics = by_topic(&command).into_iter().map(|(topic, verbs)| {
        let verbs = verbs.into_iter().enumerate().map(|(place, verb)| verb.display_order(place));
        // The layout and the line breaks are those of clap.
        let list = clap::Command::new("").disable_help_subcommand(true).subcommands(verbs);
        let list = list.help_template("{subcommands}").render_help().ansi().to_string();
        format!("{heading}{topic}:{heading:#}\n{}\n\n", list.trim_end())
    });
    let topics: String = topics.collect();
    command.help_template(format!(
        "{{about-with-newline}}\n{heading}First steps:{heading:#}\n{FIRST_STEPS}\n\n\
         {{usage-heading}} {{usage}}\n\n{topics}{heading}Options:{heading:#}\n{{options}}\n\n\
         `raftdeck help COMMAND` explains a command."
    ))
}

/// Says in one line what is wrong with a command line.
pub fn refusal(error: &clap::Error) -> String {
    let word = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string).unwrap_or_default();
    match ADVICE.iter().find(|(words, _)| words.contains(&&*word)) {
        Some((_, advice)) => format!("there is no command {word}: {advice}"),
        None => usage_line(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_one_topic() {
        let command = Cli::command();
        let mut names: Vec<&str> = TOPICS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let mut commands: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
        names.sort_unstable();
        commands.sort_unstable();
        assert_eq!(names, commands);
    }
}
