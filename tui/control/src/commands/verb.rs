//! A type of command under its name, so that commands of all types fit into one list.

use std::sync::Arc;

use clap::{Arg, ArgAction, ArgMatches};
use futures_util::future::LocalBoxFuture;

use super::{
    cluster::Cluster,
    context::Context,
    execute::{Execute, Impact, Outcome, Roles, Runs, Shown},
    preview::{Bound, BoundPreview, LivePreview, Preview},
};
use crate::failure::Failure;

/// The ids of the options that every changing command has.
pub(super) const DRY_RUN: &str = "preview_only";
pub(super) const YES: &str = "yes";

type Parse = fn(&ArgMatches) -> Result<Value, clap::Error>;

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
    pub(super) value: Parse,
    /// The word `leader` stands for a node in its arguments.
    pub(super) takes_leader: bool,
}

impl Verb {
    /// Names a command that only reads. The first paragraph of `help` is its summary.
    ///
    /// A changing command compiles only together with its preview:
    ///
    /// ```
    /// # use raftdeck_control::commands::{Verb, faults::kill::Kill};
    /// static KILL: Verb = Verb::live::<Kill>("kill", "Kill a node");
    /// ```
    ///
    /// ```compile_fail,E0080
    /// # use raftdeck_control::commands::{Verb, faults::kill::Kill};
    /// static KILL: Verb = Verb::of::<Kill>("kill", "Kill a node");
    /// ```
    pub const fn of<C: Execute>(name: &'static str, help: &'static str) -> Verb {
        const { assert!(matches!(C::IMPACT, Impact::ReadOnly), "a changing command needs a preview") };
        Verb::new::<C>(name, help, |given| Ok(Arc::new(Reading(C::from_arg_matches(given)?))))
    }

    pub const fn live<C: LivePreview>(name: &'static str, help: &'static str) -> Verb {
        Verb::new::<C>(name, help, |given| Ok(Arc::new(WithLivePreview(C::from_arg_matches(given)?))))
    }

    pub const fn bound<C: BoundPreview>(name: &'static str, help: &'static str) -> Verb {
        Verb::new::<C>(name, help, |given| Ok(Arc::new(WithBoundPreview(C::from_arg_matches(given)?))))
    }

    const fn new<C: Execute>(name: &'static str, help: &'static str, value: Parse) -> Verb {
        Verb {
            name,
            roles: C::ROLES,
            impact: C::IMPACT,
            runs: C::RUNS,
            shown: C::SHOWN,
            help,
            alias: None,
            add_arguments: C::augment_args,
            value,
            takes_leader: false,
        }
    }

    /// Lets the word `leader` stand for a node.
    pub const fn on_nodes(self) -> Verb {
        Verb { takes_leader: true, ..self }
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

/// The typed value of any command.
pub(super) type Value = Arc<dyn AnyCommand>;

pub(super) trait AnyCommand: Send + Sync {
    fn command(&self) -> &dyn DynExecute;
    fn previewer(&self) -> Previewer<'_>;
}

pub(super) enum Previewer<'a> {
    None,
    Live(&'a dyn DynLivePreview),
    Bound(&'a dyn DynBoundPreview),
}

struct Reading<C>(C);
struct WithLivePreview<C>(C);
struct WithBoundPreview<C>(C);

impl<C: Execute> AnyCommand for Reading<C> {
    fn command(&self) -> &dyn DynExecute {
        &self.0
    }

    fn previewer(&self) -> Previewer<'_> {
        Previewer::None
    }
}

impl<C: LivePreview> AnyCommand for WithLivePreview<C> {
    fn command(&self) -> &dyn DynExecute {
        &self.0
    }

    fn previewer(&self) -> Previewer<'_> {
        Previewer::Live(&self.0)
    }
}

impl<C: BoundPreview> AnyCommand for WithBoundPreview<C> {
    fn command(&self) -> &dyn DynExecute {
        &self.0
    }

    fn previewer(&self) -> Previewer<'_> {
        Previewer::Bound(&self.0)
    }
}

/// This trait and the next two have the methods of a command in the form that a trait object needs.
pub(super) trait DynExecute {
    fn subject(&self) -> Option<&str>;
    fn asks(&self) -> bool;
    fn only_reads(&self) -> bool;
    fn check_in_console(&self, cluster: &Cluster) -> Result<(), Failure>;
    fn run<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Outcome, Failure>>;
}

pub(super) trait DynLivePreview {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure>;
}

pub(super) trait DynBoundPreview {
    fn is_guarded(&self) -> bool;
    fn bind<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Bound<Value>, Failure>>;
}

impl<C: Execute> DynExecute for C {
    fn subject(&self) -> Option<&str> {
        Execute::subject(self)
    }

    fn asks(&self) -> bool {
        Execute::asks(self)
    }

    fn only_reads(&self) -> bool {
        Execute::only_reads(self)
    }

    fn check_in_console(&self, cluster: &Cluster) -> Result<(), Failure> {
        Execute::check_in_console(self, cluster)
    }

    fn run<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Outcome, Failure>> {
        Box::pin(Execute::run(self, context))
    }
}

impl<C: LivePreview> DynLivePreview for C {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        LivePreview::preview(self, cluster)
    }
}

impl<C: BoundPreview> DynBoundPreview for C {
    fn is_guarded(&self) -> bool {
        BoundPreview::is_guarded(self)
    }

    fn bind<'a>(&'a self, context: &'a Context) -> LocalBoxFuture<'a, Result<Bound<Value>, Failure>> {
        Box::pin(async move {
            let Bound { preview, command } = BoundPreview::bind(self, context).await?;
            let command = command.map(|command| Arc::new(WithBoundPreview(command)) as Value);
            Ok(Bound { preview, command })
        })
    }
}
