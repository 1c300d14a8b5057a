//! `raftdeck watch`: streams the nodes' *observations* (events such as votes, commits and faults), one per line.
//!
//! It uses the same connection code as the console. Each node's lines appear in that node's order; use the timestamps
//! to compare lines from different nodes. We also print a line when a node is unreachable, and when a slow reader has
//! missed observations.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use clap::Args;
use raftdeck_admin::{
    command::{Context, Execute, Impact, Outcome, Roles, Shown, roles},
    connect::{InGroup, Member, Target},
    failure::Failure,
    out::Out,
};
use raftdeck_cluster::world::{
    fact::{NodeMsg, Slot},
    node::Disconnect,
};
use raftdeck_console::{
    self,
    io::streams::{self, EventSender},
    model::msg::{Body, Msg},
};
use raftdeck_shared::{
    describe::{describe, kind},
    ids::{GroupId, NodeId},
    plain::plain,
    wire::{Observation, Topic, observation::What},
};
use raftdeck_text::clock;
use serde::Serialize;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// How long to buffer a line in case earlier ones arrive from other nodes, so that causes print before their effects.
const REORDER_WINDOW: Duration = Duration::from_millis(150);

/// Merges the observation streams of all nodes. Dropping it closes the connections.
#[derive(Debug)]
pub struct Streams {
    members: Vec<Member>,
    names: BTreeMap<u64, String>,
    /// The topics to print. Empty means all topics.
    topics: &'static [Topic],
    unreachable: BTreeSet<Slot>,
    inbox: mpsc::Receiver<Msg>,
    /// Buffered lines with their arrival times, ordered by hybrid timestamp and then by order of arrival.
    buffered: BTreeMap<(u64, u32, u64), (Instant, Line)>,
    arrived: u64,
    _tasks: JoinSet<()>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Line {
    /// Unix milliseconds, by the node's clock.
    pub at_ms: u64,
    pub node: String,
    /// The observation's sequence number, or 0 if this program generated the line.
    pub seq: u64,
    pub term: u64,
    pub text: String,
    /// The structured observation, or `None` if this program generated the line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<What>,
}

impl Line {
    pub fn print(&self, out: &Out) -> Result<(), Failure> {
        out.print(self, || format!("{} {}", clock(self.at_ms), self.text))
    }
}

impl Streams {
    /// Subscribes to every node in the cluster. The returned sender lets the caller interleave its own lines.
    pub(crate) fn open(target: &Target, topics: &'static [Topic]) -> (Streams, EventSender) {
        let (sender, inbox) = streams::sender();
        sender.select(target.group);
        let mut tasks = JoinSet::new();
        for (at, member) in target.members.iter().enumerate() {
            if let Ok(channel) = target.credentials.channel(&member.api) {
                tasks.spawn(streams::watch(Slot(at), channel, target.has_tls(), sender.clone()));
            }
        }
        let names = target
            .members
            .iter()
            .filter_map(|member| Some((member.id?, member.name.clone()?)))
            .collect::<BTreeMap<_, _>>();
        let members = target.members.clone();
        let unreachable = BTreeSet::new();
        (
            Streams {
                members,
                names,
                topics,
                unreachable,
                inbox,
                buffered: BTreeMap::new(),
                arrived: 0,
                _tasks: tasks,
            },
            sender,
        )
    }

    /// Returns the next line in timestamp order.
    pub async fn next(&mut self) -> Line {
        loop {
            let next = self.buffered.first_entry();
            let due = next.as_ref().map(|next| next.get().0 + REORDER_WINDOW);
            if let Some(next) = next
                && due.is_some_and(|due| due <= Instant::now())
            {
                return next.remove().1;
            }
            tokio::select! {
                Some(msg) = self.inbox.recv() => self.handle_message(msg),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                else => std::future::pending().await,
            }
        }
    }

    pub fn rest(&mut self) -> impl Iterator<Item = Line> + use<> {
        mem::take(&mut self.buffered).into_values().map(|(_, line)| line)
    }

    /// Buffers the line for a message from a node's stream, if it needs one. An unreachable node is reported only once.
    fn handle_message(&mut self, msg: Msg) {
        let (node, text) = match msg.body {
            Body::Node(_, NodeMsg::Observed(observation)) => return self.observed(&observation),
            Body::Node(slot, message) => {
                let Member { name, api, .. } = &self.members[slot.0];
                let node = name.as_ref().unwrap_or(api).clone();
                let text = match message {
                    NodeMsg::Snapshot(status) => {
                        let known = status.known.iter().map(|known| (known.node, &known.name));
                        for (id, name) in known.chain([(status.node, &status.name)]) {
                            self.names.entry(id).or_insert_with(|| name.clone());
                        }
                        self.unreachable
                            .remove(&slot)
                            .then(|| format!("{node} is reachable again (pid {})", status.pid))
                    }
                    NodeMsg::Retrying {
                        why,
                        cause: Some(Disconnect::AccessRefused | Disconnect::CertificateExpired),
                        ..
                    } => self.unreachable.insert(slot).then(|| format!("{node} refuses access: {why}")),
                    NodeMsg::Retrying { .. } => {
                        self.unreachable.insert(slot).then(|| format!("{node} is not reachable at {api}"))
                    }
                    NodeMsg::Silent { .. } => Some(format!("{node} is silent: its process or the network hangs")),
                    NodeMsg::Dropped(count) => Some(format!("missed {count} observations of {node}: too slow")),
                    _ => None,
                };
                (node, text)
            }
            Body::Notice(Ok(text)) => (String::new(), Some(text)),
            _ => return,
        };
        if let Some(text) = text {
            self.insert(0, Line { at_ms: msg.at.unix_ms, node, seq: 0, term: 0, text, what: None });
        }
    }

    fn observed(&mut self, observation: &Observation) {
        let Some(what) = &observation.what else { return };
        let name = |id: NodeId| self.names.get(&id.0).cloned().unwrap_or_else(|| id.to_string());
        if (self.topics.is_empty() || self.topics.contains(&kind(what).1))
            && let Some(text) = describe(observation, &name)
        {
            let text = plain(&text);
            let node = name(NodeId(observation.node));
            let Observation { at_ms, seq, term, .. } = *observation;
            self.insert(observation.logical, Line { at_ms, node, seq, term, text, what: observation.what.clone() });
        }
    }

    fn insert(&mut self, logical: u32, line: Line) {
        self.arrived += 1;
        self.buffered.insert((line.at_ms, logical, self.arrived), (Instant::now(), line));
    }
}

#[derive(Clone, Debug, Args)]
pub struct Watch {
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Watch {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;
    const SHOWN: Shown = Shown::Followed;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = context.target()?.complete().await;
        let target = &self.group.select(target).await?;
        target.snapshot().await?;
        let (mut streams, _sender) = Streams::open(target, &[]);
        loop {
            streams.next().await.print(&context.out)?;
        }
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Watch { group: self.group.default_to(group)? })
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_cluster::world::fact::Time;
    use raftdeck_shared::ids::GroupId;

    use super::*;

    #[tokio::test]
    async fn the_streams_are_those_of_the_selected_group() {
        let target = Target { group: Some(GroupId(3)), ..Target::of_addresses(&[]).unwrap() };
        let (_streams, sender) = Streams::open(&target, &[]);
        assert_eq!(*sender.group.borrow(), target.group);
    }

    #[tokio::test]
    async fn a_node_that_refuses_access_is_not_called_unreachable() {
        let (mut streams, sender) = Streams::open(&Target::of_addresses(&[]).unwrap(), &[]);
        streams.members.push(Member { id: None, name: Some("n1".into()), api: "h:1".into(), peer: None });
        let why = "the user is disabled".into();
        let message = NodeMsg::Retrying { at_run_ms: 0, why, cause: Some(Disconnect::AccessRefused) };
        let msg = Msg { at: Time { run_ms: 0, unix_ms: 1 }, body: Body::Node(Slot(0), message) };
        sender.queue.send(msg).await.unwrap();
        assert_eq!(streams.next().await.text, "n1 refuses access: the user is disabled");
    }

    #[tokio::test]
    async fn lines_are_printed_in_the_order_of_their_times() {
        let (mut streams, sender) = Streams::open(&Target::of_addresses(&[]).unwrap(), &[]);
        for unix_ms in [20, 10, 30] {
            let msg = Msg { at: Time { run_ms: 0, unix_ms }, body: Body::Notice(Ok(String::new())) };
            sender.queue.send(msg).await.unwrap();
        }
        assert_eq!((streams.next().await.at_ms, streams.next().await.at_ms), (10, 20));
        assert_eq!(streams.rest().map(|line| line.at_ms).collect::<Vec<_>>(), [30]);
    }
}
