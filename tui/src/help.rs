//! Builds the top-level help, which lists the commands by topic and fits the width of the terminal.

use clap::{
    CommandFactory as _,
    error::{ContextKind, ErrorKind},
};
use raftdeck_admin::failure::usage_line;

use crate::args::Cli;

/// The help topics and their commands. Each command belongs to one topic; unassigned commands are listed last.
pub const TOPICS: [(&str, &[&str]); 9] = [
    (
        "Cluster",
        &[
            "status",
            "problems",
            "incidents",
            "nodes",
            "logs",
            "watch",
            "doctor",
            "console",
            "up",
            "down",
            "restart",
            "reload",
            "config",
            "init",
        ],
    ),
    ("Faults", &["kill", "cut", "link", "disk", "freeze", "clock", "timeout", "faults", "heal", "chaos"]),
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
            "tasks",
            "quiet",
            "forget",
        ],
    ),
    ("Members", &["members", "add", "remove", "transfer", "groups", "entries", "drain", "move"]),
    ("Data", &["backup", "backups", "restore", "release", "recover", "snapshot"]),
    ("Security", &["cert", "certificates", "user", "users", "token", "tokens", "share", "audit"]),
    ("Coordination", &["lock", "elect", "keys", "services", "locks", "leases", "watches"]),
    ("This program", &["bindings", "completions", "man", "version"]),
    ("Teaching and measuring", &["demo", "learn", "record", "replay", "scenario", "sim", "placement", "load", "bench"]),
];

const FIRST_STEPS: &str = "  raftdeck demo                   try a throwaway cluster in the console
  raftdeck up                     start a local cluster that keeps its data
  raftdeck submit echo hi --wait  run a job on it";

/// The last line of the help. The .deb installs under `/usr`, and the tarball is laid out for `/usr/local`.
const MANUAL: &str = "Manual: /usr[/local]/share/doc/raftdeck/docs, or docs/ in the source.";

/// The commands that `-h` lists. Its output must fit an 80x24 terminal.
const COMMON: [(&str, &str); 11] = [
    ("status", "Show the nodes, the leader, the queues and the problems"),
    ("submit", "Submit a job"),
    ("jobs, job", "List jobs, or show one"),
    ("queues, workers", "List queues, or workers"),
    ("errors", "List failed jobs by their errors"),
    ("retry, cancel", "Run jobs again, or cancel them"),
    ("up, down", "Start or stop a local cluster"),
    ("kill, restart", "End a node, or start it again"),
    ("cut, heal", "Partition the network, or end all faults"),
    ("backup", "Back up the cluster to a file"),
    ("learn", "Take a lesson about Raft"),
];

/// Ambiguous words that users may try as commands, and the advice we give for each.
const ADVICE: [(&[&str], &str); 4] = [
    (&["stop", "crash"], "`raftdeck kill NODE` ends one node, and `raftdeck down` stops all local nodes"),
    (&["start"], "`raftdeck restart NODE` starts one local node, and `raftdeck up` all"),
    (&["delay", "latency"], "`raftdeck link` delays messages, and `raftdeck submit --delay` a job"),
    (&["health"], "`raftdeck status` shows the health of the cluster"),
];

/// Nouns that other programs put before a verb, as in `queue pause`, each with the command that lists such things.
const NOUNS: [(&str, &str); 6] = [
    ("queue", "queues"),
    ("job", "jobs"),
    ("member", "members"),
    ("node", "nodes"),
    ("worker", "workers"),
    ("cluster", "status"),
];

const OTHER: &str = "Other commands";

pub fn by_topic(command: &clap::Command) -> Vec<(&'static str, Vec<clap::Command>)> {
    let find = |name: &&str| command.find_subcommand(name).cloned();
    let listed = TOPICS.iter().map(|(topic, names)| (*topic, names.iter().filter_map(find).collect()));
    let is_listed = |name: &str| name == "help" || TOPICS.iter().any(|(_, names)| names.contains(&name));
    let others = command.get_subcommands().filter(|verb| !is_listed(verb.get_name())).cloned().collect();
    let all: Vec<(_, Vec<_>)> = listed.chain([(OTHER, others)]).collect();
    all.into_iter().filter(|(_, verbs)| !verbs.is_empty()).collect()
}

/// Returns the command-line parser. To save time, the help by topic is only built if one of `words` asks for help.
pub fn parser(mut words: impl Iterator<Item = String>) -> clap::Command {
    let command = Cli::command();
    let Some(request) = words.find(|word| matches!(word.as_str(), "help" | "--help" | "-h")) else { return command };
    let heading = *command.get_styles().get_header();
    let start = format!(
        "{{about-with-newline}}\n{heading}First steps:{heading:#}\n{FIRST_STEPS}\n\n{{usage-heading}} {{usage}}\n\n"
    );
    if request == "-h" {
        let common = COMMON.map(|(names, does)| format!("  {names:<17}{does}\n")).concat();
        return command.help_template(format!(
            "{start}{heading}Common commands:{heading:#}\n{common}\
             `raftdeck --help` lists all commands, and `raftdeck help COMMAND` explains one.\n{MANUAL}"
        ));
    }
    let topics = by_topic(&command).into_iter().map(|(topic, verbs)| {
        let verbs = verbs.into_iter().enumerate().map(|(position, verb)| verb.display_order(position));
        // Render the topic as a dummy command, so that clap does the layout and line wrapping.
        let list = clap::Command::new("").disable_help_subcommand(true).subcommands(verbs);
        let list = list.help_template("{subcommands}").render_help().ansi().to_string();
        format!("{heading}{topic}:{heading:#}\n{}\n\n", list.trim_end())
    });
    let topics: String = topics.collect();
    command.help_template(format!(
        "{start}{topics}{heading}Options:{heading:#}\n{{options}}\n\n\
         `raftdeck help COMMAND` explains a command.\n{MANUAL}"
    ))
}

/// Turns a parse error into a one-line message.
pub fn error_message(error: &clap::Error, words: &[String]) -> String {
    if let Some(tip) = tip_for_noun(error, words) {
        return tip;
    }
    let word = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string).unwrap_or_default();
    // For a missing subcommand, `word` is the command that lacks it.
    if error.kind() == ErrorKind::MissingSubcommand && word.ends_with(" keys") {
        return format!("{}; `raftdeck bindings` lists the key bindings of the console", usage_line(error));
    }
    match ADVICE.iter().find(|(words, _)| words.contains(&&*word)) {
        Some((_, advice)) => format!("there is no command {word}: {advice}"),
        None => usage_line(error),
    }
}

/// Names the real command if the error is about a noun that comes before a verb, or about that verb.
fn tip_for_noun(error: &clap::Error, words: &[String]) -> Option<String> {
    let kinds = [ContextKind::InvalidSubcommand, ContextKind::InvalidValue, ContextKind::InvalidArg];
    let refused = Vec::from_iter(kinds.into_iter().filter_map(|kind| error.get(kind)).map(ToString::to_string));
    // The error may also be about the word after the verb, as in `job cancel 1`.
    let is_refused = |place: usize| words[place..].iter().take(3).any(|word| refused.contains(word));
    words.windows(2).enumerate().filter(|(place, _)| is_refused(*place)).find_map(|(_, pair)| {
        let (_, list) = NOUNS.iter().find(|(noun, list)| pair[0] == *noun || pair[0] == *list)?;
        let verb = if pair[1] == "list" { list } else { crate::args::verbs().named(&pair[1])?.name };
        Some(format!("there is no command `{} {}`: use `raftdeck {verb}`", pair[0], pair[1]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(line: &str) -> Option<String> {
        let words = Vec::from_iter(line.split(' ').map(str::to_owned));
        let matches = Cli::command().try_get_matches_from(["raftdeck"].into_iter().chain(line.split(' ')));
        let command = matches.and_then(|matches| crate::args::verbs().command(&matches, line.contains(" -- ")));
        command.err().map(|error| error_message(&error, &words))
    }

    #[test]
    fn a_wrong_guess_gets_the_real_command() {
        for (guess, real) in [
            ("queue pause mail", "`raftdeck pause`"),
            ("--dir d job cancel 1", "`raftdeck cancel`"),
            ("member add n4", "`raftdeck add`"),
            ("jobs list", "`raftdeck jobs`"),
            ("delay n1 n2", "`raftdeck link`"),
            ("health", "`raftdeck status`"),
            ("backup list", "`raftdeck backups`"),
            ("pause all", "`pause -- all`"),
            ("limit show --running 1", "`raftdeck limits`"),
        ] {
            let refusal = refusal(guess).unwrap_or_default();
            assert!(refusal.contains(real), "{guess}: {refusal}");
        }
        for line in ["backup ./list", "pause -- all", "submit echo list", "keys get list"] {
            assert_eq!(refusal(line), None);
        }
    }

    #[test]
    fn the_short_help_fits_one_screen_and_names_real_commands() {
        let mut command = parser(["-h".to_owned()].into_iter()).term_width(80);
        let help = command.render_help().to_string();
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() <= 80), "{help}");
        for name in COMMON.iter().flat_map(|(names, _)| names.split(", ")) {
            assert!(command.find_subcommand(name).is_some(), "{name}");
        }
    }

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
