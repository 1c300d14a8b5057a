//! Records which arguments the user typed, so that `--merge` can tell an explicit default value from an omitted option.

use std::collections::BTreeSet;

use clap::{ArgMatches, Args, FromArgMatches, Id, parser::ValueSource};

/// The clap ids (that is, the field names) of the arguments given on the command line.
#[derive(Clone, Debug)]
pub(crate) struct GivenArgs(BTreeSet<String>);

impl GivenArgs {
    pub(crate) fn has(&self, id: &str) -> bool {
        self.0.contains(id)
    }

    /// Returns `new` if the user gave the argument `id`, and `old` otherwise.
    pub(crate) fn pick<T>(&self, id: &str, new: T, old: T) -> T {
        if self.has(id) { new } else { old }
    }
}

impl FromArgMatches for GivenArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
        // The global options of a parent command are among the ids, but cannot always be looked up.
        let own = matches.ids().map(Id::as_str).filter(|id| matches.try_contains_id(id).is_ok());
        Ok(GivenArgs(own.filter(is_given).map(str::to_owned).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(GivenArgs::from_arg_matches(matches)?.0);
        Ok(())
    }
}

/// `GivenArgs` adds no arguments of its own. It implements `Args` only so that a command can flatten it in.
impl Args for GivenArgs {
    fn augment_args(parser: clap::Command) -> clap::Command {
        parser
    }

    fn augment_args_for_update(parser: clap::Command) -> clap::Command {
        parser
    }
}
