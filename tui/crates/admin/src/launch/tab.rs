//! A handle that commands use to control a node's tab or pane. Each tab runs a [`keeper`]: a small
//! supervisor process that starts the node on request, and holds the tab open while the node is down.
//!
//! Invariants:
//! - A tab exists for as long as its keeper runs. Terminals reuse tab ids, so we only use an id while the keeper is
//!   alive, and only to show the tab.
//! - We close a tab by terminating its keeper, so we can't close the wrong tab by mistake.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use super::{
    binary,
    keeper::{self, Launch, Launched, Opened},
    process::Process,
    terminal::{Column, Placeholders, Shape, Terminal},
};

/// The file in a node's data directory that describes its tab.
const RECORD: &str = "tab";

/// How long a keeper may take to start its node.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(10);

/// A keeper that hasn't exited this long after SIGTERM is killed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Tab {
    pub terminal: Terminal,
    keeper: Process,
    pub(super) id: String,
    /// The node's data directory. We record it so that a copy of the directory doesn't claim the tab.
    home: PathBuf,
}

impl Tab {
    /// Returns the tab of the node with this data directory, if it is still open.
    pub(super) fn find(home: &Path) -> Option<Tab> {
        Tab::recorded(home).filter(|tab| tab.keeper.is_alive())
    }

    /// Returns whether the node last ran in a tab or a pane, even if the user has since closed it.
    pub(super) fn last_shape(home: &Path) -> Option<Shape> {
        Tab::recorded(home).map(|tab| tab.terminal.shape())
    }

    fn recorded(home: &Path) -> Option<Tab> {
        keeper::read::<Tab>(&home.join(RECORD)).filter(|tab| tab.home == home)
    }

    /// Opens a tab with a keeper, without starting the node yet.
    pub(super) fn open(terminal: &Terminal, home: &Path, column: Column<'_>) -> Result<Tab, String> {
        let name = keeper::node_name(home);
        let command = keeper_command(home)?;
        let report = home.join(keeper::OPENED);
        let _ = fs::remove_file(&report); // It may be left from an earlier tab.
        let values = Placeholders { name: &name, command: &command, id: "", column };
        let mut opened: Opened =
            terminal.open(values, || keeper::read(&report)).map_err(|why| format!("{name}: {why}"))?;
        let id = terminal.id_variable().and_then(|variable| opened.ids.remove(variable)).unwrap_or_default();
        let tab = Tab { terminal: terminal.clone(), keeper: opened.keeper, id, home: home.to_owned() };
        keeper::write(&home.join(RECORD), &tab).inspect_err(|_| tab.close())?;
        terminal.arrange(Placeholders { id: &tab.id, ..values });
        Ok(tab)
    }

    /// Returns the command lines that [`Tab::open`] would run. `is_first` means that there is no session with tabs yet.
    pub(super) fn plan(
        terminal: &Terminal,
        home: &Path,
        is_first: bool,
        remaining: usize,
    ) -> Result<Vec<Vec<String>>, String> {
        const NEW_ID: &str = "<ID>";
        let column = Column { above: if is_first { "" } else { NEW_ID }, remaining };
        let name = keeper::node_name(home);
        terminal.plan(Placeholders { name: &name, command: &keeper_command(home)?, id: NEW_ID, column }, is_first)
    }

    /// Starts a node in this tab, once the previous node process has exited.
    pub(super) fn launch(&self, launch: &Launch) -> Result<Process, String> {
        let request = self.home.join(keeper::LAUNCH);
        let reply = self.home.join(keeper::LAUNCHED);
        let _ = fs::remove_file(&reply); // It may be left from an earlier start.
        keeper::write(&request, launch)?;
        self.keeper.signal(keeper::LAUNCH_SIGNAL);
        let deadline = Instant::now() + LAUNCH_TIMEOUT;
        loop {
            // Check this before reading the reply, so that we don't miss a reply written just before the keeper exited.
            let should_give_up = !self.keeper.is_alive() || Instant::now() > deadline;
            if let Some(launched) = keeper::read::<Launched>(&reply) {
                return launched;
            }
            if should_give_up {
                let _ = fs::remove_file(&request); // The node must not start after this error.
                return Err(format!("{} did not start in its tab", keeper::node_name(&self.home)));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    pub(super) fn focus(&self) -> Result<(), String> {
        self.terminal.focus(Placeholders {
            name: &keeper::node_name(&self.home),
            id: &self.id,
            ..Placeholders::default()
        })
    }

    pub(super) fn close(&self) {
        self.keeper.terminate();
        if !self.keeper.ended_by(Instant::now() + CLOSE_TIMEOUT) {
            self.keeper.kill();
        }
        let _ = fs::remove_file(self.home.join(RECORD)); // A stale record is harmless.
    }
}

/// Returns the keeper's command line. Konsole's entry in `terminals` hardcodes the number of words.
fn keeper_command(home: &Path) -> Result<[String; 3], String> {
    Ok([binary::text(&binary::own()?)?, keeper::COMMAND.to_owned(), binary::text(home)?])
}
