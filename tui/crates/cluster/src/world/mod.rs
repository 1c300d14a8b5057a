//! The `World` is the console's model of the cluster at one moment. It is built by applying *facts*: the nodes' reports
//! and the operator's actions. Nodes report periodic *statuses*, which hold their whole state, and *observations*,
//! which are single events such as a vote. Each submodule derives one thing from the facts, such as the overview, the
//! elections or the events.

pub mod calls;
pub mod checks;
pub mod chronicle;
pub mod clock;
pub mod events;
pub mod fact;
pub mod fault_periods;
pub mod figures;
pub mod groups;
pub mod joint;
pub mod journal;
pub mod leadership;
pub mod log;
pub mod messages;
pub mod node;
pub mod order;
pub mod overview;
pub mod partition_layout;
mod register;
mod reports;
pub mod submit_step;
pub mod work;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    faults::UNTIL_HEALED,
    ids::{GroupId, Index, NodeId, Term},
    wire::{Job, KeysSummary, ListReply, Observation, QueueStatus, Reason, Role, observation::What},
};
use raftdeck_text::{format_span_ms, tone::Tone};
use raftdeck_types::JobState;

use self::{
    calls::Calls,
    checks::Checks,
    chronicle::{Chronicle, witnessed::Witnessed},
    clock::Clock,
    events::{
        Events, Line, Stamp,
        event_text::Event,
        filter::Filter,
        timeline::{Timeline, TimelineEvent},
    },
    fact::{Fact, NodeMsg, Slot, Time},
    fault_periods::FaultPeriods,
    figures::Figures,
    groups::GroupLeaders,
    journal::Journal,
    leadership::{Change, Leadership},
    log::{captions::RecentLogChanges, entries::Entries, followed::Followed, repair::Repairs},
    messages::{
        trace::Trace,
        traffic::Traffic,
        votes::{self, Election},
    },
    node::{Conn, Node},
    partition_layout::PartitionLayout,
    work::{depth::Depth, queues::KnownQueues, story::Following, throughput::Throughput},
};
use crate::{faults, snapshot::status::Status};

pub const NODES_MAX: usize = 256;

/// Routine follower statuses are evaluated in batches at this interval, because each evaluation looks at every link.
const TRACK_EVERY_MS: u64 = 200;

#[derive(Clone, Debug, Default)]
pub struct World {
    pub now: Time,
    pub clock: Clock,
    /// Empty until the first status arrives.
    pub cluster_id: String,
    pub nodes: Vec<Node>,
    /// Whether nodes can be started on this machine.
    is_local: bool,
    /// The selected Raft group. `None` until the operator selects one.
    pub selected: Option<GroupId>,
    pub events: Events,
    pub checks: Checks,
    pub leadership: Leadership,
    pub group_leaders: GroupLeaders,
    pub throughput: Throughput,
    pub depth: Depth,
    pub known_queues: KnownQueues,
    pub timeline: Timeline,
    fault_periods: FaultPeriods,
    pub partition_layout: PartitionLayout,
    pub traffic: Traffic,
    pub entries: Entries,
    pub followed: Followed,
    pub calls: Calls,
    repairs: Repairs,
    recent_log_changes: RecentLogChanges,
    pub journal: Arc<Journal>,
    witnessed: Arc<Witnessed>,
    /// Computed on demand, and invalidated whenever its sources change.
    chronicle: OnceLock<Arc<Chronicle>>,
    pub figures: Figures,
    pub jobs: Option<Arc<ListReply>>,
    pub job: Option<Arc<Job>>,
    pub following: Following,
    /// The current line of the scenario.
    pub script: String,
    /// The Unix time of the fact being applied, which is used for the console's own events.
    pub fact_at_ms: u64,
    /// When the leaders and the jobs were last tracked.
    tracked_run_ms: u64,
    /// Computed on demand, and invalidated whenever a node changes.
    snapshot: OnceLock<reports::Derived>,
}

impl World {
    pub fn new(cluster_id: String) -> World {
        World { cluster_id, ..World::default() }
    }

    pub fn slots(&self) -> impl Iterator<Item = (Slot, &Node)> {
        self.nodes.iter().enumerate().map(|(at, node)| (Slot(at), node))
    }

    pub fn node(&self, slot: Slot) -> Option<&Node> {
        self.nodes.get(slot.0)
    }

    pub fn by_id(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|n| n.id == Some(id))
    }

    /// The name of a node, or its id if the name is unknown.
    pub fn name(&self, id: NodeId) -> String {
        self.by_id(id).map_or_else(|| id.to_string(), |n| n.name.clone())
    }

    /// Shortens a node's name to at most `cells` cells, keeping it distinct from the other nodes' names.
    pub fn short_name(&self, name: &str, cells: usize) -> String {
        let all = Vec::from_iter(self.nodes.iter().map(|node| &node.name));
        raftdeck_text::abbreviation::abbreviate(name, &all, cells, raftdeck_text::cells::ELLIPSIS)
    }

    pub fn slot_by_name(&self, word: &str) -> Option<Slot> {
        let matches = |n: &Node| n.name == word || n.id.is_some_and(|id| id.0.to_string() == word);
        self.slots().find(|(_, n)| matches(n)).map(|(slot, _)| slot)
    }

    /// Returns the queues as reported by the leader, or else by the node that has applied the most entries.
    pub fn queues(&self) -> &[QueueStatus] {
        self.most_applied().map_or(&[], |status| &status.queues)
    }

    /// Returns the key summary with the highest revision. Ties go to the leader of the newest term.
    pub fn key_summary(&self) -> Option<&KeysSummary> {
        let read =
            self.nodes.iter().filter_map(|node| Some((node.live_status()?, node.keys.as_ref()?.as_deref().ok()?)));
        read.max_by_key(|(status, keys)| (keys.revision, status.term, status.role() == Role::Leader))
            .map(|(_, keys)| keys)
    }

    pub fn elections(&self) -> Vec<Election> {
        votes::elections(self.events.rare().map(|o| &**o))
    }

    pub fn trace(&self) -> Trace<'_> {
        Trace { events: &self.events, leaders: &self.checks.leaders }
    }

    /// The lines of the events pane that match a filter, oldest first.
    pub fn filtered_events(&self, every: bool, filter: Option<&Filter>) -> Vec<Line> {
        self.events.filtered_events(every, filter, &|id| self.name(id))
    }

    /// The events that a person would mention, oldest first.
    pub fn notable_events(&self) -> Vec<Line> {
        self.events.notable(&|id| self.name(id))
    }

    pub fn live_statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().filter_map(Node::live_status)
    }

    pub fn live(&self) -> usize {
        self.nodes.iter().filter(|n| n.live()).count()
    }

    /// Returns the reason if the nodes refuse our credentials and none is live. We then know nothing of the cluster.
    pub fn refusal(&self) -> Option<&str> {
        if self.live() > 0 {
            return None;
        }
        self.nodes.iter().find_map(|node| match &node.conn {
            node::Conn::Retrying {
                why,
                cause: Some(node::Disconnect::AccessRefused | node::Disconnect::CertificateExpired),
                ..
            } => Some(why.as_str()),
            _ => None,
        })
    }

    pub fn removed(&self, node: &Node) -> bool {
        self.snapshot().is_removed(node.id)
    }

    /// Returns true if a node has left the cluster: it does not answer and is no longer a member.
    pub fn has_left(&self, node: &Node) -> bool {
        !node.live() && self.removed(node)
    }

    pub fn members(&self) -> usize {
        self.nodes.iter().filter(|n| !self.has_left(n)).count()
    }

    /// Returns the number of cut links and the number of other active faults. A link cut at both ends counts once.
    pub fn faults(&self) -> (usize, usize) {
        let all = || self.live_statuses().flat_map(|s| s.faults.iter().map(|fault| (s.id(), faults::cut(fault))));
        let links: BTreeSet<_> = all().filter_map(|(a, b)| b.map(|b| (a.min(b), a.max(b)))).collect();
        (links.len(), all().filter(|(_, cut)| cut.is_none()).count())
    }

    /// Returns the time left of each active fault that ends by itself.
    pub fn faults_left_ms(&self) -> impl Iterator<Item = u64> {
        let statuses = self.nodes.iter().filter(|node| node.live()).filter_map(|node| node.status.as_ref());
        statuses.flat_map(|(status, at)| {
            let age_ms = self.age_ms(at.unix_ms);
            let timed = status.faults.iter().filter(|fault| fault.left_ms != UNTIL_HEALED);
            timed.map(move |fault| fault.left_ms.saturating_sub(age_ms))
        })
    }

    /// See [`crate::snapshot::Snapshot::is_throwaway`].
    pub fn is_throwaway(&self) -> bool {
        self.snapshot().is_throwaway()
    }

    /// Whether the nodes delay their messages for a demonstration.
    pub fn is_slow_motion(&self) -> bool {
        self.nodes.iter().filter_map(Node::last_status).any(|status| status.message_delay_ms > 0)
    }

    pub fn last_index(&self) -> Index {
        Index(self.nodes.iter().filter_map(Node::last_status).map(|s| s.last).max().unwrap_or_default())
    }

    /// Returns the lowest log index that we know of on any node.
    pub fn first_index(&self) -> Index {
        self.nodes.iter().filter_map(|n| n.log.first()).min().unwrap_or(Index(1))
    }

    /// Returns true if a displayed value changes quickly with time alone, such as the time without a leader.
    pub fn changes_quickly(&self) -> bool {
        self.leadership.lost.is_some()
    }

    /// Returns true if a displayed value changes every second with time alone, such as a countdown.
    pub fn changes_slowly(&self) -> bool {
        self.faults() != (0, 0)
            || self.live_statuses().any(|status| !status.problems.is_empty())
            || self.live() < self.members()
            || self.depth.has_changed(self.now.run_ms)
            || self.throughput.has_changed(self.now.run_ms)
    }

    /// Advances the time. Facts can arrive slightly out of order, but time never runs back.
    pub fn advance(&mut self, now: Time) {
        if now.run_ms >= self.now.run_ms {
            self.now = now;
        }
        // Silence turns into a problem just by time passing, so invalidate the snapshot even without a new fact.
        if self.nodes.iter().any(|node| matches!(node.conn, Conn::Silent { .. })) {
            self.snapshot.take();
        }
    }

    /// Updates the world with a fact that arrived at `at`.
    pub fn apply(&mut self, at: Time, fact: &Fact) {
        self.advance(at);
        self.fact_at_ms = at.unix_ms;
        match fact {
            Fact::Member { id, name, api } => {
                if self.nodes.len() < NODES_MAX {
                    self.nodes.push(Node::new(*id, name.clone(), api.clone()));
                    self.snapshot.take();
                }
            }
            Fact::Moved { slot, api } => {
                if let Some(node) = self.nodes.get_mut(slot.0) {
                    node.api.clone_from(api);
                    self.snapshot.take();
                }
            }
            Fact::Node(slot, message) => {
                if let Some(node) = self.node(*slot) {
                    let commit = node.last_status().map(|status| status.commit);
                    self.node_message(*slot, message);
                    self.nodes[slot.0].note_commit(commit, self.now);
                }
            }
            Fact::Group(group) => self.select(*group),
            Fact::Journal(page) => self.add_journal(page),
            Fact::Jobs(page) => self.jobs = Some(Arc::clone(page)),
            Fact::Job(job) => self.learn_job(job),
            Fact::Follow(job) => self.following.job = *job,
            Fact::Keys(slot, read) => {
                if let Some(node) = self.nodes.get_mut(slot.0) {
                    node.keys.clone_from(read);
                }
            }
            Fact::Did { text, action } => {
                self.witness_own_command(*action);
                self.timeline.mark_action(self.now.unix_ms, *action);
                self.following.mark(self.now.unix_ms, *action, &text.replacen("YOU ", "you ", 1));
                self.note(Tone::You, text.clone());
            }
            Fact::Script { text, action } => self.script(text, *action),
            Fact::Submit(id, step) => {
                self.submit_step(*id, step);
                self.track_submit(*id, step);
            }
            Fact::Call(id, step) => self.call_step(*id, step),
            Fact::Own(tone, text) => self.note(*tone, text.clone()),
            Fact::Refused(text) => self.note(Tone::Bad, text.clone()),
            Fact::Broken(evidence) => {
                self.checks.record_violation(evidence.clone());
                self.timeline.mark(self.now.unix_ms, TimelineEvent::Broken);
                self.note(Tone::Bad, format!("BROKEN: {evidence}"));
            }
        }
    }

    pub(super) fn note(&mut self, tone: Tone, text: String) {
        self.events.note(self.fact_at_ms, tone, text);
    }

    fn script(&mut self, text: &str, action: ActionKind) {
        self.timeline.mark_action(self.now.unix_ms, action);
        self.following.mark(self.now.unix_ms, action, text);
        if action == ActionKind::Comment {
            self.note(Tone::Title, text.to_owned());
            return;
        }
        text.clone_into(&mut self.script);
        let tone = if action == ActionKind::Check { Tone::Good } else { Tone::You };
        self.note(tone, format!("> {text}"));
    }

    /// Handles a message from a node's stream. Match arms that return early skip updating the derived state.
    fn node_message(&mut self, slot: Slot, message: &NodeMsg) {
        let now = self.now;
        let group = self.group();
        let is_other_group = |id: u64| id != 0 && id != group.0;
        let node = &mut self.nodes[slot.0];
        match message {
            // Ignore messages about another group, which were in flight when the selection changed.
            NodeMsg::Observed(o) | NodeMsg::Earlier(o) if is_other_group(o.group) => return,
            NodeMsg::Status(status) if is_other_group(status.group) => return,
            NodeMsg::Snapshot(status) if is_other_group(status.group) => {
                self.first_status(slot, &Arc::new(status.in_group(group)));
            }
            NodeMsg::Sent(message) if is_other_group(message.group) || !node.connected() => return,
            NodeMsg::Sent(message) => {
                self.track_repair(message);
                return self.traffic.add(*message);
            }
            NodeMsg::Earlier(o) => return self.add_earlier_observation(o),
            NodeMsg::Connecting => node.conn = Conn::Connecting,
            NodeMsg::Retrying { at_run_ms, why, cause } => {
                let was_live = node.connected();
                node.conn = Conn::Retrying { at_run_ms: *at_run_ms, why: why.clone(), cause: *cause };
                node.failed = true;
                if was_live {
                    self.snapshot.take();
                    self.disconnected(slot, why);
                }
            }
            NodeMsg::Silent { since_run_ms } if node.live() => {
                node.conn = Conn::Silent { since_run_ms: *since_run_ms };
            }
            NodeMsg::Heard if node.connected() => node.conn = Conn::Live,
            NodeMsg::Silent { .. } | NodeMsg::Heard => {}
            NodeMsg::Snapshot(status) => self.first_status(slot, status),
            NodeMsg::Status(status) if node.connected() => {
                let is_routine = node.live_status().is_some_and(|before| {
                    status.is_routine_after(before)
                        && node
                            .deferred_status
                            .iter()
                            .all(|(deferred_status, _)| deferred_status.is_routine_after(before))
                });
                node.conn = Conn::Live;
                let new = (Arc::clone(status), now);
                // Hold back a status until its observations have arrived. We hold only one, since the observations may
                // have been lost. With several groups we do not wait at all, because most observations are never sent
                // to us.
                let ready = if status.groups.is_empty() && node.seen_seq > 0 && status.observation_seq > node.seen_seq {
                    node.deferred_status.replace(new)
                } else {
                    node.deferred_status = None;
                    Some(new)
                };
                self.accept_status(slot, ready);
                // While nothing changes, update the derived state at most once per `TRACK_EVERY_MS`.
                let is_settled = self.leadership.lost.is_none() && self.group_leaders.is_complete();
                if is_routine && is_settled && now.run_ms.saturating_sub(self.tracked_run_ms) < TRACK_EVERY_MS {
                    self.snapshot.take();
                    return;
                }
            }
            NodeMsg::Status(_) => {}
            NodeMsg::Dropped(count) => {
                node.dropped = node.dropped.saturating_add(*count);
                let text = format!("-- missed {count} events of {} --", node.name);
                let ready = node.deferred_status.take();
                self.accept_status(slot, ready);
                self.note(Tone::Warn, text);
            }
            NodeMsg::Observed(o) => {
                // The snapshot shares the status. Drop it first, or updating the status would have to copy it.
                self.snapshot.take();
                self.observed(slot, o);
                self.snapshot.take();
                match o.what {
                    Some(What::RoleChanged(_) | What::TermChanged(_)) => {}
                    Some(What::FaultStarted(_) | What::FaultEnded(_)) => return self.track_partition_layout(),
                    // The frequent observations do not change the leader.
                    _ => return,
                }
            }
        }
        self.snapshot.take();
        self.track_group_leaders();
        self.track_leadership();
        self.track_partition_layout();
        self.track_fault_periods();
        self.witness_health();
        self.track_work();
        self.track_queues();
        self.tracked_run_ms = now.run_ms;
    }

    fn track_work(&mut self) {
        let Some(all) = self.all_jobs() else { return };
        self.depth.add(self.now.run_ms, all.count(JobState::Available));
        // Skip leaderless groups. Their counts may come from an empty replica, and its catching up is not real work.
        let led = self.health().groups().iter().filter(|group| group.leader.is_some());
        for group in Vec::from_iter(led.map(|group| group.id)) {
            match self.jobs_of(group) {
                Some(jobs) => self.throughput.add_counts(self.now.run_ms, group, &jobs),
                None if group == self.group() => self.throughput.add_counts(self.now.run_ms, group, &all),
                None => {}
            }
        }
    }

    fn disconnected(&mut self, slot: Slot, why: &str) {
        let node = &self.nodes[slot.0];
        let name = node.name.clone();
        if self.has_left(node) {
            self.note(Tone::Plain, format!("console: {name} has left the cluster"));
            return;
        }
        self.timeline.mark(self.now.unix_ms, TimelineEvent::Down);
        self.note(Tone::Bad, format!("console: lost {name}: {why}"));
    }

    /// Stores a node's status, preserving any changes made by newer observations.
    fn accept_status(&mut self, slot: Slot, ready: Option<(Arc<Status>, Time)>) {
        let Some((mut status, received_at)) = ready else { return };
        self.checks.status(&status);
        self.clock.learn(status.clock.unwrap_or_default());
        self.record_entries(&status);
        self.witness_status(&status);
        let node = &mut self.nodes[slot.0];
        // If the status has no sequence number, compare timestamps instead.
        let is_newer = |known: &&Status| match status.observation_seq {
            0 => node.seen_at_ms >= status.at_ms,
            seq => known.observation_seq > seq,
        };
        if let Some(newer) = node.last_status().filter(is_newer) {
            status = Arc::new(status.with_observed(newer));
        }
        let committed = node.last_status().map_or(0, |status| status.commit);
        node.status = Some((status, received_at));
        node.follow_log(Index(committed));
    }

    /// Handles the first status on a new stream.
    fn first_status(&mut self, slot: Slot, status: &Arc<Status>) {
        if self.cluster_id.is_empty() {
            self.cluster_id.clone_from(&status.cluster_id);
        }
        let node = &mut self.nodes[slot.0];
        if self.cluster_id != status.cluster_id {
            node.conn = Conn::Foreign(status.cluster_id.clone());
            return;
        }
        self.checks.status(status);
        self.clock.learn(status.clock.unwrap_or_default());
        let before = node.status.replace((Arc::clone(status), self.now));
        node.follow_log(Index(before.as_ref().map_or(0, |(before, _)| before.commit)));
        let rebooted = before.as_ref().is_some_and(|(before, _)| before.boot_id != status.boot_id);
        let was_live = node.connected();
        node.id = Some(status.id());
        node.name.clone_from(&status.name);
        let own = status.known.iter().find(|known| known.node == status.node);
        node.version = status.version.clone();
        node.peer = own.map(|own| own.peer.clone()).unwrap_or_default();
        node.conn = Conn::Live;
        node.failed = false;
        node.deferred_status = None;
        // A new process numbers its observations from 1 again.
        let restart_noticed = std::mem::take(&mut node.has_restarted);
        if rebooted && !restart_noticed {
            node.seen_seq = 0;
        } else if before.is_none() {
            // We did not request older observations, so do not wait for them.
            node.seen_seq = node.seen_seq.max(status.observation_seq);
        }
        if before.is_some() && !was_live {
            let text = if rebooted { "is back, as a new process" } else { "is back" };
            let text = format!("console: {} {text}", node.name);
            self.note(Tone::Good, text);
        }
        self.record_entries(status);
        self.witness_status(status);
    }

    /// Records what the log entries in a status do, and follows any new jobs among them.
    fn record_entries(&mut self, status: &Status) {
        for summary in &status.entries {
            if let Some(job) = self.entries.add(summary) {
                self.followed.add_job_entry(job);
            }
        }
    }

    /// Handles an observation that was made before its group was selected.
    fn add_earlier_observation(&mut self, o: &Arc<Observation>) {
        if o.new_role() == Some(Role::Leader) {
            self.checks.leader(Term(o.term), NodeId(o.node), &self.name(NodeId(o.node)));
        }
        self.timeline.observed(o);
        self.witness(o);
        self.events.insert(Stamp::of(o), Event::of(o, false));
    }

    fn observed(&mut self, slot: Slot, o: &Arc<Observation>) {
        let node = &mut self.nodes[slot.0];
        // A resumed stream may repeat observations, which we skip. But a newer observation numbered 1 means that the
        // node has restarted.
        if o.seq <= node.seen_seq {
            if o.seq != 1 || o.at_ms <= node.seen_at_ms {
                return;
            }
            node.has_restarted = true;
        }
        node.seen_seq = o.seq;
        node.seen_at_ms = o.at_ms;
        // An old leader may not have reported stepping down yet, so also compare the term.
        let by_leader = node.last_status().is_some_and(|s| s.role() == Role::Leader && s.term == o.term);
        let id = NodeId(o.node);
        let term = Term(o.term);
        match &o.what {
            Some(What::RoleChanged(changed)) => match changed.role() {
                Role::Leader => {
                    self.checks.leader(term, id, &self.name(id));
                    self.leadership.elected(term, id, o.at_ms);
                }
                Role::Candidate | Role::PreCandidate => {
                    if changed.cause.is_some_and(|cause| cause.reason() == Reason::Transfer) {
                        self.leadership.transfer_began(term, o.at_ms);
                    }
                    self.record_campaign(o);
                }
                Role::Follower | Role::Unspecified => {}
            },
            Some(What::PeerDisconnected(link)) => self.leadership.link_lost(id, NodeId(link.peer), o.at_ms),
            Some(What::Job(changed)) if by_leader => {
                let term = self.nodes[slot.0].log.term_at(Index(changed.index));
                if let Some(job) = term.and_then(|term| self.entries.applied(term, changed)) {
                    self.followed.add_job_entry(job);
                }
            }
            Some(What::AttemptStopped(stopped)) => self.following.stopped(o.at_ms, *stopped),
            Some(What::NodeStarted(_)) => self.traffic.forget(id, o.at_ms),
            Some(What::Discarded(old)) => {
                self.follow_discarded(slot, Index(old.from));
                self.nodes[slot.0].note_discard(Index(old.from), self.now);
            }
            _ => {}
        }
        if self.traffic.is_slow() {
            self.recent_log_changes.add(o);
        }
        self.timeline.observed(o);
        self.witness(o);
        self.events.insert(Stamp::of(o), Event::of(o, by_leader));
        self.apply_to_status(slot, o);
    }

    /// Records where a candidate's log ends when it asks for votes. A pre-candidate asks for the term after its own.
    fn record_campaign(&mut self, request: &Observation) {
        let candidate = NodeId(request.node);
        let pre = request.new_role() == Some(Role::PreCandidate);
        if let Some(asking) = self.nodes.iter().find(|n| n.id == Some(candidate)).and_then(Node::last_status) {
            self.leadership.record_request(Term(request.term.saturating_add(pre.into())), asking);
        }
    }

    /// Applies an observation to its node's status, so that the tables and logs are as current as the events.
    fn apply_to_status(&mut self, slot: Slot, o: &Observation) {
        let is_leader = |s: &&Arc<Status>| s.role() == Role::Leader && s.term == o.term && s.node != o.node;
        let leader = self.nodes.iter().filter_map(|n| Some(&n.status.as_ref()?.0)).find(is_leader).cloned();
        let node = &mut self.nodes[slot.0];
        if let Some((status, _)) = &mut node.status {
            let seq = status.observation_seq;
            let is_known = if seq > 0 { o.seq <= seq } else { o.at_ms < status.at_ms };
            if !is_known && !node.has_restarted {
                let committed = Index(status.commit);
                Arc::make_mut(status).observe(o, leader.as_deref());
                if matches!(o.what, Some(What::Appended(_) | What::Discarded(_) | What::SnapshotInstalled(_))) {
                    node.follow_log(committed);
                }
            }
        }
        // A status that we held back can be used once its observations have arrived.
        let ready = node.deferred_status.take_if(|(status, _)| status.observation_seq <= o.seq);
        self.accept_status(slot, ready);
    }

    /// Tracks when the cluster loses its leader and when it has one again.
    fn track_leadership(&mut self) {
        let now = self.now;
        let slot = self.leader();
        let leader = slot.and_then(|slot| self.nodes[slot.0].last_status());
        let statuses = self.nodes.iter().filter_map(Node::live_status);
        if let Some(Change { leader, term, leaderless_ms, elected_at_ms }) =
            self.leadership.update(leader, statuses, now)
        {
            let lost_at_ms = elected_at_ms.saturating_sub(leaderless_ms);
            self.witness_outage(lost_at_ms, elected_at_ms);
            let leaderless_ms = self.clock.span_ms(lost_at_ms, elected_at_ms);
            let gap = format_span_ms(leaderless_ms);
            self.events.announce(term);
            self.leadership.takeover = Some((term, leaderless_ms));
            let group_prefix = if self.has_groups() { format!("{}: ", self.group()) } else { String::new() };
            self.note(
                Tone::Good,
                format!("{group_prefix}{} wins term {} after {gap} without a leader", self.name(leader), term.0),
            );
        }
    }
}
