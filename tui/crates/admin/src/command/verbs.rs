//! Builds a parser from a list of verbs. The command line and the console share it.

use std::sync::{Arc, OnceLock};

use clap::{ArgMatches, Args};

use super::{Command, Runs, Verb, words::json_option};
use crate::failure::usage_line;

/// The first word of several two-word verbs, such as `user`.
#[derive(Debug)]
pub struct Family {
    name: &'static str,
    help: &'static str,
    add_options: fn(clap::Command) -> clap::Command,
}

impl Family {
    pub const fn new(name: &'static str, help: &'static str) -> Family {
        Family { name, help, add_options: std::convert::identity }
    }

    /// Accepts global options of the verbs before their second word too, as in `keys --group 2 get a`.
    pub const fn with_options<A: Args>(self) -> Family {
        Family { add_options: A::augment_args, ..self }
    }

    fn parser(&self) -> clap::Command {
        (self.add_options)(clap::Command::new(self.name)).about(self.help).long_about(None).subcommand_required(true)
    }
}

#[derive(Clone, Debug)]
pub struct Verbs {
    verbs: Arc<[&'static Verb]>,
    families: &'static [Family],
    /// A lazily built parser without the cluster options. It is only used for lines that don't come from a shell.
    parser: Arc<OnceLock<clap::Command>>,
}

impl Verbs {
    pub fn new(verbs: impl IntoIterator<Item = &'static Verb>, families: &'static [Family]) -> Verbs {
        Verbs { verbs: verbs.into_iter().collect(), families, parser: Arc::default() }
    }

    pub fn iter(&self) -> impl Iterator<Item = &'static Verb> {
        self.verbs.iter().copied()
    }

    pub fn named(&self, name: &str) -> Option<&'static Verb> {
        self.iter().find(|verb| verb.name == name)
    }

    /// Returns a parser for each top-level command.
    pub fn subcommands(&self) -> Vec<clap::Command> {
        let mut parsers: Vec<clap::Command> = Vec::new();
        for verb in self.iter() {
            let Some((first, _)) = verb.name.split_once(' ') else {
                parsers.push(verb.parser());
                continue;
            };
            // Verbs with the same first word are adjacent in the list. Add this verb to the previous parser if that has
            // the right name, and otherwise start a new parent command.
            let parent = parsers.pop_if(|last| last.get_name() == first).unwrap_or_else(|| {
                let family = self.families.iter().find(|family| family.name == first);
                family.expect("a verb of two words has a family").parser()
            });
            parsers.push(parent.subcommand(verb.parser()));
        }
        parsers
    }

    /// Builds the command from the matches of a parser that uses [`Verbs::subcommands`], if a command was given.
    /// `has_separator` tells whether the line has the word `--`.
    pub fn command(&self, mut matches: &ArgMatches, has_separator: bool) -> Result<Option<Command>, clap::Error> {
        let mut path = Vec::new();
        while let Some((word, inner)) = matches.subcommand() {
            path.push(word);
            matches = inner;
        }
        let Some(verb) = self.named(&path.join(" ")) else { return Ok(None) };
        verb.check_name(matches, has_separator)?;
        Command::new(verb, matches).map(Some)
    }

    fn parser(&self) -> &clap::Command {
        self.parser.get_or_init(|| {
            let mut parser = clap::Command::new("raftdeck")
                .disable_help_subcommand(true)
                .arg(json_option())
                .subcommands(self.subcommands());
            parser.build();
            parser
        })
    }

    /// Returns the parsers of the top-level commands.
    pub fn all(&self) -> impl Iterator<Item = &clap::Command> {
        self.parser().get_subcommands()
    }

    /// Returns the parser for the verb at the start of `words`, and the number of words in the verb's name.
    pub fn find<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Option<(&clap::Command, usize)> {
        let mut parser = self.parser();
        let mut name_words = 0;
        for word in words {
            let Some(next) = parser.find_subcommand(word) else { break };
            parser = next;
            name_words += 1;
        }
        (name_words > 0).then_some((parser, name_words))
    }

    /// Parses a line that does not come from a shell.
    ///
    /// # Errors
    /// Returns a one-line message if the line is invalid, or if the command can't run in the console.
    pub fn parse(&self, words: &[&str]) -> Result<Command, String> {
        let name = words.first().copied().unwrap_or_default();
        let unknown = || format!("no such command: {name}");
        let parser = self.parser().find_subcommand(name).ok_or_else(unknown)?;
        let matches = parser.clone().try_get_matches_from(words);
        // For a verb of two words, the arguments belong to the second word's subcommand.
        let second = matches.as_ref().ok().and_then(ArgMatches::subcommand);
        let verb = match second {
            Some((word, _)) => self.named(&format!("{} {word}", parser.get_name())),
            None => self.named(parser.get_name()),
        };
        // Check this first, so that the user doesn't fix the arguments of a command that we will refuse anyway.
        if let Some(Verb { name, runs: Runs::InShellOnly(why), .. }) = verb {
            return Err(format!("{name} does not run in the console: {why}"));
        }
        let matches = matches.as_ref().map_err(usage_line)?;
        let matches = second.map_or(matches, |(_, inner)| inner);
        let verb = verb.ok_or_else(unknown)?;
        let command = verb.check_name(matches, words.contains(&"--")).and_then(|()| Command::new(verb, matches));
        let command = command.map_err(|error| usage_line(&error))?;
        Ok(if command.verb.runs == Runs::InChild { command.as_typed(words) } else { command })
    }
}

/// Splits a line into words like a shell, except that `#` doesn't start a comment.
///
/// # Errors
/// A quote is not closed.
pub fn split(line: &str) -> Result<Vec<String>, &'static str> {
    // Hide `#` from shlex behind a control character, which can't occur in a typed line.
    let words = shlex::split(&line.replace('#', "\u{1}")).ok_or("a quote is not closed")?;
    Ok(words.iter().map(|word| word.replace('\u{1}', "#")).collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use raftdeck_text::shell_line;

    use super::*;

    #[test]
    fn a_line_is_split_as_by_a_shell() {
        assert_eq!(
            split(r#"retry --error "on purpose" #1 'a b'"#).unwrap(),
            ["retry", "--error", "on purpose", "#1", "a b"]
        );
        assert_eq!(split("submit echo 'it"), Err("a quote is not closed"));
    }

    proptest! {
        #[test]
        fn a_printed_line_is_split_into_its_words(words in proptest::collection::vec("\\PC*", 0..5)) {
            prop_assert_eq!(split(&shell_line(&words)), Ok(words));
        }
    }
}
