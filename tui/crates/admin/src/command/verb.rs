//! A type of command under its name, so that commands of all types fit into one list.

use std::sync::Arc;

use clap::{Arg, ArgAction, ArgMatches};

use super::{
    change::Change,
    execute::{Execute, Impact, Roles, Runs, Shown},
    operation::{Chosen, ForRows},
    value::Value,
};
use crate::failure::Failure;

/// The ids of the options that every changing command has.
pub(crate) const DRY_RUN: &str = "preview_only";
pub(crate) const YES: &str = "yes";

type Parse = fn(&ArgMatches) -> Result<Value, clap::Error>;

/// Builds a value, and the arguments that are shown for it.
type Build = fn(&Chosen<'_>) -> Result<(Value, Vec<String>), Failure>;

#[derive(Debug)]
pub struct Verb {
    /// One word, or two.
    pub name: &'static str,
    pub roles: Roles,
    pub impact: Impact,
    pub runs: Runs,
    pub shown: Shown,
    help: &'static str,
    alias: Option<&'static str>,
    add_arguments: fn(clap::Command) -> clap::Command,
    pub(crate) value: Parse,
    pub(crate) for_rows: Option<Build>,
}

impl Verb {
    /// Names a command that only reads. The first paragraph of `help` is its summary.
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
            add_arguments: C::augment_args,
            value: |given| Ok(Value::Read(Arc::new(C::from_arg_matches(given)?))),
            for_rows: None,
        }
    }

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
            add_arguments: C::augment_args,
            value: |given| Ok(Value::Change(Arc::new(C::from_arg_matches(given)?))),
            for_rows: None,
        }
    }

    /// Names a change that the console also builds for chosen rows.
    pub const fn on_rows<C: ForRows>(name: &'static str, help: &'static str) -> Verb {
        let build: Build = |chosen| {
            let change = C::for_rows(chosen)?;
            let arguments = change.arguments();
            Ok((Value::Change(Arc::new(change)), arguments))
        };
        Verb { for_rows: Some(build), ..Verb::change::<C>(name, help) }
    }

    /// Gives the last word of its name an alternative.
    pub const fn alias(self, alias: &'static str) -> Verb {
        Verb { alias: Some(alias), ..self }
    }

    pub fn changes_cluster(&self) -> bool {
        self.impact != Impact::ReadOnly
    }

    /// Returns the parser of its arguments, under the last word of its name.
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

fn with_change_options(mut parser: clap::Command) -> clap::Command {
    let flag = |id, long, help| Arg::new(id).long(long).action(ArgAction::SetTrue).help(help).help_heading("Changes");
    // `up` has a dry run of its own, which prints the command of each node.
    if parser.get_arguments().all(|option| option.get_long() != Some("dry-run")) {
        parser = parser.arg(flag(DRY_RUN, "dry-run", "Show what would change, without changing it"));
    }
    parser.arg(flag(YES, "yes", "Do not ask before an omission deletes data, widens rights or lifts a limit"))
}
