//! The options of `up` and `demo` that put nodes into the tabs or panes of a terminal.

use clap::Args;

use crate::{
    failure::Failure,
    launch::{Shape, Terminal},
    out::Out,
};

#[derive(Clone, Debug, Args)]
pub struct TabArgs {
    /// Run each node in a tab of this terminal
    #[arg(long, group = "place")]
    tabs: bool,
    /// Run each node in a pane of this terminal
    #[arg(long, group = "place")]
    panes: bool,
    /// Use this terminal, or run this command to open a tab, as in 'foot {command}' [env: RAFTDECK_TERMINAL]
    #[arg(long, value_name = "NAME")]
    terminal: Option<String>,
}

impl TabArgs {
    pub fn shape(&self) -> Option<Shape> {
        if self.panes { Some(Shape::Pane) } else { self.tabs.then_some(Shape::Tab) }
    }

    /// Returns the terminal that the user chose. `RAFTDECK_TERMINAL` only applies together with `--tabs` or `--panes`.
    pub fn chosen(&self) -> Option<String> {
        self.terminal.clone().or_else(|| self.shape().and(variable("RAFTDECK_TERMINAL")))
    }

    /// Finds the named terminal, or else the one that we are running in. Prints a note about any terminal that it had
    /// to skip.
    pub fn find(&self, named: Option<&str>, cluster_id: &str, out: &Out) -> Result<Option<Terminal>, Failure> {
        let mut notes = Vec::new();
        let terminal = Terminal::find(named, self.shape(), cluster_id, &variable, &mut notes)?;
        notes.iter().try_for_each(|note| out.note(note))?;
        Ok(terminal)
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
