//! Simulates the command line's fault commands and its `submit` command, for use in scenarios.

use raftdeck_raft::NodeId;
use raftdeck_scenario::{
    messages::Traffic,
    shell::ShellLine,
    statement::{ClockSetting, NodeAction, Request},
    words,
    world::Stop,
};
use raftdeck_shared::faults::TTL_MAX;

use super::{Simulated, unexpected};
use crate::{cluster::Cluster, violation::Violation};

/// How long a fault lasts without `--for`. The same default as on the command line.
const DEFAULT_FAULT_US: u64 = 60_000_000;

/// How long a command waits for a leader or for an answer.
const LEADER_WAIT_US: u64 = 30_000_000;

/// The supported flags, and the supported options with a value. `--queue` is accepted, but ignored.
const FLAGS: [&str; 8] = ["--no-pre-vote", "--hard", "--one-way", "--low", "--full", "--fail-fsync", "--yes", "--json"];
const OPTIONS: [&str; 9] =
    ["--for", "--stall", "--offset", "--delay", "--jitter", "--loss", "--duplicate", "--node", "--queue"];

/// A fault that ends when its time is up, or on `heal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimedFault {
    Cut { from: NodeId, to: NodeId },
    Link { from: NodeId, to: NodeId },
    Freeze(NodeId),
    Stall(NodeId),
    LowDisk(NodeId),
    Clock(NodeId),
}

impl TimedFault {
    fn concerns(self, node: NodeId) -> bool {
        match self {
            TimedFault::Cut { from, to } | TimedFault::Link { from, to } => node == from || node == to,
            TimedFault::Freeze(at) | TimedFault::Stall(at) | TimedFault::LowDisk(at) | TimedFault::Clock(at) => {
                node == at
            }
        }
    }
}

impl Simulated {
    /// Runs a command line. Faults that last are recorded in `timed`, so that they end on time.
    pub(super) fn shell(&mut self, line: &ShellLine) -> Result<(), Stop> {
        let arguments = arguments(line)?;
        if line.is_submit() {
            return self.submit(line);
        }
        // A `/` separates the sides of a network partition.
        let sides = arguments.split('/').map(|side| self.resolve_nodes(side)).collect::<Result<Vec<_>, _>>()?;
        let nodes = sides.concat();
        let has = |flag: &str| line.words().contains(&flag);
        let mut started = Vec::new();
        match (line.verb(), &nodes[..]) {
            ("kill", [_, ..]) => nodes.iter().try_for_each(|node| self.kill(*node))?,
            ("timeout", [_, ..]) if has("--no-pre-vote") => self.cluster.campaign(&nodes)?,
            ("timeout", [_, ..]) => {
                nodes.iter().try_for_each(|node| self.apply_node_action(NodeAction::Timeout, *node))?;
            }
            ("restart", &[node]) => {
                self.kill(node)?;
                self.cluster.start(node)?;
            }
            ("heal", []) => self.heal()?,
            ("heal", _) => {
                self.end_faults(|fault, _| nodes.iter().any(|node| fault.concerns(*node)))?;
                for (from, to) in links(&[nodes, self.cluster.ids()], false) {
                    self.cluster.heal_one_way(from, to);
                }
            }
            ("cut", [_, ..]) => {
                let others = self.cluster.ids().into_iter().filter(|id| !nodes.contains(id)).collect();
                let sides = if sides.len() == 1 { vec![nodes, others] } else { sides };
                for (from, to) in links(&sides, has("--one-way")) {
                    self.cluster.cut_one_way(from, to, Traffic::All);
                    started.push(TimedFault::Cut { from, to });
                }
            }
            ("link", &[one, other]) => {
                let mut conditions = self.cluster.conditions().clone();
                let min_us = conditions.delay_us.start() + duration_us(line, "--delay")?.unwrap_or(0);
                conditions.delay_us = min_us..=min_us + duration_us(line, "--jitter")?.unwrap_or(0);
                conditions.loss = fraction(line, "--loss")?;
                conditions.duplicate = fraction(line, "--duplicate")?;
                for (from, to) in links(&[vec![one], vec![other]], has("--one-way")) {
                    self.cluster.set_link(from, to, Some(conditions.clone()));
                    started.push(TimedFault::Link { from, to });
                }
            }
            ("freeze", &[node]) => {
                self.cluster.pause(node);
                started.push(TimedFault::Freeze(node));
            }
            ("disk", &[node]) if has("--full") || has("--fail-fsync") => {
                self.apply_node_action(NodeAction::Fail, node)?;
            }
            ("disk", &[node]) if has("--low") => {
                self.cluster.set_low_disk(node, true);
                started.push(TimedFault::LowDisk(node));
            }
            ("disk", &[node]) if let Some(write_us) = duration_us(line, "--stall")? => {
                // The longest stall outlasts its fault, whose end lets the writes go on.
                if u128::from(write_us) == TTL_MAX.as_micros() {
                    self.cluster.hold_disk(node);
                } else {
                    self.cluster.slow_disk(node, write_us);
                }
                started.push(TimedFault::Stall(node));
            }
            ("clock", &[node]) if let Some(offset_us) = duration_us(line, "--offset")? => {
                let ms = (offset_us / 1000).cast_signed();
                let is_behind = line.value("--offset").is_some_and(|offset| offset.starts_with('-'));
                self.set_clock(node, ClockSetting::Ahead(if is_behind { -ms } else { ms }));
                started.push(TimedFault::Clock(node));
            }
            (verb, _) => return unexpected(format!("these are not the arguments of `raftdeck {verb}`")),
        }
        let default_us = if self.is_lesson { u64::MAX } else { DEFAULT_FAULT_US };
        let until_us = self.cluster.now_us().saturating_add(duration_us(line, "--for")?.unwrap_or(default_us));
        self.timed.extend(started.into_iter().map(|fault| (fault, until_us)));
        Ok(())
    }

    /// Submits a job. Without `--node`, prefers a leader that can reach a majority, and waits for the answer.
    fn submit(&mut self, line: &ShellLine) -> Result<(), Stop> {
        if let Some(name) = line.value("--node") {
            let node = self.node(name)?;
            return self.ask(node, &Request::Submit(1));
        }
        let leader = self.wait_for(|cluster| cluster.leader().filter(|leader| cluster.reaches_majority(*leader)))?;
        let any = self.cluster.ids().into_iter().find(|id| self.cluster.is_up(*id));
        let node = leader.or(any).map_or_else(|| unexpected("no node runs"), Ok)?;
        let ticket = self.cluster.request(node, super::submit(bytes::Bytes::new()))?;
        self.wait_for(|cluster| cluster.has_answered(ticket).then_some(()))?;
        Ok(())
    }

    /// Advances time until `find` returns a value, for at most [`LEADER_WAIT_US`].
    fn wait_for<T>(&mut self, find: impl Fn(&Cluster) -> Option<T>) -> Result<Option<T>, Violation> {
        let until_us = self.cluster.now_us() + LEADER_WAIT_US;
        while find(&self.cluster).is_none() && !self.advance(until_us)? {}
        Ok(find(&self.cluster))
    }

    fn kill(&mut self, node: NodeId) -> Result<(), Violation> {
        if self.cluster.is_up(node) {
            self.cluster.crash(node);
            self.cluster.reset(node);
        }
        // A real node's faults end with its process. Link faults remain, because the peer still applies them.
        self.end_faults(|fault, _| {
            fault.concerns(node) && !matches!(fault, TimedFault::Cut { .. } | TimedFault::Link { .. })
        })
    }

    fn resolve_nodes(&mut self, names: &str) -> Result<Vec<NodeId>, Stop> {
        names.split([',', ' ']).filter(|name| !name.is_empty()).map(|name| self.node(name)).collect()
    }

    /// Resolves a node's name. For `leader`, waits until there is a leader.
    fn node(&mut self, name: &str) -> Result<NodeId, Stop> {
        if name == "leader" {
            return self.wait_for(Cluster::leader)?.map_or_else(|| unexpected("there is no leader"), Ok);
        }
        let node = words::node(name).map_err(Stop::Unexpected)?;
        if self.cluster.ids().contains(&node) { Ok(node) } else { unexpected(format!("there is no {node}")) }
    }

    pub(super) fn heal(&mut self) -> Result<(), Violation> {
        self.cluster.heal();
        self.end_faults(|_, _| true)
    }

    /// Ends the timed faults selected by `should_end`, which receives each fault and its end time.
    pub(super) fn end_faults(&mut self, should_end: impl Fn(TimedFault, u64) -> bool) -> Result<(), Violation> {
        let ended = Vec::from_iter(self.timed.extract_if(.., |fault, until_us| should_end(*fault, *until_us)));
        for (fault, _) in ended {
            match fault {
                TimedFault::Cut { from, to } => self.cluster.heal_one_way(from, to),
                TimedFault::Link { from, to } => self.cluster.set_link(from, to, None),
                TimedFault::Freeze(node) => self.cluster.resume(node)?,
                TimedFault::Stall(node) => self.cluster.release_disk(node),
                TimedFault::LowDisk(node) => self.cluster.set_low_disk(node, false),
                TimedFault::Clock(node) => self.set_clock(node, ClockSetting::Ahead(0)),
            }
        }
        Ok(())
    }
}

/// Returns the positional arguments, joined by spaces. Fails on an unsupported option.
fn arguments(line: &ShellLine) -> Result<String, Stop> {
    let mut arguments = Vec::new();
    let mut words = line.words().into_iter().skip(1);
    while let Some(word) = words.next() {
        let option = word.split('=').next().unwrap_or_default();
        if word == "--" {
            arguments.extend(words.by_ref());
        } else if OPTIONS.contains(&word) {
            words.next();
        } else if !word.starts_with("--") {
            arguments.push(word);
        } else if !FLAGS.contains(&word) && !OPTIONS.contains(&option) {
            return unexpected(format!("{option} needs real nodes: use `raftdeck scenario`"));
        }
    }
    Ok(arguments.join(" "))
}

/// Returns the links from each side to every later side, and also the reverse links unless `is_one_way`.
fn links(sides: &[Vec<NodeId>], is_one_way: bool) -> Vec<(NodeId, NodeId)> {
    let mut links = Vec::new();
    for (at, side) in sides.iter().enumerate() {
        for to in sides[at + 1..].concat() {
            links.extend(side.iter().map(|from| (*from, to)));
            if !is_one_way {
                links.extend(side.iter().map(|from| (to, *from)));
            }
        }
    }
    links
}

/// Parses an option's value as a duration, ignoring its sign.
fn duration_us(line: &ShellLine, option: &str) -> Result<Option<u64>, Stop> {
    let Some(text) = line.value(option) else { return Ok(None) };
    match raftdeck_types::duration::parse(text.trim_start_matches(['+', '-'])) {
        Some(time) if time <= TTL_MAX => Ok(Some(time.as_micros() as u64)),
        _ => unexpected(format!("{option}: expected a time up to 10m, got {text:?}")),
    }
}

fn fraction(line: &ShellLine, option: &str) -> Result<f64, Stop> {
    let text = line.value(option).unwrap_or("0%");
    match text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok()) {
        Some(percent @ 0.0..=100.0) => Ok(percent / 100.0),
        _ => unexpected(format!("{option}: expected a percentage such as 10%, got {text:?}")),
    }
}
