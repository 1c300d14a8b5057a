//! A wrapper that gives a command access to the global console options, alongside its own arguments.

use clap::{ArgMatches, Args, FromArgMatches};
use raftdeck_admin::failure::Failure;
use raftdeck_console::ConsoleArgs;

#[derive(Clone, Debug)]
pub struct WithConsole<A> {
    pub args: A,
    pub console_args: ConsoleArgs,
}

impl<A> WithConsole<A> {
    /// Returns the console options for a command that provides its own cluster. Fails if `--context` was given.
    pub fn for_own_cluster(&self) -> Result<&ConsoleArgs, Failure> {
        if self.console_args.context.is_some() {
            return Err(Failure::Usage("this command uses its own cluster; leave out --context".into()));
        }
        Ok(&self.console_args)
    }
}

impl<A: FromArgMatches> FromArgMatches for WithConsole<A> {
    fn from_arg_matches(given: &ArgMatches) -> Result<Self, clap::Error> {
        // Commands typed inside the console have no global options.
        let has_options = matches!(given.try_contains_id("read_only"), Ok(true));
        let options = if has_options { ConsoleArgs::from_arg_matches(given)? } else { ConsoleArgs::default() };
        let console_args = ConsoleArgs { verbs: crate::args::verbs(), ..options };
        Ok(WithConsole { args: A::from_arg_matches(given)?, console_args })
    }

    fn update_from_arg_matches(&mut self, given: &ArgMatches) -> Result<(), clap::Error> {
        self.args.update_from_arg_matches(given)
    }
}

/// Adds only the command's own arguments. The global options are declared once, on the top-level parser.
impl<A: Args> Args for WithConsole<A> {
    fn augment_args(parser: clap::Command) -> clap::Command {
        A::augment_args(parser)
    }

    fn augment_args_for_update(parser: clap::Command) -> clap::Command {
        A::augment_args_for_update(parser)
    }
}
