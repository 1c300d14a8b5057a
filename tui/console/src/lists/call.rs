//! The command that an action makes of rows.

use raftdeck_control::{commands::Command, verbs::Verbs};

use super::row::Row;

/// A verb with its arguments. A value is never taken for an option, whatever a row contains.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) verb: &'static str,
    options: Vec<String>,
    values: Vec<String>,
}

impl Call {
    pub(crate) fn new(verb: &'static str) -> Call {
        Call { verb, options: Vec::new(), values: Vec::new() }
    }

    /// Returns one call with this argument of all rows that have it; none if no row has it.
    pub(super) fn on_all<'a>(verb: &'static str, rows: impl IntoIterator<Item = &'a Row>, argument: &str) -> Vec<Call> {
        let call = rows.into_iter().filter_map(|row| row.given(argument)).fold(Call::new(verb), Call::value);
        if call.values.is_empty() { Vec::new() } else { vec![call] }
    }

    pub(crate) fn option(mut self, word: impl Into<String>) -> Call {
        self.options.push(word.into());
        self
    }

    pub(super) fn value(mut self, text: &str) -> Call {
        self.values.push(text.to_owned());
        self
    }

    /// Checks the arguments as the command line does, and returns the typed command.
    pub(crate) fn command(&self, verbs: &Verbs) -> Result<Command, String> {
        let mut words: Vec<&str> = self.verb.split(' ').collect();
        words.extend(self.options.iter().map(String::as_str));
        words.push("--");
        words.extend(self.values.iter().map(String::as_str));
        verbs.parse(&words)
    }
}
