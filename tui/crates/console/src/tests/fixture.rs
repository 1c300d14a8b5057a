//! Statuses, observations and jobs of a five-node cluster, and a console that tests can drive.

use std::sync::{Arc, LazyLock};

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use raftdeck_admin::command::verbs::Verbs;
use raftdeck_cluster::{
    snapshot::status::Status,
    world::fact::{Fact, NodeMsg, Slot, Time},
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{self, observation::What},
};

use crate::{
    lists::{self, declaration::List, row::Table, source::Request},
    model::{
        Model,
        listing::FeedKind,
        msg::{Body, CommandId, Effect, Msg},
    },
    style::{
        glyphs::UNICODE,
        theme::{Skin, Theme},
    },
    update::update,
};

/// 12:04:31 UTC.
pub(super) const UNIX_MS: u64 = 20_000 * 86_400_000 + 43_471_200;

/// The leader's log: first index, last index and term of each range.
const LOG: [(u64, u64, u64); 3] = [(1, 1832, 5), (1833, 1839, 6), (1840, 1843, 7)];

pub(super) static VERBS: LazyLock<Verbs> = LazyLock::new(raftdeck::args::verbs);

/// A console without tasks; the test sends its messages and sets its time.
pub(super) struct TestConsole {
    pub(super) model: Model,
    pub(super) run_ms: u64,
}

impl TestConsole {
    pub(super) fn new(nodes: u64) -> TestConsole {
        let mut model = Model::new("demo-5".into(), Skin::new(Theme::Dark, UNICODE));
        for id in 1..=nodes {
            let api = format!("127.0.0.1:{}", 7100 + id);
            model.add_fact(Fact::Member { id: Some(NodeId(id)), name: format!("n{id}"), api });
        }
        model.is_cursor_placed = true;
        model.verbs = VERBS.clone();
        model.handlers = ["count", "echo", "fail", "sleep"].map(String::from).into();
        TestConsole { model, run_ms: 0 }
    }

    /// A console that is connected to five healthy nodes.
    pub(super) fn healthy() -> TestConsole {
        let mut console = TestConsole::new(5);
        for id in 1..=5 {
            console.snapshot(status(id));
        }
        console
    }

    /// Lets every node that has reported say whether it belongs to a throwaway cluster.
    pub(super) fn set_throwaway(&mut self, throwaway: bool) {
        for node in &mut self.model.live.nodes {
            if let Some((status, _)) = &mut node.status {
                let mut changed = Status::from(wire::NodeStatus { throwaway, ..status.message().clone() });
                changed.tail = status.tail.clone();
                *status = Arc::new(changed);
            }
        }
        // Any message from a node makes the console evaluate the statuses again.
        self.node(1, NodeMsg::Heard);
    }

    pub(super) fn at(&self) -> Time {
        Time { run_ms: self.run_ms, unix_ms: UNIX_MS + self.run_ms }
    }

    pub(super) fn tell(&mut self, body: Body) -> Vec<Effect> {
        let at = self.at();
        update(&mut self.model, Msg { at, body })
    }

    pub(super) fn node(&mut self, id: u64, news: NodeMsg) {
        self.tell(Body::Node(Slot(id as usize - 1), news));
    }

    pub(super) fn snapshot(&mut self, raw: wire::NodeStatus) {
        self.node(raw.node, NodeMsg::Snapshot(Arc::new(Status::from_wire(raw))));
    }

    pub(super) fn status(&mut self, raw: wire::NodeStatus) {
        self.node(raw.node, NodeMsg::Status(Arc::new(Status::from_wire(raw))));
    }

    pub(super) fn lose(&mut self, id: u64) {
        let at_run_ms = self.run_ms + 2100;
        self.node(
            id,
            NodeMsg::Retrying {
                at_run_ms,
                why: "connection refused".into(),
                cause: Some(raftdeck_cluster::world::node::Disconnect::NoProcess),
            },
        );
    }

    pub(super) fn observe(&mut self, o: wire::Observation) {
        self.node(o.node, NodeMsg::Observed(Arc::new(o)));
    }

    /// Replies to the current query of a part of a list.
    pub(super) fn answer(&mut self, list: &List, part: FeedKind, table: Table) -> Vec<Effect> {
        self.tell(Body::Table(list.name, part, self.model.query(list, part), Ok(Arc::new(table))))
    }

    /// Answers the list of jobs as its source would.
    pub(super) fn list_jobs(&mut self, page: wire::ListReply) -> Vec<Effect> {
        let table =
            lists::jobs::table(Arc::new(raftdeck_cluster::world::work::jobs::clean_page(page)), self.at().unix_ms);
        self.answer(&lists::jobs::LIST, FeedKind::Rows, table)
    }

    /// Draws a frame, to which the next keys and clicks refer. Returns its text.
    pub(super) fn draw(&mut self, width: u16, height: u16) -> String {
        let mut buffer = ratatui::buffer::Buffer::empty(ratatui::layout::Rect::new(0, 0, width, height));
        self.model.last_frame = crate::views::render(&self.model, buffer.area, &mut buffer);
        crate::io::screenshot::text(&buffer)
    }

    /// Types a line after `:`.
    pub(super) fn enter(&mut self, line: &str) -> Vec<Effect> {
        self.model.dialog = None;
        self.keys(&format!(":{line}"));
        self.press(KeyCode::Enter)
    }

    /// Completes a confirmation's read with its commands unchanged, and accepts it.
    pub(super) fn bind_and_confirm(&mut self, effects: Vec<Effect>) -> Vec<Effect> {
        let Some(Effect::Bind { command_id, commands }) = acts(effects).pop() else { panic!("nothing is read") };
        self.tell(Body::Bound(command_id, Ok(commands)));
        acts(self.keys("y"))
    }

    /// Presses keys that open a confirmation which reads the cluster first, and accepts it.
    pub(super) fn confirmed(&mut self, keys: &str) -> Vec<Effect> {
        let effects = self.keys(keys);
        self.bind_and_confirm(effects)
    }

    /// The id of the row under the cursor.
    pub(super) fn cursor(&self) -> String {
        self.model.row().map(|row| row.id).unwrap_or_default()
    }

    pub(super) fn press(&mut self, code: KeyCode) -> Vec<Effect> {
        self.tell(Body::Key(KeyEvent::new(code, KeyModifiers::NONE)))
    }

    pub(super) fn keys(&mut self, keys: &str) -> Vec<Effect> {
        keys.chars().flat_map(|c| self.press(KeyCode::Char(c))).collect()
    }
}

/// The effect that runs this command line.
pub(super) fn run(command_id: u64, line: &str) -> Effect {
    let words = raftdeck_admin::command::verbs::split(line).expect("its quotes are closed");
    Effect::Run {
        command_id: CommandId(command_id),
        command: Box::new(VERBS.parse(&Vec::from_iter(words.iter().map(String::as_str))).expect("a command")),
    }
}

/// Returns the effects, except for requests that poll the data on screen.
pub(super) fn acts(effects: Vec<Effect>) -> Vec<Effect> {
    effects.into_iter().filter(|effect| !matches!(effect, Effect::ReadList(..) | Effect::ReadLog { .. })).collect()
}

/// The requests for a part of lists.
pub(super) fn asks(effects: &[Effect], wanted: FeedKind) -> Vec<(&'static str, Request)> {
    let ask = |effect: &Effect| match effect {
        Effect::ReadList(list, part, request) if *part == wanted => Some((list.name, (**request).clone())),
        _ => None,
    };
    effects.iter().filter_map(ask).collect()
}

pub(super) fn toast(console: &TestConsole) -> &str {
    console.model.toast.as_ref().map_or("", |toast| &toast.text)
}

/// The status of node `id` in a healthy cluster, in which n2 leads term 7.
pub(super) fn status(id: u64) -> wire::NodeStatus {
    let leads = id == 2;
    let last = match id {
        1 | 2 => 1843,
        _ => 1841,
    };
    wire::NodeStatus {
        node: id,
        name: format!("n{id}"),
        cluster_id: "demo-5".into(),
        boot_id: format!("boot-{id}"),
        pid: 5190 + id as u32,
        at_ms: UNIX_MS,
        uptime_ms: 90_000,
        faults_enabled: true,
        group: 1,
        role: if leads { wire::Role::Leader } else { wire::Role::Follower }.into(),
        term: 7,
        voted_for: 2,
        leader: 2,
        first: 1,
        last,
        durable: last,
        commit: 1841,
        applied: 1841,
        state_hash: 0x9f2c_11aa_0042_7731,
        voters: (1..=5).collect(),
        heard_ms: if leads { 0 } else { 10 + id },
        election_left_ms: if leads { 0 } else { 100 * id },
        election_timeout_ms: if leads { 0 } else { 520 },
        peers: (1..=5).filter(|p| *p != id).map(|p| peer(p, leads)).collect(),
        log_tail: log(last, 7),
        queues: vec![wire::QueueStatus {
            name: "default".into(),
            available: 42,
            running: 8,
            completed: 9_120,
            ..Default::default()
        }],
        executing: if leads { 2 } else { 1 },
        live_jobs: 50,
        ..Default::default()
    }
}

fn peer(id: u64, of_leader: bool) -> wire::PeerStatus {
    let matched = if id == 1 { 1843 } else { 1841 };
    wire::PeerStatus {
        node: id,
        match_index: if of_leader { matched } else { 0 },
        next_index: if of_leader { matched + 1 } else { 0 },
        heard_ms: Some(3 * id),
        link: wire::LinkState::Up.into(),
        ..Default::default()
    }
}

/// The leader's log up to `last`; terms are at most `term`.
pub(super) fn log(last: u64, term: u64) -> Vec<wire::LogCell> {
    let cells = (last.saturating_sub(63)..=last).map(|index| {
        let of = LOG.iter().find(|(from, to, _)| (*from..=*to).contains(&index)).map_or(7, |l| l.2);
        wire::LogCell { index, term: of.min(term) }
    });
    cells.collect()
}

/// Changes the state of the link to a peer.
pub(super) fn set_link(raw: &mut wire::NodeStatus, to: u64, link: wire::LinkState) {
    for peer in raw.peers.iter_mut().filter(|p| p.node == to) {
        peer.link = link.into();
        peer.heard_ms = Some(9_800);
    }
}

/// n4, the leader of term 6, is cut from all others and has not stepped down; n5 is down.
pub(super) fn split() -> TestConsole {
    let mut console = TestConsole::healthy();
    console.run_ms = 9_800;
    for id in [1, 2, 3] {
        let mut raw = status(id);
        set_link(&mut raw, 4, wire::LinkState::Cut);
        set_link(&mut raw, 5, wire::LinkState::Down);
        raw.faults = vec![cut(id, 4)];
        console.status(raw);
    }
    let mut stale = status(4);
    stale.role = wire::Role::Leader.into();
    stale.term = 6;
    stale.voted_for = 4;
    stale.last = 1841;
    stale.commit = 1838;
    stale.applied = 1838;
    stale.boot_id = "boot-4b".into();
    stale.log_tail = log(1841, 6);
    for peer in [1, 2, 3, 5] {
        set_link(&mut stale, peer, wire::LinkState::Cut);
        stale.faults.push(cut(10 + peer, peer));
    }
    console.snapshot(stale);
    console.lose(5);
    console.run_ms = 11_300;
    console.tell(Body::Tick);
    console
}

pub(super) fn cut(id: u64, peer: u64) -> wire::Fault {
    let fault = Some(wire::fault_spec::Fault::Cut(wire::CutFault { peer }));
    wire::Fault {
        id,
        spec: Some(wire::FaultSpec { fault }),
        left_ms: 54_000,
        label: "console".into(),
        ..Default::default()
    }
}

/// The observations of an election, in the order in which they arrive.
pub(super) fn election() -> Vec<wire::Observation> {
    let base = UNIX_MS - 5_000;
    let o = |seq, node, at, logical, what| wire::Observation { logical, ..seen(seq, node, base + at, 7, what) };
    let jobs = wire::JobIds { first: 312, last: 312, count: 1 };
    let done = wire::JobsChanged { index: 1841, event: Some(wire::jobs_changed::Event::Completed(jobs)) };
    let election_won = wire::Cause { reason: wire::Reason::ElectionWon.into(), votes: 3, ..Default::default() };
    let pre_vote_won = wire::Cause { reason: wire::Reason::PreVoteWon.into(), votes: 3, ..Default::default() };
    vec![
        o(1, 1, 402, 1, vote(2, 7, wire::VoteRefusal::None)),
        o(1, 2, 402, 0, role(wire::Role::Candidate, Some(pre_vote_won))),
        o(1, 4, 403, 0, vote(2, 7, wire::VoteRefusal::LogBehind)),
        o(1, 3, 403, 0, vote(2, 7, wire::VoteRefusal::None)),
        o(2, 2, 404, 0, role(wire::Role::Leader, Some(election_won))),
        o(3, 2, 405, 0, appended(1840)),
        o(2, 3, 406, 0, appended(1840)),
        o(2, 1, 407, 0, appended(1840)),
        o(4, 2, 410, 0, committed(1840)),
        o(5, 2, 510, 0, committed(1841)),
        o(6, 2, 510, 1, What::Job(done)),
        o(3, 3, 509, 0, appended(1841)),
    ]
}

/// An observation of group 1.
pub(super) fn seen(seq: u64, node: u64, at_ms: u64, term: u64, what: What) -> wire::Observation {
    let boot_id = format!("boot-{node}");
    wire::Observation { seq, boot_id, at_ms, node, term, group: 1, what: Some(what), ..Default::default() }
}

pub(super) fn role(role: wire::Role, cause: Option<wire::Cause>) -> What {
    What::RoleChanged(wire::RoleChanged { role: role.into(), cause })
}

pub(super) fn vote(candidate: u64, asked_term: u64, refusal: wire::VoteRefusal) -> What {
    What::VoteCast(wire::VoteCast { candidate, asked_term, refusal: refusal.into(), ..Default::default() })
}

pub(super) fn committed(index: u64) -> What {
    What::Committed(wire::EntriesCommitted { index, on_disk: vec![1, 2, 3] })
}

fn appended(index: u64) -> What {
    What::Appended(wire::EntriesAppended { first: index, last: index })
}

/// Jobs as the leader lists them.
pub(super) fn jobs() -> wire::ListReply {
    let states = [
        wire::JobState::Running,
        wire::JobState::Available,
        wire::JobState::Completed,
        wire::JobState::Discarded,
        wire::JobState::Retryable,
    ];
    let job = |id: u64| {
        let state = states[id as usize % states.len()];
        let failed = matches!(state, wire::JobState::Discarded | wire::JobState::Retryable);
        wire::Job {
            id,
            queue: if id.is_multiple_of(3) { "mail" } else { "default" }.into(),
            handler: "count".into(),
            priority: 5,
            state: state.into(),
            attempt: 1 + (id % 4) as u32,
            max_attempts: 25,
            submitted_at_ms: UNIX_MS - 1_000 + id,
            submit_index: 1_800 + id,
            worker: if state == wire::JobState::Running { "n1".into() } else { String::new() },
            error: if failed { "exit code 1: no such file".into() } else { String::new() },
            ..Default::default()
        }
    };
    wire::ListReply { jobs: (301..=312).rev().map(job).collect(), applied: 1841, more: true, ..Default::default() }
}

/// The newest of these jobs, with payload, result and history.
pub(super) fn job() -> wire::Job {
    let step = |at, index, attempt, what: &str, note: &str| wire::JobEvent {
        at_ms: UNIX_MS - 5_000 + at,
        index,
        attempt,
        what: what.into(),
        note: note.into(),
    };
    wire::Job {
        payload: "how many words are these".into(),
        result: "5".into(),
        state: wire::JobState::Completed.into(),
        completed_token: Some(1_840),
        history: vec![
            step(0, 1_812, 0, "submitted", ""),
            step(12, 1_815, 1, "claimed", "by n4"),
            step(2_040, 1_830, 1, "lease expired", "n4 was not heard"),
            step(2_900, 1_835, 2, "claimed", "by n1"),
            step(3_010, 1_840, 2, "completed", "by n1"),
        ],
        ..jobs().jobs[0].clone()
    }
}
