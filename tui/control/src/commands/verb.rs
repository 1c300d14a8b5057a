//! A type of command under its name, so that commands of all types fit into one list.

use std::sync::Arc;

use clap::ArgMatches;
use futures_util::future::LocalBoxFuture;

use super::{
    cluster::Cluster,
    context::Context,
    execute::{Bound, Confirmation, Execute, Impact, Outcome, Preview, Roles, Runs, Shown},
};
use crate::failure::Failure;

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
    pub(super) value: fn(&ArgMatches) -> Result<Value, clap::Error>,
}

impl Verb {
    /// Names a type of command. The first paragraph of `help` is its summary.
    pub const fn of<C: Execute>(name: &'static str, help: &'static str) -> Verb {
        Verb {
            name,
            roles: C::ROLES,
            impact: C::IMPACT,
            runs: C::RUNS,
            shown: C::SHOWN,
            help,
            alias: None,
            add_arguments: C::augment_args,
            value: |given| Ok(Arc::new(C::from_arg_matches(given)?)),
        }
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
        let parser = (self.add_arguments)(clap::Command::new(word)).visible_aliases(self.alias);
        match self.help.split_once("\n\n") {
            Some((summary, _)) => parser.about(summary).long_about(self.help),
            None => parser.about(self.help).long_about(None),
        }
    }
}

/// The typed value of any command.
pub(super) type Value = Arc<dyn DynExecute>;

/// The methods of [`Execute`], in the form that a trait object needs.
pub(super) trait DynExecute: Send + Sync {
    fn subject(&self) -> Option<&str>;
    fn confirmation(&self) -> Confirmation;
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure>;
    fn bind<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Bound<Value>, Failure>>;
    fn run<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Outcome, Failure>>;
}

impl<C: Execute> DynExecute for C {
    fn subject(&self) -> Option<&str> {
        Execute::subject(self)
    }

    fn confirmation(&self) -> Confirmation {
        Execute::confirmation(self)
    }

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        Execute::preview(self, cluster)
    }

    fn bind<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Bound<Value>, Failure>> {
        Box::pin(async move {
            let Bound { preview, command } = Execute::bind(self, context).await?;
            let command: Value = Arc::new(command);
            Ok(Bound { preview, command })
        })
    }

    fn run<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Outcome, Failure>> {
        Box::pin(Execute::run(self, context))
    }
}
