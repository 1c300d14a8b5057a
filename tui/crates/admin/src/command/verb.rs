//! A verb describes one type of command: its name, help, properties and parser. Verbs of all types fit in one list.

use std::sync::Arc;

use clap::{Arg, ArgAction, ArgMatches, error::ErrorKind};
use raftdeck_types::command_words::COMMAND_WORDS;

use super::{
    change::Change,
    execute::{Execute, Impact, Roles, Runs, Shown},
    operation::{ForRows, SelectedRows},
    value::Value,
};
use crate::failure::Failure;

/// The clap ids of the options that every mutating command has.
pub(crate) const DRY_RUN: &str = "preview_only";
pub(crate) const YES: &str = "yes";

type Parse = fn(&ArgMatches) -> Result<Value, clap::Error>;

/// Builds a command's value from selected rows, along with the equivalent command-line arguments.
type Build = fn(&SelectedRows<'_>) -> Result<(Value, Vec<String>), Failure>;

#[derive(Debug)]
pub struct Verb {
    /// The command's name, which is one or two words.
    pub name: &'static str,
    pub roles: Roles,
    pub impact: Impact,
    pub runs: Runs,
    pub shown: Shown,
    help: &'static str,
    alias: Option<&'static str>,
    /// Set if the first argument is a name that need not exist: the command that lists such things.
    listed_by: Option<&'static str>,
    add_arguments: fn(clap::Command) -> clap::Command,
    pub(crate) value: Parse,
    pub(crate) for_rows: Option<Build>,
}

impl Verb {
    /// Declares a read-only command. The first paragraph of `help` is its summary.
    pub const fn of<C: Execute>(name: &'static str, help: &'static str) -> Verb {
        const { assert!(matches!(C::IMPACT, Impact::ReadOnly), "a changing command implements Change") };
        Verb {
            name,
            roles: C::ROLES,
            impact: C::IMPACT,
            runs: C::RUNS,
            shown: C::SHOWN,
            help,
            alias: None,
            listed_by: None,
            add_arguments: C::augment_args,
            value: |matches| Ok(Value::Read(Arc::new(C::from_arg_matches(matches)?))),
            for_rows: None,
        }
    }

    /// Declares a command that changes something.
    pub const fn change<C: Change>(name: &'static str, help: &'static str) -> Verb {
        const { assert!(!matches!(C::IMPACT, Impact::ReadOnly), "read-only mode would allow this change") };
        Verb {
            name,
            roles: C::ROLES,
            impact: C::IMPACT,
            runs: C::RUNS,
            shown: C::SHOWN,
            help,
            alias: None,
            listed_by: None,
            add_arguments: C::augment_args,
            value: |matches| Ok(Value::Change(Arc::new(C::from_arg_matches(matches)?))),
            for_rows: None,
        }
    }

    /// Declares a change that the console can also build from selected rows.
    pub const fn on_rows<C: ForRows>(name: &'static str, help: &'static str) -> Verb {
        let build: Build = |selected_rows| {
            let change = C::for_rows(selected_rows)?;
            let arguments = change.arguments();
            Ok((Value::Change(Arc::new(change)), arguments))
        };
        Verb { for_rows: Some(build), ..Verb::change::<C>(name, help) }
    }

    /// Adds an alias for the last word of the name.
    pub const fn alias(self, alias: &'static str) -> Verb {
        Verb { alias: Some(alias), ..self }
    }

    /// Declares that the first argument is a free name. `listed_by` is the command to suggest for `VERB list`.
    pub const fn with_free_name(self, listed_by: &'static str) -> Verb {
        Verb { listed_by: Some(listed_by), ..self }
    }

    /// Refuses a subcommand's word in the place of a free name, unless `--` comes before it.
    pub(crate) fn check_name(&self, matches: &ArgMatches, has_separator: bool) -> Result<(), clap::Error> {
        let Some(listed_by) = self.listed_by.filter(|_| !has_separator) else { return Ok(()) };
        let parser = self.parser();
        let given = parser.get_positionals().next().and_then(|first| matches.get_raw(first.get_id().as_str())?.next());
        let Some(word) = COMMAND_WORDS.into_iter().find(|word| given.is_some_and(|given| given == *word)) else {
            return Ok(());
        };
        let name = self.name;
        let message = format!(
            "{name} has no subcommand {word}: see `raftdeck {listed_by}` or `raftdeck help {name}`; \
             if {word} is a name, write `{name} -- {word}`, with any options before the --"
        );
        Err(clap::Error::raw(ErrorKind::ValueValidation, message))
    }

    pub fn changes_cluster(&self) -> bool {
        self.impact != Impact::ReadOnly
    }

    /// Returns the parser for the verb's arguments, named after the last word of the verb.
    pub(crate) fn parser(&self) -> clap::Command {
        let word = self.name.rsplit(' ').next().unwrap_or(self.name);
        let mut parser = (self.add_arguments)(clap::Command::new(word)).visible_aliases(self.alias);
        if self.changes_cluster() {
            parser = with_change_options(parser);
        }
        match self.help.split_once("\n\n") {
            Some((summary, _)) => parser.about(summary).long_about(self.help),
            None => parser.about(self.help).long_about(None),
        }
    }
}

/// Adds `--dry-run` and `--yes` to a parser.
fn with_change_options(mut parser: clap::Command) -> clap::Command {
    let flag = |id, long, help| Arg::new(id).long(long).action(ArgAction::SetTrue).help(help).help_heading("Changes");
    // `up` defines its own `--dry-run`, which prints each node's command line.
    if parser.get_arguments().all(|option| option.get_long() != Some("dry-run")) {
        parser = parser.arg(flag(DRY_RUN, "dry-run", "Show what would change, without changing it"));
    }
    parser.arg(flag(YES, "yes", "Confirm the change without being asked"))
}
