//! Lists the causes of the episodes: processes that end and start, faults, commands and problems.

use std::collections::BTreeSet;

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    ids::NodeId,
    wire::{FaultEnd, OperatorRequest, fault_spec::Fault, observation::What, operator_request::Request},
};
use raftdeck_text::{cells::clean, format_span_ms, tone::Tone};

use super::{
    Period, Sources,
    changes::{Change, KILL_COMMAND, RESTART_COMMAND},
    downs::{Down, Ending},
    episodes::{Episode, Row},
    injected::Injected,
};
use crate::{
    diagnosis::{Kind, Object, Severity, incidents::Incident},
    faults,
};

/// Nodes that end or start within this time share an episode.
const TOGETHER_MS: u64 = 2_000;

/// A command and the record of its effect are at most this far apart.
const EFFECT_WITHIN_MS: u64 = 3_000;

/// The other nodes notice within this time that a node is gone, or back.
const NOTICED_WITHIN_MS: u64 = 10_000;

/// If more nodes than this are affected, we count them instead of naming them.
const NAMES_MAX: usize = 4;

/// What a cause does to the cluster's ability to have a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Disrupts,
    /// It asks for another leader.
    Elects,
    Repairs,
    None,
}

pub(super) struct Cause {
    /// Its outcome says how long the cause lasted, or what became of a command.
    pub(super) episode: Episode,
    pub(super) effect: Effect,
    pub(super) nodes: BTreeSet<NodeId>,
}

/// Returns all causes, oldest first.
pub(super) fn find(sources: &Sources<'_>) -> Vec<Cause> {
    let mut changes = Vec::from_iter(sources.world.changes());
    changes.reverse();
    let teller = Teller { sources, changes: &changes };
    let are_together = |a: &Down, b: &Down| {
        (a.ending, a.is_restart()) == (b.ending, b.is_restart())
            && b.period.since_ms - a.period.since_ms < TOGETHER_MS
            && b.period.since_ms < a.period.end_ms()
    };
    let mut all = Vec::from_iter(sources.downs.chunk_by(are_together).map(|downs| teller.down(downs)));
    all.extend(teller.starts());
    all.extend(sources.faults.iter().map(|fault| teller.fault(fault)));
    all.extend(teller.heals());
    let is_own_episode = |change: &&Change<'_>| !change.is_fault_or_repair() && !is_about_process(change.request);
    all.extend(changes.iter().filter(is_own_episode).map(|change| teller.command(change)));
    let problems = sources.incidents.iter().filter(|incident| sources.is_unexplained(incident));
    all.extend(problems.map(|incident| teller.problem(incident)));
    all.sort_by_key(|cause| cause.episode.at_ms);
    all
}

fn is_about_process(request: &OperatorRequest) -> bool {
    [KILL_COMMAND, RESTART_COMMAND].contains(&&*request.local_command)
}

fn injects_kill(request: &OperatorRequest) -> bool {
    matches!(&request.request, Some(Request::InjectFault(spec)) if matches!(spec.fault, Some(Fault::Kill(_))))
}

impl Sources<'_> {
    /// Returns false if an incident is an outage, or only repeats that a node was down or had a fault.
    pub(super) fn is_unexplained(&self, incident: &Incident) -> bool {
        let kind = incident.finding.kind;
        if incident.is_downtime() || matches!(kind, Kind::NoLeader | Kind::NoQuorum | Kind::FaultInjected) {
            return false;
        }
        if self.missing_node(incident).is_none() && kind != Kind::Silent {
            return true;
        }
        let own = Period::of_incident(incident);
        let covers =
            |cause: Period| cause.overlaps(own) && own.end_ms() <= cause.end_ms().saturating_add(NOTICED_WITHIN_MS);
        let is_down = |down: &Down| {
            covers(down.period)
                && (kind == Kind::CutOff || self.world.name(down.node) == incident.finding.object.name())
        };
        !self.downs.iter().any(is_down) && !self.faults.iter().any(|fault| covers(fault.period))
    }

    pub(super) fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        if nodes.len() > NAMES_MAX {
            return format!("{} nodes", nodes.len());
        }
        Vec::from_iter(nodes.iter().map(|node| self.world.name(*node))).join(" ")
    }
}

/// Puts the causes into words.
struct Teller<'a> {
    sources: &'a Sources<'a>,
    /// Oldest first.
    changes: &'a [Change<'a>],
}

impl Teller<'_> {
    /// Returns true if this console's user ran a command of one of these kinds just before a time.
    fn is_own(&self, at_ms: u64, kinds: &[ActionKind]) -> bool {
        let own = &self.sources.world.witnessed.own_commands;
        let first = own.partition_point(|(own_ms, _)| own_ms.saturating_add(EFFECT_WITHIN_MS) < at_ms);
        own.range(first..).take_while(|(own_ms, _)| *own_ms <= at_ms).any(|(_, kind)| kinds.contains(kind))
    }

    /// Returns who has made a matching request at about this time.
    fn who(&self, at_ms: u64, kind: ActionKind, matches: impl Fn(&Change<'_>) -> bool) -> Option<String> {
        if self.is_own(at_ms, &[kind]) {
            return Some("YOU".into());
        }
        let first = self.changes.partition_point(|change| change.at_ms.saturating_add(EFFECT_WITHIN_MS) < at_ms);
        let near =
            self.changes[first..].iter().take_while(|change| change.at_ms <= at_ms.saturating_add(EFFECT_WITHIN_MS));
        let nearest = near.filter(|change| matches(change)).min_by_key(|change| change.at_ms.abs_diff(at_ms));
        nearest.map(|change| change.who.clone())
    }

    fn restarter(&self, at_ms: u64, nodes: &BTreeSet<NodeId>) -> Option<String> {
        let restarts =
            |change: &Change<'_>| change.request.local_command == RESTART_COMMAND && nodes.contains(&change.node);
        self.who(at_ms, ActionKind::Start, restarts)
    }

    fn down(&self, downs: &[Down]) -> Cause {
        let world = self.sources.world;
        let Down { period: Period { since_ms, .. }, ending, .. } = downs[0];
        let nodes = BTreeSet::from_iter(downs.iter().map(|down| down.node));
        let names = self.sources.names(&nodes);
        let was = if nodes.len() == 1 { "was" } else { "were" };
        let kills = |change: &Change<'_>| {
            let is_kill = injects_kill(change.request) || change.request.local_command == KILL_COMMAND;
            is_kill && !change.is_refused() && nodes.contains(&change.node)
        };
        let killer = if ending == Ending::Stopped { None } else { self.who(since_ms, ActionKind::Kill, kills) };
        let (row, label, cause) = match (killer, ending) {
            (Some(who), _) => (Row::Commands, format!("kill {names}"), format!("{who} killed {names}")),
            (None, Ending::Killed) => (Row::Commands, format!("kill {names}"), format!("{names} {was} killed")),
            (None, Ending::Stopped) if downs[0].is_restart() => {
                let cause = match self.restarter(downs[0].period.end_ms(), &nodes) {
                    Some(who) => format!("{who} restarted {names}"),
                    None => format!("{names} {was} restarted"),
                };
                (Row::Commands, format!("restart {names}"), cause)
            }
            (None, Ending::Stopped) => (Row::Commands, format!("stop {names}"), format!("{names} {was} stopped")),
            (None, Ending::Crashed | Ending::CrashedUnseen) => (Row::None, String::new(), format!("{names} crashed")),
            (None, Ending::Unknown) => (Row::None, String::new(), format!("{names} went down")),
        };
        let until_ms = downs.iter().map(|down| down.period.end_ms()).max().filter(|until_ms| *until_ms != u64::MAX);
        let has_left = nodes.iter().all(|node| world.by_id(*node).is_some_and(|node| world.has_left(node)));
        let outcome = match until_ms {
            Some(until_ms) if ending == Ending::CrashedUnseen => {
                format!("down for up to {}", format_span_ms(until_ms - since_ms))
            }
            Some(until_ms) => format!("down for {}", format_span_ms(until_ms - since_ms)),
            None if has_left => "it has left the cluster".into(),
            None => "still down".into(),
        };
        let tone = if row == Row::None { Tone::Bad } else { Tone::Plain };
        let episode = Episode { until_ms, row, label, tone, ..Episode::new(since_ms, cause, outcome) };
        Cause { episode, effect: Effect::Disrupts, nodes }
    }

    fn starts(&self) -> Vec<Cause> {
        let sources = self.sources;
        let returns =
            BTreeSet::from_iter(sources.downs.iter().filter_map(|down| Some((down.period.until_ms?, down.node))));
        let is_return = |at_ms: u64, node: NodeId| {
            let recent = returns.range((at_ms.saturating_sub(TOGETHER_MS), NodeId(0))..=(at_ms, NodeId(u64::MAX)));
            recent.into_iter().any(|(_, other)| *other == node)
        };
        // A restart is one episode.
        let later = sources.downs.iter().filter(|down| !down.is_restart());
        let mut starts = Vec::from_iter(later.filter_map(|down| Some((down.period.until_ms?, down.node, true))));
        for o in &sources.observations {
            if matches!(o.what, Some(What::NodeStarted(_))) && !is_return(o.at_ms, NodeId(o.node)) {
                starts.push((o.at_ms, NodeId(o.node), false));
            }
        }
        starts.sort_unstable();
        let cause = |together: &[(u64, NodeId, bool)]| {
            let (at_ms, _, is_again) = together[0];
            let nodes = BTreeSet::from_iter(together.iter().map(|(_, node, _)| *node));
            let is_all = nodes.len() > 1 && nodes.len() >= sources.world.members();
            let names = if is_all { "The cluster".to_owned() } else { sources.names(&nodes) };
            let cause = match self.restarter(at_ms, &nodes) {
                Some(who) if is_again => format!("{who} restarted {}", sources.names(&nodes)),
                _ if is_again => format!("{names} started again"),
                _ => format!("{names} started"),
            };
            let row = if is_again { Row::Commands } else { Row::None };
            let episode = Episode { row, label: "restart".into(), ..Episode::new(at_ms, cause, String::new()) };
            Cause { episode, effect: Effect::Repairs, nodes }
        };
        starts.chunk_by(|a, b| a.2 == b.2 && b.0 - a.0 < TOGETHER_MS).map(cause).collect()
    }

    fn fault(&self, fault: &Injected) -> Cause {
        let Period { since_ms, until_ms } = fault.period;
        let minority = fault.minority();
        let nodes = if minority.is_empty() { affected(fault) } else { minority.clone() };
        let names = self.sources.names(&nodes);
        let injects = |change: &Change<'_>| matches!(change.request.request, Some(Request::InjectFault(_)));
        let kind = if fault.is_timeout() { ActionKind::Request } else { ActionKind::Fault };
        let who = self.who(since_ms, kind, injects).unwrap_or_else(|| "A fault".into());
        let (label, cause) = if !minority.is_empty() {
            (format!("cut {names}"), format!("{who} cut off {names}"))
        } else if fault.is_cut() {
            ("cut".to_owned(), format!("{who} cut links among {names}"))
        } else if faults::freezes(&fault.fault) {
            (format!("freeze {names}"), format!("{who} froze {names}"))
        } else if fault.is_timeout() {
            (format!("timeout {names}"), format!("{who} timed out {names}"))
        } else {
            ("fault".to_owned(), format!("{who} disturbed {names}: {}", faults::describe(&fault.fault)))
        };
        let outcome = match until_ms {
            _ if fault.is_timeout() => String::new(),
            Some(until_ms) => format!("lasted {}", format_span_ms(until_ms - since_ms)),
            None => "still lasts".into(),
        };
        let episode = Episode { until_ms, row: Row::Commands, label, ..Episode::new(since_ms, cause, outcome) };
        Cause { episode, effect: if fault.is_timeout() { Effect::Elects } else { Effect::Disrupts }, nodes }
    }

    /// Returns a cause for each time that faults were healed or expired.
    fn heals(&self) -> Vec<Cause> {
        let has_ended = |fault: &&Injected| matches!(fault.end, FaultEnd::Healed | FaultEnd::Expired);
        let faults = self.sources.faults.iter().filter(has_ended);
        let mut ends = Vec::from_iter(faults.filter_map(|fault| Some((fault.period.until_ms?, fault))));
        ends.sort_by_key(|(at_ms, _)| *at_ms);
        let cause = |together: &[(u64, &Injected)]| {
            let (at_ms, first) = together[0];
            let what = match together {
                [_] if first.is_cut() => "cut",
                [_] => "fault",
                _ => "faults",
            };
            let heals = |change: &Change<'_>| matches!(change.request.request, Some(Request::HealFaults(_)));
            let (label, cause) = match (first.end, self.who(at_ms, ActionKind::Repair, heals)) {
                (FaultEnd::Healed, Some(who)) => ("heal", format!("{who} healed the {what}")),
                (FaultEnd::Healed, None) => ("heal", format!("The {what} ended")),
                _ => ("end", format!("The {what} expired")),
            };
            let nodes = together.iter().flat_map(|(_, fault)| affected(fault)).collect();
            let episode =
                Episode { row: Row::Commands, label: label.into(), ..Episode::new(at_ms, cause, String::new()) };
            Cause { episode, effect: Effect::Repairs, nodes }
        };
        ends.chunk_by(|a, b| a.1.end == b.1.end && b.0 - a.0 < TOGETHER_MS).map(cause).collect()
    }

    fn command(&self, change: &Change<'_>) -> Cause {
        let request = change.request;
        let what = &change.what;
        let is_own = self.is_own(change.at_ms, &[ActionKind::Change, ActionKind::Request]);
        let cause = if is_own { format!("YOU asked to {what}") } else { format!("{}: {what}", change.who) };
        let label = what.split(' ').next().unwrap_or_default().to_owned();
        let elects =
            matches!(request.request, Some(Request::TransferTo(_) | Request::RemoveMember(_) | Request::Place(_)));
        let arguments = clean(&request.arguments.join(" "));
        let episode = Episode {
            row: Row::Commands,
            label,
            arguments,
            ..Episode::new(change.at_ms, cause, change.outcome.clone())
        };
        let effect = if elects && !change.is_refused() { Effect::Elects } else { Effect::None };
        Cause { episode, effect, nodes: BTreeSet::new() }
    }

    fn problem(&self, incident: &Incident) -> Cause {
        let world = self.sources.world;
        let finding = &incident.finding;
        let Period { since_ms, until_ms } = Period::of_incident(incident);
        let outcome = match until_ms {
            Some(until_ms) => format!("ended after {}", format_span_ms(until_ms.saturating_sub(since_ms))),
            None => "still lasts".into(),
        };
        let effects = finding.effects.iter().map(|effect| format!("{}: {}", effect.object, effect.headline()));
        let episode = Episode {
            until_ms,
            row: Row::Problems,
            label: format!("{} {}", finding.object.name(), finding.kind.name().replace('_', " ")),
            tone: if finding.severity() == Severity::Critical { Tone::Bad } else { Tone::Warn },
            effects: effects.collect(),
            remedy: finding.remedy(),
            ..Episode::new(since_ms, format!("{}: {}", finding.object.name(), finding.headline()), outcome)
        };
        let node = match &finding.object {
            Object::Node(name) => world.slot_by_name(name).and_then(|slot| world.node(slot)?.id),
            _ => None,
        };
        let effect = if node.is_some() { Effect::Disrupts } else { Effect::None };
        Cause { episode, effect, nodes: node.into_iter().collect() }
    }
}

/// Returns the nodes that have a part of a fault, and their peers.
fn affected(fault: &Injected) -> BTreeSet<NodeId> {
    fault.parts.iter().flat_map(|(node, peers)| peers.iter().chain([node])).copied().collect()
}
