//! The arguments of a command together with the global options for the console.

use clap::{ArgMatches, Args, FromArgMatches};
use raftdeck_admin::failure::Failure;
use raftdeck_console::ConsoleArgs;

#[derive(Clone, Debug)]
pub struct WithConsole<A> {
    pub args: A,
    pub console_args: ConsoleArgs,
}

impl<A> WithConsole<A> {
    /// Returns the options for a console on a cluster that the command brings along.
    pub fn for_own_cluster(&self) -> Result<&ConsoleArgs, Failure> {
        if self.console_args.context.is_some() {
            return Err(Failure::Usage("this command shows a cluster of its own; leave out --context".into()));
        }
        Ok(&self.console_args)
    }
}

impl<A: FromArgMatches> FromArgMatches for WithConsole<A> {
    fn from_arg_matches(given: &ArgMatches) -> Result<Self, clap::Error> {
        // A line that is typed in the console has no global options.
        let has_options = matches!(given.try_contains_id("read_only"), Ok(true));
        let options = if has_options { ConsoleArgs::from_arg_matches(given)? } else { ConsoleArgs::default() };
        let console_args = ConsoleArgs { verbs: crate::args::verbs(), ..options };
        Ok(WithConsole { args: A::from_arg_matches(given)?, console_args })
    }

    fn update_from_arg_matches(&mut self, given: &ArgMatches) -> Result<(), clap::Error> {
        self.args.update_from_arg_matches(given)
    }
}

/// The global options are declared once, at the top of the parser.
impl<A: Args> Args for WithConsole<A> {
    fn augment_args(parser: clap::Command) -> clap::Command {
        A::augment_args(parser)
    }

    fn augment_args_for_update(parser: clap::Command) -> clap::Command {
        A::augment_args_for_update(parser)
    }
}
