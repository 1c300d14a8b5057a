//! Renders commands as command-line words. These are only for display and copying; we always run the parsed value.

use clap::{Arg, ArgAction, ArgMatches, parser::ValueSource};

use super::verb::Verb;

/// Joins values and options, adding `--` if a value could otherwise be mistaken for an option or a subcommand.
pub fn arguments(values: &[impl AsRef<str>], options: &[&str]) -> Vec<String> {
    let values = Vec::from_iter(values.iter().map(|value| value.as_ref()));
    let words = if values.iter().any(|value| raftdeck_types::command_words::needs_separator(value)) {
        [options, &["--"], &values].concat()
    } else {
        [&values[..], options].concat()
    };
    words.into_iter().map(str::to_owned).collect()
}

/// Returns the position of `--`, or the number of words if there is none.
pub(crate) fn end_of_options(words: &[String]) -> usize {
    words.iter().position(|word| word == "--").unwrap_or(words.len())
}

pub(crate) fn add_option(words: &mut Vec<String>, option: &[&str]) {
    let end = end_of_options(words);
    words.splice(end..end, option.iter().map(|word| (*word).to_owned()));
}

/// Replaces the value of an option, or adds the option.
pub(crate) fn set_option(words: &mut Vec<String>, name: &str, value: &str) {
    match words[..end_of_options(words)].iter().position(|word| word == name) {
        Some(at) => value.clone_into(&mut words[at + 1]),
        None => add_option(words, &[name, value]),
    }
}

/// Returns `--json`, the only global option that commands in the console also accept.
pub(crate) fn json_option() -> Arg {
    Arg::new("json").long("json").global(true).action(ArgAction::SetTrue).help("Print JSON")
}

/// Returns a command's name and its non-default arguments, in the order in which its help lists them.
pub(crate) fn from_matches(verb: &Verb, matches: &ArgMatches) -> Vec<String> {
    let mut words: Vec<String> = verb.name.split(' ').map(str::to_owned).collect();
    // The positional values that must come after `--`.
    let mut after_dashes = Vec::new();
    // Keep default values with `--merge`, where passing a default differs from omitting the option.
    let is_merge = matches!(matches.try_get_one::<bool>("merge"), Ok(Some(true)));
    for argument in verb.parser().arg(json_option()).get_arguments() {
        let id = argument.get_id().as_str();
        let values: Vec<_> = matches.get_raw(id).into_iter().flatten().collect();
        let is_redundant = values == argument.get_default_values() && !is_merge;
        if matches.value_source(id) != Some(ValueSource::CommandLine) || is_redundant {
            continue;
        }
        let name = || argument.get_long().map(|name| format!("--{name}"));
        if !argument.get_action().takes_values() {
            words.extend(name());
            continue;
        }
        for value in values.iter().map(|value| value.to_string_lossy().into_owned()) {
            // A value that starts with a dash could be mistaken for an option. We join it to its option with `=`. If it
            // is positional, it goes after `--`, and so do all later positional values, to keep their order.
            let is_number = argument.is_allow_negative_numbers_set() && value.parse().is_ok_and(f64::is_finite);
            let looks_like_option =
                value.starts_with('-') && value != "-" && !is_number && !argument.is_allow_hyphen_values_set();
            match name() {
                Some(name) if looks_like_option => words.push(format!("{name}={value}")),
                None if looks_like_option || !after_dashes.is_empty() => after_dashes.push(value),
                name => words.extend(name.into_iter().chain([value])),
            }
        }
    }
    if !after_dashes.is_empty() {
        words.push("--".to_owned());
        words.extend(after_dashes);
    }
    words
}
