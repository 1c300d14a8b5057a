//! The words that the command line does not take for a name, unless `--` comes before them.

/// Other commands have these as subcommands, so `backup list` is far more likely a question than a file's name.
pub const COMMAND_WORDS: [&str; 15] = [
    "add", "all", "check", "create", "delete", "get", "help", "list", "ls", "remove", "restore", "set", "show",
    "status", "verify",
];

/// Returns whether a command needs `--` before this name.
#[must_use]
pub fn needs_separator(name: &str) -> bool {
    name.starts_with('-') || COMMAND_WORDS.contains(&name)
}
