//! All verbs of the command line, as the console offers them: who may run each, whether it asks first, and how it is completed.
//!
//! The console runs a [`Command`](crate::commands::Command) itself if that has a preview of its own. For any other verb it starts this
//! program again ([`program`]), so the verb does exactly what it does in a shell.

pub mod completion;
pub mod program;
pub mod table;

use std::sync::Arc;

use clap::{Arg, ArgAction, ArgMatches};

use self::table::Verb;
use crate::failure::usage_line;

/// The parser of the verbs, without the options that name a cluster.
#[derive(Clone, Debug)]
pub struct Verbs(Arc<clap::Command>);

impl Verbs {
    pub fn of(program: &clap::Command) -> Verbs {
        let json = Arg::new("json").long("json").global(true).action(ArgAction::SetTrue).help("Print JSON");
        let verbs = program.get_subcommands().cloned().map(|verb| verb.arg_required_else_help(false));
        let mut parser = clap::Command::new("raftdeck").disable_help_subcommand(true).arg(json).subcommands(verbs);
        parser.build();
        Verbs(Arc::new(parser))
    }

    pub fn all(&self) -> impl Iterator<Item = &clap::Command> {
        self.0.get_subcommands()
    }

    /// The parser of the verb with which the words begin, and the number of the words that name it.
    pub fn find<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Option<(&clap::Command, usize)> {
        let mut found = (&*self.0, 0);
        for word in words {
            let Some(next) = found.0.find_subcommand(word) else { break };
            found = (next, found.1 + 1);
        }
        Some(found).filter(|(_, words)| *words > 0)
    }

    /// Checks a command line, and returns its verb.
    ///
    /// # Errors
    /// Says in one line what is wrong, or why the console does not run it.
    pub fn check(&self, words: &[&str]) -> Result<&'static Verb, String> {
        let name = words.first().copied().unwrap_or_default();
        let parser = self.0.find_subcommand(name).ok_or_else(|| format!("no such command: {name}"))?;
        Verb::named(parser.get_name()).map_or(Ok(()), Verb::check_offered)?;
        let given = parser.clone().try_get_matches_from(words).map_err(|error| usage_line(&error))?;
        let (path, given) = match given.subcommand() {
            Some((second, given)) => (format!("{} {second}", parser.get_name()), given),
            None => (parser.get_name().to_owned(), &given),
        };
        check_arguments(&path, given)?;
        let verb = Verb::named(&path).ok_or_else(|| format!("{path} does not run in the console"))?;
        verb.check_offered().map(|()| verb)
    }
}

impl Default for Verbs {
    /// Knows no verb.
    fn default() -> Verbs {
        Verbs::of(&clap::Command::default())
    }
}

fn check_arguments(path: &str, given: &ArgMatches) -> Result<(), String> {
    let values = |id| given.try_get_raw(id).ok().flatten().into_iter().flatten();
    if values("command").next().is_some() {
        return Err(format!("{path} runs no program from the console: use a shell"));
    }
    if values("payload").any(|payload| payload == "-") {
        return Err("the payload - means stdin, which the console does not have: use --file".into());
    }
    Ok(())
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

    use super::*;
    use crate::text::shell_line;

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
