//! Completion and usage hints for a partially typed command line.

use clap::Arg;
use raftdeck_text::shell_line;

use super::verbs::{Verbs, split};

/// Hints for the last word of a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    /// The command's usage line and description.
    pub usage: Vec<String>,
    /// The candidate words, each with a description.
    pub words: Vec<(String, String)>,
}

impl Hints {
    /// Completes the last word to the candidates' common prefix. If that adds nothing, uses the first candidate.
    pub fn complete(&self, line: &str) -> Option<String> {
        let (before, typed) = last_word(line);
        let (first, _) = self.words.first()?;
        let is_common_prefix = |end: &usize| self.words.iter().all(|(word, _)| word.starts_with(&first[..*end]));
        let ends = first.char_indices().map(|(at, c)| at + c.len_utf8());
        Some(match ends.take_while(is_common_prefix).last() {
            Some(end) if self.words.len() > 1 && end > typed.len() => format!("{before}{}", &first[..end]),
            _ => format!("{before}{first} "),
        })
    }

    /// Builds hints from those `words` that start with the line's last word.
    pub fn offer(usage: Vec<String>, words: impl IntoIterator<Item = (String, String)>, line: &str) -> Hints {
        let words = words.into_iter().map(|(word, meaning)| (shell_line(&[word]), meaning));
        Hints { usage, words: words.filter(|(word, _)| word.starts_with(last_word(line).1)).collect() }
    }
}

/// Splits a line before its last word, or before the last item of a comma-separated list.
fn last_word(line: &str) -> (&str, &str) {
    line.split_at(line.rfind([' ', ',']).map_or(0, |at| at + 1))
}

/// Returns the hints for `line`. `names` lists the known names of a kind of object, such as `node` or `queue`.
pub fn hints(verbs: &Verbs, line: &str, names: &dyn Fn(&str) -> Vec<String>) -> Hints {
    let (before, typed) = line.split_at(line.rfind(' ').map_or(0, |at| at + 1));
    let words = split(before).unwrap_or_else(|_| before.split_whitespace().map(str::to_owned).collect());
    // The first words are the command's name. Its arguments follow them.
    let Some((parser, name_words)) = verbs.find(words.iter().map(String::as_str)) else { return Hints::default() };
    let text = |text: Option<&clap::builder::StyledStr>| text.map(ToString::to_string).unwrap_or_default();
    let usage = parser.clone().render_usage().to_string();
    let usage =
        vec![usage.replace("Usage: ", "").replace("raftdeck ", "").replace('\n', " or"), text(parser.get_about())];

    // Count the positional arguments so far, and check whether the last option still awaits its value.
    let mut pending_option = None;
    let mut positional_count = 0;
    for word in &words[name_words..] {
        let option =
            word.strip_prefix("--").and_then(|long| parser.get_arguments().find(|arg| arg.get_long() == Some(long)));
        if pending_option.is_none() && !word.starts_with('-') {
            positional_count += 1;
        }
        pending_option = option.filter(|option| option.get_action().takes_values());
    }
    // If the last positional argument takes several values, we keep offering it after its first value.
    let repeated =
        parser.get_positionals().last().filter(|last| last.get_num_args().is_some_and(|count| count.max_values() > 1));
    // Returns the candidate values for an argument. Its placeholder in the usage line tells us which kind of object it
    // names: `QUEUE` is a queue, a positional `FROM` is a node, and `NAME` is the kind in the command's first word.
    let values = |argument: &Arg| {
        let kind = argument.get_value_names().unwrap_or_default().concat().to_lowercase();
        let kind = match kind.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default() {
            "a" | "b" | "from" | "to" | "nodes" if argument.is_positional() => "node",
            "name" => &words[0],
            kind => kind,
        };
        let possible = argument.get_possible_values().into_iter().map(|value| value.get_name().to_owned());
        Vec::from_iter(possible.chain(names(kind)).map(|name| (name, text(argument.get_help()))))
    };
    let options = parser.get_arguments().filter(|option| !option.is_hide_set());
    let options = options.filter_map(|option| Some((format!("--{}", option.get_long()?), text(option.get_help()))));
    let candidates = match pending_option {
        Some(option) => values(option),
        None if parser.has_subcommands() && !typed.starts_with('-') => {
            parser.get_subcommands().map(|verb| (verb.get_name().to_owned(), text(verb.get_about()))).collect()
        }
        None => parser
            .get_positionals()
            .nth(positional_count)
            .or(repeated)
            .into_iter()
            .flat_map(values)
            .chain(options)
            .collect(),
    };
    Hints::offer(usage, candidates, line)
}
