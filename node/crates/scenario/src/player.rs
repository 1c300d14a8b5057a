//! Runs a scenario on a cluster, simulated or real, and reports the events of each command.

use raftdeck_types::NodeId;

use crate::{
    action::ActionKind,
    expect,
    programs::{Host as _, Program, Programs},
    statement::{Expect, Line, NodeAction, Request, Statement, View},
    value::{Names, ValueContext},
    world::{Stop, World},
};

/// The total timeout of `lead`, and the timeout of each attempt.
const LEAD_US: u64 = 60_000_000;
const LEAD_TRY_US: u64 = 10_000_000;

/// How long `spawn` waits for a program to become ready.
const READY_US: u64 = 30_000_000;

/// Runs the lines of a scenario on a cluster.
#[derive(Debug)]
pub struct Player<W> {
    pub world: W,
    programs: Programs,
    /// The values that `let` has named.
    names: Names,
    /// The number of requests sent so far. Each request comes from a new client.
    clients: u64,
    /// When the last action started, and how long after that the last `until` was satisfied.
    last_action_us: u64,
    waited_us: u64,
}

/// A saved position of a [`Player`], from which lines can be run again.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    programs: Vec<Program>,
    names: Names,
    clients: u64,
}

impl<W: World> Player<W> {
    #[must_use]
    pub fn new(world: W) -> Player<W> {
        Player {
            world,
            programs: Programs::default(),
            names: Names::new(),
            clients: 0,
            last_action_us: 0,
            waited_us: 0,
        }
    }

    #[must_use]
    pub fn mark(&self) -> Checkpoint {
        Checkpoint { programs: self.programs.all(), names: self.names.clone(), clients: self.clients }
    }

    /// Restores the names and request numbers of a checkpoint, and restarts the programs that were running then.
    ///
    /// # Errors
    /// A program does not start.
    pub fn go_back(&mut self, mark: &Checkpoint) -> Result<(), Stop> {
        self.names.clone_from(&mark.names);
        self.clients = mark.clients;
        self.programs.all().iter().try_for_each(|program| self.stop_program(&program.name, true))?;
        self.spawn(&mark.programs).map(drop)
    }

    /// Returns the line with its current values filled in.
    ///
    /// # Errors
    /// A value is not available at the moment.
    pub fn fill(&mut self, line: &Line) -> Result<Line, Stop> {
        let (nodes, groups) =
            &if line.text.contains('{') { (self.world.nodes(), self.world.groups()) } else { Default::default() };
        let names = &self.names;
        let client = self.clients;
        let waited_us = self.waited_us;
        line.fill(|words| {
            ValueContext { nodes, groups, names, programs: &self.programs, client, waited_us }.value(words)
        })
        .map_err(Stop::Unexpected)
    }

    /// Runs a command. Returns what it prints, and the events that it caused.
    ///
    /// # Errors
    /// A condition does not hold, or the command cannot be executed.
    pub fn run(&mut self, command: &Statement) -> Result<Vec<String>, Stop> {
        let named = referenced_nodes(command);
        if !named.is_empty() {
            let nodes = self.world.nodes();
            if let Some(unknown) = named.iter().find(|node| !nodes.contains_key(node)) {
                return Err(Stop::Unexpected(format!("there is no {unknown}")));
            }
        }
        match command {
            Statement::Let(name, value) => {
                self.names.insert(name.clone(), value.clone());
                Ok(Vec::new())
            }
            Statement::Lesson(_) => Ok(Vec::new()),
            Statement::Expect(expect) => {
                expect::check(&mut self.world, &self.programs, expect).map(|()| Vec::new()).map_err(Stop::Unexpected)
            }
            Statement::Until(expect, timeout_us) => {
                let (lines, found) = self.until(expect, *timeout_us)?;
                let answered_us = match expect {
                    Expect::Client(client, _) => self.world.answered_us(*client),
                    _ => None,
                };
                self.waited_us = answered_us.unwrap_or(self.world.now_us()).saturating_sub(self.last_action_us);
                found.map(|()| lines).map_err(Stop::Unexpected)
            }
            Statement::Run(_) => {
                let lines = self.world.act(command)?;
                self.last_action_us = self.world.now_us();
                Ok(lines)
            }
            _ => {
                self.last_action_us = self.world.now_us();
                match command {
                    Statement::Lead(node) => return self.lead(*node),
                    Statement::Spawn(programs) => return self.spawn(programs),
                    Statement::End { names, revoke } => {
                        names.iter().try_for_each(|name| self.stop_program(name, *revoke))?;
                    }
                    Statement::Ask(_, Request::Submit(count)) => self.clients += count,
                    Statement::Ask(..) => self.clients += 1,
                    Statement::Shell(line) if line.is_submit() => self.clients += 1,
                    _ => {}
                }
                self.world.act(command)
            }
        }
    }

    /// Waits until an expectation holds. Returns the events and, after a timeout, what was found instead.
    fn until(&mut self, expect: &Expect, timeout_us: u64) -> Result<(Vec<String>, Result<(), String>), Stop> {
        let until_us = self.world.now_us() + timeout_us;
        let mut lines = Vec::new();
        loop {
            let found = expect::check(&mut self.world, &self.programs, expect);
            if found.is_ok() || self.world.now_us() >= until_us {
                return Ok((lines, found));
            }
            lines.extend(self.world.pass(until_us)?);
        }
    }

    /// Starts background programs one at a time, waiting for each to become ready. Returns the events.
    fn spawn(&mut self, programs: &[Program]) -> Result<Vec<String>, Stop> {
        let mut lines = Vec::new();
        for program in programs {
            self.programs.spawn(program, &self.world.host(program.node)?).map_err(Stop::Unexpected)?;
            let until_us = self.world.now_us() + READY_US;
            while !self.programs.is_ready(&program.name) {
                if self.world.now_us() >= until_us {
                    return Err(Stop::Unexpected(format!("{} cannot write its key", program.name)));
                }
                lines.extend(self.world.pass(until_us)?);
            }
        }
        Ok(lines)
    }

    /// Stops a background program. With `revoke`, also revokes its lease instead of leaving it to expire.
    fn stop_program(&mut self, name: &str, revoke: bool) -> Result<(), Stop> {
        let (node, lease) = self.programs.kill(name).map_err(Stop::Unexpected)?;
        if revoke && let Some(lease) = lease {
            let host = self.world.host(node)?;
            host.clone().spawn(async move {
                host.revoke(lease).await; // If that fails, the lease expires.
            });
        }
        Ok(())
    }

    /// Makes a node the leader, retrying until `LEAD_US` has passed. Returns the events.
    fn lead(&mut self, node: NodeId) -> Result<Vec<String>, Stop> {
        let until_us = self.world.now_us() + LEAD_US;
        let mut lines = Vec::new();
        loop {
            let leader = expect::leader(&self.world.nodes());
            if leader != Some(node) {
                self.world.lead(node, leader)?;
            }
            let (events, found) = self.until(&Expect::Leader(node), LEAD_TRY_US)?;
            lines.extend(events);
            match found {
                Ok(()) => return Ok(lines),
                Err(found) if self.world.now_us() >= until_us => return Err(Stop::Unexpected(found)),
                Err(_) => {}
            }
        }
    }
}

impl Statement {
    /// Returns what a command does to the cluster. `None` if it changes nothing or its effect depends on the outcome.
    #[must_use]
    pub fn action(&self) -> Option<ActionKind> {
        match self {
            Statement::Cluster { .. } | Statement::Show(_) | Statement::Expect(_) | Statement::Let(..) => None,
            Statement::Lesson(_) => Some(ActionKind::Comment),
            Statement::Run(_) | Statement::Until(..) | Statement::Ask(..) | Statement::Load(_) => {
                Some(ActionKind::Request)
            }
            Statement::Spawn(_) | Statement::End { .. } => Some(ActionKind::Request),
            Statement::Lead(_) | Statement::MoveLeader(..) => Some(ActionKind::Change),
            Statement::Cut { .. }
            | Statement::Clog(..)
            | Statement::Forge(..)
            | Statement::Network(_)
            | Statement::Disk(..)
            | Statement::Clock(..) => Some(ActionKind::Fault),
            Statement::Shell(line) => Some(line.action),
            Statement::Age(..) => Some(ActionKind::Kill),
            Statement::Heal | Statement::Unclog(..) => Some(ActionKind::Repair),
            Statement::Do(act, _) => Some(match act {
                NodeAction::Crash | NodeAction::Tear | NodeAction::Corrupt | NodeAction::Wipe | NodeAction::Lose => {
                    ActionKind::Kill
                }
                NodeAction::Reset
                | NodeAction::Pause
                | NodeAction::Hold
                | NodeAction::Fill
                | NodeAction::Fail
                | NodeAction::Flip => ActionKind::Fault,
                NodeAction::Resume | NodeAction::Release | NodeAction::Free => ActionKind::Repair,
                NodeAction::Start | NodeAction::Join => ActionKind::Start,
                NodeAction::Timeout => ActionKind::Request,
            }),
        }
    }
}

/// Returns the nodes named in a command that must already exist.
fn referenced_nodes(command: &Statement) -> Vec<NodeId> {
    match command {
        Statement::Ask(node, Request::Transfer(other)) => vec![*node, *other],
        Statement::Expect(expect) | Statement::Until(expect, _) => nodes_in_expectation(expect),
        Statement::Do(NodeAction::Join, _) => Vec::new(),
        Statement::Spawn(programs) => programs.iter().map(|program| program.node).collect(),
        Statement::Do(_, nodes) => nodes.clone(),
        Statement::Ask(node, _)
        | Statement::Clock(node, _)
        | Statement::Disk(node, _)
        | Statement::Age(node, _)
        | Statement::Show(View::Followers(node))
        | Statement::MoveLeader(_, node)
        | Statement::Lead(node) => vec![*node],
        Statement::Clog(from, to, _) | Statement::Unclog(from, to, _) | Statement::Forge(from, to, _) => {
            vec![*from, *to]
        }
        Statement::Cut { left, right, .. } => left.iter().chain(right).copied().collect(),
        Statement::Cluster { .. }
        | Statement::Run(_)
        | Statement::Load(_)
        | Statement::Let(..)
        | Statement::Lesson(_)
        | Statement::End { .. }
        | Statement::Heal
        | Statement::Shell(_)
        | Statement::Network(_)
        | Statement::Show(View::Status | View::Log | View::Members) => Vec::new(),
    }
}

fn nodes_in_expectation(expect: &Expect) -> Vec<NodeId> {
    match expect {
        Expect::Leader(node)
        | Expect::LeaderOtherThan(node)
        | Expect::LeaderOf(_, node)
        | Expect::Role(node, _)
        | Expect::Up(node, _)
        | Expect::Term(node, _)
        | Expect::Repaired(node, _)
        | Expect::LogIndex(_, node, _)
        | Expect::Members(node, _)
        | Expect::Learners(node, _)
        | Expect::Joint(node) => vec![*node],
        Expect::Equal(nodes) => nodes.clone(),
        Expect::ALeader
        | Expect::NoLeader
        | Expect::Leaders(_)
        | Expect::Groups(..)
        | Expect::Jobs(_)
        | Expect::Holders(..)
        | Expect::Metric(..)
        | Expect::Client(..)
        | Expect::SameAnswer(..) => Vec::new(),
    }
}
