//! Keeps the events of all nodes in causal order, and turns them into lines for display.
//!
//! Each node stamps its events (*observations*) with a hybrid clock that is never behind any message it has received.
//! An effect therefore never sorts before its cause, whichever stream delivers it first. The console stamps its own
//! events after everything that it has received.
//!
//! The long form has a line per event. The short form depends on each event's [`Prominence`]. A *headline* gets its
//! own line. *Echoes*, the same event from several nodes, are merged. *Details* are hidden. *Work*, meaning the
//! leader's commits and job changes, shares one growing line until the next headline. That keeps an election on screen
//! even after a thousand jobs.

mod call_captions;
pub mod caption;
pub mod event_text;
mod failed_elections;
pub mod filter;
mod job_captions;
mod member_captions;
mod situation;
pub mod timeline;

use std::{collections::VecDeque, sync::Arc};

use raftdeck_shared::{
    describe::Names,
    ids::{NodeId, Term},
    job_events,
    wire::{EntriesCommitted, Observation, observation::What},
};
use raftdeck_text::{
    cells::{clean, natural_sort_key},
    tone::Tone,
};

use self::{
    event_text::{CUT_TEMPLATES, Event, Prominence, fill, peer},
    filter::{FieldType, Fields, Filter},
};

/// Maximum number of events in each of the two buffers, `rare` and `frequent`.
pub const KEPT_MAX: usize = 4000;

/// Maximum number of events used to build the notable lines.
const NOTABLE_MAX: usize = 400;

/// If more nodes than this share an event, we show their count instead of their names.
const NAMES_MAX: usize = 9;

/// Maximum number of lines in a cycle that we join.
const CYCLE_MAX: usize = 4;

/// An event's sort key: its hybrid time, its node (0 for this console), and its sequence number in that node's stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub at_ms: u64,
    pub logical: u32,
    pub node: u64,
    pub seq: u64,
}

impl Stamp {
    pub fn of(o: &Observation) -> Stamp {
        Stamp { at_ms: o.at_ms, logical: o.logical, node: o.node, seq: o.seq }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Events {
    rare: VecDeque<(Stamp, Event)>,
    /// Events about entries and jobs. They are kept separately, because hundreds arrive per second.
    frequent: VecDeque<(Stamp, Event)>,
    /// A summary of the evicted events that belong to the oldest work line, so that eviction does not change its text.
    evicted_work: Option<WorkLine>,
    /// The newest stamp of any event: this console's side of the hybrid clock.
    clock: Stamp,
    /// The number of events that the console itself has added.
    own: u64,
    /// The terms whose election the console has described in an event of its own.
    announced: VecDeque<Term>,
}

impl Events {
    pub fn is_empty(&self) -> bool {
        self.rare.is_empty() && self.frequent.is_empty()
    }

    /// Adds an event unless it is a duplicate. The same event may arrive from both a node's stream and its journal.
    pub fn insert(&mut self, stamp: Stamp, event: Event) {
        self.clock = self.clock.max(stamp);
        let buffer = if event.is_frequent() { &mut self.frequent } else { &mut self.rare };
        let index = buffer.partition_point(|(at, _)| *at <= stamp);
        if buffer.range(..index).rev().take_while(|(at, _)| *at == stamp).any(|(_, known)| known.is_same(&event)) {
            return;
        }
        buffer.insert(index, (stamp, event));
        if self.rare.len() > KEPT_MAX {
            self.rare.pop_front();
        }
        // When we evict a work event, fold it into `evicted_work`. Start a new summary if the event begins a new line.
        if self.frequent.len() > KEPT_MAX
            && let Some(oldest) = self.frequent.pop_front().filter(|(_, event)| event.prominence == Prominence::Work)
        {
            let (stamp, event) = &oldest;
            let ongoing = self.evicted_work.take().filter(|work| !self.has_ended_before(work, *stamp));
            let mut summary = ongoing.unwrap_or_else(|| WorkLine::new(*stamp, event));
            summary.add(&[&oldest]);
            self.evicted_work = Some(summary);
        }
    }

    /// Forgets the selected group's events, keeping only those about node processes and this console.
    pub fn forget_group(&mut self) {
        self.rare.retain(|(_, event)| event.observation().is_none_or(|o| o.group == 0));
        self.frequent = VecDeque::new();
        self.evicted_work = None;
        self.announced.clear();
    }

    /// Returns true if the `work` line ends before `next`, because another node leads or a headline lies between.
    fn has_ended_before(&self, work: &WorkLine, next: Stamp) -> bool {
        let from = self.rare.partition_point(|(at, _)| *at < work.last);
        let mut between = self.rare.range(from..).take_while(|(at, _)| *at < next);
        work.first.0.node != next.node || between.any(|(_, event)| event.prominence == Prominence::Headline)
    }

    /// Adds one of the console's own events, stamped after everything that it has received.
    pub fn note(&mut self, unix_ms: u64, tone: Tone, text: String) {
        self.own += 1;
        let (at_ms, logical) = if unix_ms > self.clock.at_ms {
            (unix_ms, 0)
        } else {
            (self.clock.at_ms, self.clock.logical.saturating_add(1))
        };
        let stamp = Stamp { at_ms, logical, node: 0, seq: self.own };
        self.insert(stamp, Event::own(tone, text));
    }

    /// Returns the nodes' observations at or after `from`, oldest first.
    pub fn since(&self, from: Stamp) -> impl Iterator<Item = &Arc<Observation>> {
        let later = |buffer: &VecDeque<(Stamp, Event)>| buffer.partition_point(|(at, _)| *at < from)..;
        let all = merge_sorted(self.rare.range(later(&self.rare)), self.frequent.range(later(&self.frequent)));
        all.filter_map(|(_, event)| event.observation())
    }

    /// The observations that are not about entries and jobs, oldest first.
    pub fn rare(&self) -> impl DoubleEndedIterator<Item = &Arc<Observation>> {
        self.rare.iter().filter_map(|(_, event)| event.observation())
    }

    /// All lines, oldest first: one for each event if `show_all` is set, otherwise the short form.
    fn lines(&self, show_all: bool, names: Names<'_>) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut pending = PendingEvents::default();
        let mut evicted_work = if show_all { None } else { self.evicted_work.as_ref() };
        let is_shown = |(_, event): &&(Stamp, Event)| show_all || event.prominence != Prominence::Detail;
        for stamped @ (stamp, event) in
            merge_sorted(self.rare.iter().filter(is_shown), self.frequent.iter().filter(is_shown))
        {
            // Resume the oldest work line from the summary of its evicted events.
            if let Some(work) = evicted_work.take_if(|work| work.last < *stamp) {
                pending.work = Some(work.clone());
            }
            match event.prominence {
                Prominence::Work if !show_all => {
                    // Each leader gets its own work line.
                    if pending.work.as_ref().is_some_and(|work| work.first.0.node != stamp.node) {
                        lines.extend(std::mem::take(&mut pending).lines(names));
                    }
                    pending.work.get_or_insert_with(|| WorkLine::new(*stamp, event));
                    pending.later_work.push(stamped);
                }
                Prominence::Echo if !show_all => pending.echo(*stamp, event, names),
                _ => {
                    lines.extend(std::mem::take(&mut pending).lines(names));
                    lines.push(Line::of(*stamp, event, event.text(names)));
                }
            }
        }
        pending.work = pending.work.or(evicted_work.cloned());
        lines.extend(pending.lines(names));
        if !show_all {
            join_repeated(&mut lines);
        }
        lines
    }

    /// Records that the console has its own event for this term's election, so that `notable` skips the node's event.
    pub(super) fn announce(&mut self, term: Term) {
        self.announced.push_back(term);
        if self.announced.len() > NOTABLE_MAX {
            self.announced.pop_front();
        }
    }

    /// Returns lines for the newest notable events, oldest first. Each election gets a single line.
    pub(super) fn notable(&self, names: Names<'_>) -> Vec<Line> {
        let is_announced = |o: &Arc<Observation>| o.new_role().is_some() && self.announced.contains(&Term(o.term));
        let notable =
            self.rare.iter().filter(|(_, event)| event.is_notable() && !event.observation().is_some_and(is_announced));
        let mut newest = Events::default();
        notable
            .rev()
            .take(NOTABLE_MAX)
            .for_each(|(stamp, event)| newest.rare.push_front((*stamp, event.shortened(names))));
        newest.lines(false, names)
    }

    /// The lines that match a filter, oldest first.
    pub fn filtered_events(&self, show_all: bool, filter: Option<&Filter>, names: Names<'_>) -> Vec<Line> {
        let mut lines = self.lines(show_all, names);
        if let Some(filter) = filter {
            lines.retain(|line| {
                filter.matches(&line.text, |field| match field {
                    "node" => (line.stamp.node != 0).then(|| names(NodeId(line.stamp.node))),
                    "term" => (line.term != 0).then(|| line.term.to_string()),
                    _ => None,
                })
            });
        }
        lines
    }
}

fn merge_sorted<'a>(
    rare: impl Iterator<Item = &'a (Stamp, Event)>,
    frequent: impl Iterator<Item = &'a (Stamp, Event)>,
) -> impl Iterator<Item = &'a (Stamp, Event)> {
    let mut rare = rare.peekable();
    let mut frequent = frequent.peekable();
    std::iter::from_fn(move || match (rare.peek(), frequent.peek()) {
        (Some((a, _)), Some((b, _))) if b < a => frequent.next(),
        (Some(_), _) => rare.next(),
        (None, _) => frequent.next(),
    })
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The stamp of the line's first event, so that the line stays in place as it grows.
    pub stamp: Stamp,
    pub tone: Tone,
    pub text: String,
    /// The term in which the node observed the event, or 0 for the console's own events.
    pub term: u64,
    /// How many times the event happened.
    times: u32,
}

impl Line {
    fn of(stamp: Stamp, event: &Event, text: String) -> Line {
        Line { stamp, tone: event.tone, text, term: event.observation().map_or(0, |o| o.term), times: 1 }
    }
}

/// Collapses a line that repeats into one with a count. So too a cycle of lines, such as a link that breaks and returns.
fn join_repeated(lines: &mut Vec<Line>) {
    for line in std::mem::take(lines) {
        lines.push(line);
        let repeats = |period: &usize| {
            let newest = || lines.iter().rev().map(|line| &line.text);
            lines.len() >= 2 * period && newest().take(*period).eq(newest().skip(*period).take(*period))
        };
        let Some(period) = (1..=CYCLE_MAX).find(repeats) else { continue };
        let repeated = lines.split_off(lines.len() - period);
        for (line, again) in lines.iter_mut().rev().zip(repeated.iter().rev()) {
            line.times = line.times.saturating_add(again.times);
        }
    }
    for line in lines.iter_mut().filter(|line| line.times > 1) {
        line.text += &format!(" ({} times)", line.times);
    }
}

/// The fields of a line that a filter can name.
pub const FIELDS: Fields = &[("node", FieldType::Text), ("term", FieldType::Number)];

/// Counts the rows up to and including the one that is pinned to the bottom of a scrolled list, or all rows if none is.
pub fn shown<T>(rows: &[T], pinned: Option<Stamp>, stamp: fn(&T) -> Stamp) -> usize {
    pinned.map_or(rows.len(), |pinned| rows.partition_point(|row| stamp(row) <= pinned))
}

/// Scrolls a list by `by` rows (up if negative) and returns the row to pin. Scrolling down to the newest row unpins it.
pub fn scrolled<T>(rows: &[T], pinned: Option<Stamp>, by: isize, stamp: fn(&T) -> Stamp) -> Option<Stamp> {
    let Some(last) = rows.len().checked_sub(1) else { return if by < 0 { pinned } else { None } };
    let to = shown(rows, pinned, stamp).saturating_sub(1).saturating_add_signed(by).min(last);
    (to < last || by < 0).then(|| stamp(&rows[to]))
}

/// The events since the last headline that have not been turned into lines yet.
#[derive(Default)]
struct PendingEvents<'a> {
    work: Option<WorkLine>,
    /// Work events that have not been added to `work` yet.
    later_work: Vec<&'a (Stamp, Event)>,
    echoes: Vec<Echo<'a>>,
}

impl<'a> PendingEvents<'a> {
    /// Adds an echo, merging it with the same event from other nodes.
    fn echo(&mut self, stamp: Stamp, event: &'a Event, names: Names<'_>) {
        let Some(o) = event.observation() else { return };
        let node = names(NodeId(o.node));
        let template = event.template(names);
        let peers = Vec::from_iter(peer(o).map(names));
        match self.echoes.iter_mut().find(|e| e.peers == peers && e.template == template) {
            Some(echo) => {
                echo.times += u32::from(echo.stamp.node == stamp.node);
                add(&mut echo.nodes, [node]);
            }
            None => self.echoes.push(Echo { stamp, event, template, nodes: vec![node], peers, times: 1 }),
        }
    }

    fn lines(self, names: Names<'_>) -> Vec<Line> {
        // Merge echoes that the same nodes made about different peers.
        let mut echoes: Vec<Echo<'_>> = Vec::new();
        for echo in self.echoes {
            match echoes.iter_mut().find(|e| (&e.nodes, e.template) == (&echo.nodes, echo.template)) {
                Some(same) => add(&mut same.peers, echo.peers),
                None => echoes.push(echo),
            }
        }
        // Both sides report a cut. Keep only the smaller side's line, as in "n1 cut off from n2 n3".
        let is_mirrored = |echo: &Echo<'_>, other: &Echo<'_>| {
            let is_other_end =
                (&echo.nodes, &echo.peers, echo.template) == (&other.peers, &other.nodes, other.template);
            is_other_end && (other.nodes.len(), &other.nodes) < (echo.nodes.len(), &echo.nodes)
        };
        while let Some(larger_side) = echoes.iter().position(|echo| {
            CUT_TEMPLATES.contains(&echo.template) && echoes.iter().any(|other| is_mirrored(echo, other))
        }) {
            echoes.remove(larger_side);
        }
        let work = self.work.map(|mut work| {
            work.add(&self.later_work);
            work.line(names)
        });
        let mut lines: Vec<Line> = echoes.into_iter().map(|echo| echo.line(names)).chain(work).collect();
        lines.sort_by_key(|line| line.stamp);
        lines
    }
}

fn add(names: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    names.extend(more);
    names.sort_by_key(|name| natural_sort_key(name));
    names.dedup();
}

/// The same observation, made by several nodes about one peer or by the same nodes about several peers.
struct Echo<'a> {
    stamp: Stamp,
    event: &'a Event,
    template: &'a str,
    nodes: Vec<String>,
    peers: Vec<String>,
    /// How often the first node made the observation.
    times: u32,
}

impl Echo<'_> {
    fn line(self, names: Names<'_>) -> Line {
        let text = match (self.times, &self.nodes[..], &self.peers[..]) {
            (1, [_], [] | [_]) => self.event.text(names),
            (_, nodes, []) if nodes.len() > NAMES_MAX => fill(self.template, &format!("{} nodes", nodes.len()), ""),
            (_, nodes, peers) => fill(self.template, &nodes.join(" "), &peers.join(" ")),
        };
        Line { times: self.times, ..Line::of(self.stamp, self.event, text) }
    }
}

/// One leader's commits and job changes, which share a line.
#[derive(Clone, Debug)]
struct WorkLine {
    first: (Stamp, Event),
    last: Stamp,
    events: u64,
    /// The first and the last commit index.
    commits: Option<(u64, u64)>,
    last_job: Option<Event>,
}

impl WorkLine {
    fn new(stamp: Stamp, first: &Event) -> WorkLine {
        WorkLine { first: (stamp, first.clone()), last: stamp, events: 0, commits: None, last_job: None }
    }

    fn add(&mut self, later: &[&(Stamp, Event)]) {
        let events = || later.iter().map(|(_, event)| event);
        let commit = |event: &Event| match event.observation()?.what {
            Some(What::Committed(EntriesCommitted { index, .. })) => Some(index),
            _ => None,
        };
        self.last = later.last().map_or(self.last, |(stamp, _)| *stamp);
        self.events += later.len() as u64;
        if let Some((first, last)) = events().find_map(commit).zip(events().rev().find_map(commit)) {
            self.commits = Some((self.commits.map_or(first, |(first, _)| first), last));
        }
        self.last_job = events().rfind(|event| event.is_about_jobs).cloned().or(self.last_job.take());
    }

    fn line(self, names: Names<'_>) -> Line {
        let (stamp, first) = &self.first;
        if self.events == 1 {
            return Line::of(*stamp, first, first.text(names));
        }
        let mut parts = Vec::new();
        match self.commits {
            Some((first, last)) if first == last => parts.push(format!("commits {last}")),
            Some((first, last)) => parts.push(format!("commits {first}..{last}")),
            None => {}
        }
        if let Some(What::Job(job)) = self.last_job.as_ref().and_then(|event| event.observation()?.what.as_ref()) {
            let job = job_events::describe(job).unwrap_or_default();
            parts.push(job);
        }
        Line::of(*stamp, first, clean(&format!("{} {}", names(NodeId(stamp.node)), parts.join("; "))))
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire;

    use super::*;

    fn stamp(at_ms: u64, logical: u32, node: u64) -> Stamp {
        Stamp { at_ms, logical, node, seq: at_ms }
    }

    fn own(text: &str) -> Event {
        Event::own(Tone::Plain, text.into())
    }

    /// An observation of the leader.
    fn seen(node: u64, what: What) -> Event {
        Event::of(&Arc::new(wire::Observation { node, term: 7, what: Some(what), ..Default::default() }), true)
    }

    fn leads(node: u64) -> Event {
        seen(node, What::RoleChanged(wire::RoleChanged { role: wire::Role::Leader.into(), cause: None }))
    }

    fn commits(node: u64, index: u64) -> Event {
        seen(node, What::Committed(wire::EntriesCommitted { index, on_disk: Vec::new() }))
    }

    fn appends(node: u64) -> Event {
        seen(node, What::Appended(wire::EntriesAppended::default()))
    }

    fn connects(node: u64, peer: u64) -> Event {
        seen(node, What::PeerConnected(wire::PeerConnected { peer }))
    }

    fn lines(events: &Events, show_all: bool) -> Vec<Line> {
        events.lines(show_all, &|id| id.to_string())
    }

    fn scroll(events: &Events, pinned: Option<Stamp>, by: isize) -> Option<Stamp> {
        scrolled(&lines(events, false), pinned, by, |line| line.stamp)
    }

    /// The number of lines below the selected one.
    fn newer(events: &Events, pinned: Option<Stamp>) -> usize {
        let lines = lines(events, false);
        lines.len() - shown(&lines, pinned, |line| line.stamp)
    }

    fn texts(events: &Events) -> Vec<String> {
        lines(events, false).into_iter().map(|l| l.text).collect()
    }

    #[test]
    fn events_are_sorted_by_hybrid_time() {
        let mut events = Events::default();
        events.insert(stamp(10, 1, 2), own("n2 votes"));
        events.insert(stamp(10, 0, 5), own("n5 asks"));
        events.note(3, Tone::You, "YOU cut n5".into());
        events.insert(stamp(9, 7, 1), own("n1 is silent"));
        assert_eq!(texts(&events), ["n1 is silent", "n5 asks", "n2 votes", "YOU cut n5"]);
    }

    #[test]
    fn routine_events_between_headlines_share_a_line() {
        let mut events = Events::default();
        events.insert(stamp(1, 0, 2), leads(2));
        for i in 0..500 {
            let jobs = wire::JobIds { first: i, last: i, count: 1 };
            let done = wire::JobsChanged { index: i, event: Some(wire::jobs_changed::Event::Completed(jobs)) };
            events.insert(stamp(2 + i, 0, 2), commits(2, 100 + i));
            events.insert(stamp(2 + i, 1, 2), seen(2, What::Job(done)));
            events.insert(stamp(2 + i, 2, 3), appends(3));
        }
        let work = "n2 commits 100..599; job 499 completed";
        assert_eq!(texts(&events), ["n2 becomes leader of term 7", work]);
        assert_eq!(lines(&events, true).len(), 1501);
    }

    #[test]
    fn equal_events_of_several_nodes_share_a_line() {
        let mut events = Events::default();
        for (at, node) in [3, 1, 2].into_iter().enumerate() {
            events.insert(stamp(at as u64, 0, node), connects(node, 5));
            events.insert(stamp(at as u64, 1, 2), commits(2, 9));
        }
        assert_eq!(texts(&events), ["n1 n2 n3 connected to n5", "n2 commits 9"]);
        let pinned = scroll(&events, None, -1);
        events.insert(stamp(8, 0, 4), connects(4, 5));
        assert_eq!(newer(&events, pinned), 1, "the selected line includes the new event and does not move");
        events.note(9, Tone::You, "YOU heal".into());
        events.insert(stamp(10, 0, 1), connects(1, 5));
        assert_eq!(texts(&events).len(), 4, "events on both sides of a headline have lines of their own");
    }

    #[test]
    fn a_cut_has_a_line_for_each_side() {
        let mut events = Events::default();
        for (at, (node, peer)) in [(3, 5), (1, 3), (3, 1), (5, 3), (3, 2), (2, 3)].into_iter().enumerate() {
            let fault = Some(wire::fault_spec::Fault::Cut(wire::CutFault { peer }));
            let fault = wire::Fault { spec: Some(wire::FaultSpec { fault }), ..Default::default() };
            events.insert(stamp(at as u64, 0, node), seen(node, What::FaultStarted(Box::new(fault))));
        }
        assert_eq!(texts(&events), ["fault on n3 → n1 n2 n5: link cut", "fault on n1 n2 n5 → n3: link cut"]);
    }

    #[test]
    fn repeated_pre_votes_share_a_line() {
        let mut events = Events::default();
        let asks = |silent_ms| {
            let cause = wire::Cause { reason: wire::Reason::ElectionTimeout.into(), silent_ms, ..Default::default() };
            seen(4, What::RoleChanged(wire::RoleChanged { role: wire::Role::PreCandidate.into(), cause: Some(cause) }))
        };
        let refusal = wire::VoteRefusal::LeaderAlive.into();
        let declined = wire::VoteCast { candidate: 4, asked_term: 8, pre: true, refusal, refused_for: 3 };
        events.insert(stamp(1, 0, 4), asks(512));
        assert_eq!(
            texts(&events),
            ["n4 checks if it could win an election (pre-vote for term 8): no leader heard for 512 ms"]
        );
        for at in 2..=24 {
            events.insert(stamp(10 * at, 0, 4), asks(500 + at));
            events.insert(stamp(10 * at, 1, 1), seen(1, What::VoteCast(declined)));
            events.insert(stamp(10 * at, 1, 3), seen(3, What::VoteCast(declined)));
            events.insert(stamp(10 * at, 2, 3), commits(3, 100 + at));
        }
        let expected = [
            "n4 asked for pre-votes for term 8 (24 times)",
            "n1 n3 declined the pre-vote of n4 for term 8: leader n3 is alive (23 times)",
            "n3 commits 102..124",
        ];
        assert_eq!(texts(&events), expected);
        events.note(999, Tone::You, "YOU heal".into());
        events.note(999, Tone::You, "YOU heal".into());
        assert_eq!(texts(&events)[3..], ["YOU heal (2 times)"]);
    }

    #[test]
    fn a_change_of_members_names_both_sets() {
        let mut events = Events::default();
        for (at, outgoing) in [(1, vec![1, 2, 3]), (9, Vec::new())] {
            let members = wire::Membership { voters: vec![1, 2], outgoing, ..Default::default() };
            let changed = wire::MembershipChanged { index: at, membership: Some(members) };
            for node in 1..=3 {
                events.insert(stamp(at, 0, node), seen(node, What::MembershipChanged(Box::new(changed.clone()))));
            }
        }
        let expected = [
            "n1 n2 n3 switched from members n1 n2 n3 to n1 n2: each set needs a majority",
            "n1 n2 n3 switched to members n1 n2",
        ];
        assert_eq!(texts(&events), expected);
    }

    #[test]
    fn headlines_are_kept_longer_than_routine_events() {
        let mut events = Events::default();
        events.insert(stamp(1, 0, 2), leads(2));
        for at in 0..(2 * KEPT_MAX as u64) {
            events.insert(stamp(2 + at, 0, 3), appends(3));
        }
        assert_eq!(texts(&events), ["n2 becomes leader of term 7"]);
        assert_eq!(lines(&events, true).len(), 1 + KEPT_MAX);
    }

    #[test]
    fn a_line_keeps_its_first_index_when_its_oldest_events_are_dropped() {
        let mut events = Events::default();
        events.insert(stamp(1, 0, 2), leads(2));
        let submitted = |index| {
            let job = wire::JobIds { first: index, last: index, count: 1 };
            seen(2, What::Job(wire::JobsChanged { index, event: Some(wire::jobs_changed::Event::Submitted(job)) }))
        };
        let half = KEPT_MAX as u64 / 2;
        for index in 1..=half {
            events.insert(stamp(index + 1, 0, 2), commits(2, index));
            events.insert(stamp(index + 1, 1, 2), submitted(index));
        }
        events.note(0, Tone::You, "YOU heal".into());
        let read = lines(&events, false);
        assert_eq!(read[1].text, format!("n2 commits 1..{half}; job {half} submitted"));
        for index in half + 1..half + 100 {
            events.insert(stamp(index + 1, 0, 2), commits(2, index));
        }
        assert_eq!(lines(&events, false)[..3], read);
        let last = half + 2 * KEPT_MAX as u64;
        for index in half + 100..=last {
            events.insert(stamp(index + 1, 0, 2), commits(2, index));
        }
        let newest = lines(&events, false).pop().expect("a line");
        assert_eq!((newest.stamp.at_ms, newest.text), (half + 2, format!("n2 commits {}..{last}", half + 1)));
    }

    #[test]
    fn a_scrolled_list_does_not_move_and_counts_newer_lines() {
        let mut events = Events::default();
        for at in 0..10 {
            events.insert(stamp(at, 0, 1), own(&format!("e{at}")));
        }
        let pinned = scroll(&events, None, -3);
        assert_eq!(pinned, Some(stamp(6, 0, 1)));
        for at in 10..14 {
            events.insert(stamp(at, 0, 1), own(&format!("e{at}")));
        }
        assert_eq!(newer(&events, pinned), 7);
        assert_eq!(scroll(&events, pinned, 100), None);
    }

    #[test]
    fn the_oldest_events_are_dropped_first() {
        let mut events = Events::default();
        for at in 0..(KEPT_MAX as u64 + 5) {
            events.insert(stamp(at, 0, 1), own(&format!("e{at}")));
        }
        assert_eq!(lines(&events, false).len(), KEPT_MAX);
        assert_eq!(lines(&events, false)[0].stamp.at_ms, 5);
    }

    #[test]
    fn a_cycle_is_joined_and_its_last_line_stays_last() {
        let joined = |texts: &str| {
            let mut events = Events::default();
            texts.split(' ').for_each(|text| events.note(1, Tone::Plain, text.to_owned()));
            Vec::from_iter(events.lines(false, &|id| id.to_string()).into_iter().map(|line| line.text))
        };
        assert_eq!(joined("down up down up up down up"), ["down (3 times)", "up (4 times)"]);
        assert_eq!(joined("down up down"), ["down", "up", "down"]);
    }
}
