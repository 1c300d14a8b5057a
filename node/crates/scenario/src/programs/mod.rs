//! Programs are background clients in a scenario that coordinate with each other, for example through a lock.
//!
//! Invariant: a program only knows what its requests return. Expectations check what the programs believe, so they can
//! catch two programs that both think they hold a lock.

mod flood;
mod host;
mod lock;
mod process;
mod registry;

use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::{
    FutureExt as _,
    future::{AbortHandle, abortable},
};
use raftdeck_keys::LeaseId;
use raftdeck_types::NodeId;

use self::process::Process;

pub use self::host::{Changes, Host};

/// What a program does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipe {
    /// Waits for a lock that admits this many holders, and watches the same number of predecessors.
    Lock(usize),
    /// Waits for a lock, and watches its whole queue.
    Herd,
    /// Elects a leader by passing ids between neighbours, without using keys.
    Flood,
    /// Competes to be the master, which assigns tasks to workers.
    Master,
    /// Registers as a worker, and watches for its tasks.
    Worker,
}

impl Recipe {
    pub(crate) fn parse(word: &str) -> Result<Recipe, String> {
        let all = [Recipe::Lock(1), Recipe::Herd, Recipe::Flood, Recipe::Master, Recipe::Worker];
        let found = all.into_iter().find(|recipe| recipe.name() == word);
        found.ok_or_else(|| format!("expected a recipe ({}), got {word:?}", all.map(Recipe::name).join(", ")))
    }

    fn name(self) -> &'static str {
        match self {
            Recipe::Lock(_) => "lock",
            Recipe::Herd => "herd",
            Recipe::Flood => "flood",
            Recipe::Master => "master",
            Recipe::Worker => "worker",
        }
    }
}

/// A program, and the node on whose machine it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    pub name: String,
    pub node: NodeId,
    pub recipe: Recipe,
}

/// A per-program number that a scenario can check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// How often a watch has woken the program since any program was last stopped or killed.
    Wakeups,
    /// The fencing token of the program's lock.
    Token,
    /// The number of tasks assigned to a worker.
    Tasks,
}

impl Metric {
    pub(crate) fn parse(word: &str) -> Option<Metric> {
        match word {
            "wakeups" => Some(Metric::Wakeups),
            "token" => Some(Metric::Token),
            "tasks" => Some(Metric::Tasks),
            _ => None,
        }
    }
}

/// What a program believes about itself, which may be out of date.
#[derive(Clone, Debug, Default)]
struct Belief {
    /// True once the program has joined a lock's queue or the registry.
    is_ready: bool,
    /// True if the program holds its lock, or leads.
    holds: bool,
    lease: Option<LeaseId>,
    token: u64,
    wakeups: u64,
    tasks: u64,
    highest_id: Option<flood::Highest>,
}

#[derive(Debug)]
struct Running {
    program: Program,
    belief: Belief,
}

/// The state that the programs share with their scenario.
#[derive(Debug, Default)]
struct SharedState {
    /// In the order in which they were started.
    running: Vec<Running>,
    /// The number of lease ids used so far.
    leases: i64,
}

pub fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("no holder panics")
}

/// The programs of a scenario. Dropping this value stops them.
#[derive(Debug, Default)]
pub(crate) struct Programs {
    state: Arc<Mutex<SharedState>>,
    /// The handles that stop the programs, in the same order as `SharedState::running`.
    tasks: Vec<AbortHandle>,
}

impl Programs {
    pub(crate) fn spawn(&mut self, program: &Program, host: &impl Host) -> Result<(), String> {
        if self.all().iter().any(|other| other.name == program.name) {
            return Err(format!("{} runs already", program.name));
        }
        locked(&self.state).running.push(Running { program: program.clone(), belief: Belief::default() });
        let process = Process { host: host.clone(), program: program.clone(), state: Arc::clone(&self.state) };
        let (task, handle) = abortable(process.run());
        self.tasks.push(handle);
        host.spawn(task.map(drop));
        Ok(())
    }

    /// Ends a program. Returns its node, and the lease that it leaves behind.
    pub(crate) fn kill(&mut self, name: &str) -> Result<(NodeId, Option<LeaseId>), String> {
        let running = &mut locked(&self.state).running;
        let at = running.iter().position(|entry| entry.program.name == name).ok_or_else(|| unknown(name))?;
        self.tasks.remove(at).abort();
        running.iter_mut().for_each(|entry| entry.belief.wakeups = 0);
        let Running { program, belief } = running.remove(at);
        Ok((program.node, belief.lease))
    }

    pub(crate) fn all(&self) -> Vec<Program> {
        locked(&self.state).running.iter().map(|entry| entry.program.clone()).collect()
    }

    pub(crate) fn is_ready(&self, name: &str) -> bool {
        locked(&self.state).running.iter().any(|entry| entry.program.name == name && entry.belief.is_ready)
    }

    /// Returns the sorted names of a recipe's programs that believe they hold its lock, or lead.
    pub(crate) fn holders(&self, recipe: Recipe) -> Vec<String> {
        let state = locked(&self.state);
        let holders =
            state.running.iter().filter(|entry| entry.program.recipe.name() == recipe.name() && entry.belief.holds);
        let mut names: Vec<String> = holders.map(|entry| entry.program.name.clone()).collect();
        names.sort();
        names
    }

    /// Returns a program's figure or, if `name` is a recipe, the sum over its programs.
    pub(crate) fn figure(&self, figure: Metric, name: &str) -> Result<u64, String> {
        let state = locked(&self.state);
        let named =
            state.running.iter().filter(|entry| entry.program.name == name || entry.program.recipe.name() == name);
        let figures = named.map(|entry| match figure {
            Metric::Wakeups => entry.belief.wakeups,
            Metric::Token => entry.belief.token,
            Metric::Tasks => entry.belief.tasks,
        });
        figures.reduce(u64::saturating_add).ok_or_else(|| unknown(name))
    }
}

impl Drop for Programs {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

fn unknown(name: &str) -> String {
    format!("there is no program {name}")
}
