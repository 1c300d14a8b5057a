//! The parser of a list of verbs, which the command line and the console share.

use std::sync::{Arc, OnceLock};

use clap::ArgMatches;

use super::{Command, Runs, Verb, words::json_option};
use crate::{command, failure::usage_line};

/// The first word of several verbs, such as `user`, if it is no verb itself.
#[derive(Debug)]
pub struct Family {
    pub name: &'static str,
    pub help: &'static str,
}

#[derive(Clone, Debug)]
pub struct Verbs {
    verbs: Arc<[&'static Verb]>,
    families: &'static [Family],
    /// The parser without the options that name a cluster. Only lines from within the program need it.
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

    /// Returns a parser for each first word.
    pub fn subcommands(&self) -> Vec<clap::Command> {
        let mut parsers: Vec<clap::Command> = Vec::new();
        for verb in self.iter() {
            let Some((first, _)) = verb.name.split_once(' ') else {
                parsers.push(verb.parser());
                continue;
            };
            let parent = parsers.pop_if(|last| last.get_name() == first).unwrap_or_else(|| {
                let family = self.families.iter().find(|family| family.name == first);
                let family = family.expect("a verb of two words has a family, or follows the verb of its first word");
                clap::Command::new(first).about(family.help).subcommand_required(true)
            });
            parsers.push(parent.subcommand(verb.parser()));
        }
        parsers
    }

    /// Returns the command that a parser with [`Verbs::subcommands`] has found, if the line has one.
    pub fn command(&self, mut given: &ArgMatches) -> Result<Option<Command>, clap::Error> {
        let mut path = Vec::new();
        while let Some((word, inner)) = given.subcommand() {
            path.push(word);
            given = inner;
        }
        self.named(&path.join(" ")).map(|verb| Command::new(verb, given)).transpose()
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

    /// Returns the parsers of the first words.
    pub fn all(&self) -> impl Iterator<Item = &clap::Command> {
        self.parser().get_subcommands()
    }

    /// The parser of the verb with which the words begin, and the number of the words that name it.
    pub fn find<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Option<(&clap::Command, usize)> {
        let mut found = (self.parser(), 0);
        for word in words {
            let Some(next) = found.0.find_subcommand(word) else { break };
            found = (next, found.1 + 1);
        }
        Some(found).filter(|(_, words)| *words > 0)
    }

    /// Parses a line that does not come from a shell.
    ///
    /// # Errors
    /// Says in one line what is wrong, or why the console does not run it.
    pub fn parse(&self, words: &[&str]) -> Result<Command, String> {
        let name = words.first().copied().unwrap_or_default();
        let unknown = || format!("no such command: {name}");
        let parser = self.parser().find_subcommand(name).ok_or_else(unknown)?;
        let given = parser.clone().try_get_matches_from(words);
        let second = given.as_ref().ok().and_then(ArgMatches::subcommand);
        let verb = match second {
            Some((word, _)) => self.named(&format!("{} {word}", parser.get_name())),
            None => self.named(parser.get_name()),
        };
        // This comes first, so that nobody corrects the arguments of a command that is refused anyway.
        if let Some(Verb { name, runs: Runs::InShellOnly(why), .. }) = verb {
            return Err(format!("{name} does not run in the console: {why}"));
        }
        let given = given.as_ref().map_err(usage_line)?;
        let given = second.map_or(given, |(_, inner)| inner);
        let command = Command::new(verb.ok_or_else(unknown)?, given).map_err(|error| usage_line(&error))?;
        Ok(if command.verb.runs == Runs::InChild { command.as_typed(words) } else { command })
    }
}

impl Default for Verbs {
    /// Knows the commands of this crate.
    fn default() -> Verbs {
        Verbs::new(command::VERBS, &[])
    }
}

impl Command {
    /// Parses one of [`command::VERBS`]. An error is one line.
    pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<Command, String> {
        Verbs::default().parse(&Vec::from_iter(words))
    }
}

/// Splits a line as a shell does, but without comments.
///
/// # Errors
/// A quote is not closed.
pub fn split(line: &str) -> Result<Vec<String>, &'static str> {
    // A typed line has no control characters.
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
