//! Implements a scenario's [`World`] on a simulated cluster.

mod shell;

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use raftdeck_jobs::{Ack, Acks, Claim, JobId, LeaseToken, NewJob, Op, Reply, SessionCall, SessionId, Submit};
use raftdeck_keys::{Action, Put};
use raftdeck_raft::{Index, NodeId};
use raftdeck_replica::group::{Applied, Change, Refused, Replica, Ticket};
use raftdeck_scenario::{
    statement::{ClockSetting, Condition, NodeAction, Request, RequestState, Statement, View},
    world::{Answer, Nodes, Stop, World},
};
use raftdeck_shared::{cluster::Timing, etcd::REGISTER_KEY};
use raftdeck_types::Millis;

use super::programs::{Executor, SimulatedHost};
use crate::{
    cluster::{Cluster, Control, Options, event::ClusterEvent, transcript},
    disk::{
        corruption,
        vfs::{Drive, Operation},
    },
    violation::Violation,
};

fn unexpected<T>(found: impl Into<String>) -> Result<T, Stop> {
    Err(Stop::Unexpected(found.into()))
}

/// A client's session, which may still be opening.
#[derive(Debug)]
struct Session {
    opened_by: Ticket,
    id: Option<SessionId>,
    calls: u64,
}

/// A worker and the job that it claimed last.
#[derive(Debug)]
struct Worker {
    claimed_by: Ticket,
    lease: Option<(JobId, LeaseToken)>,
}

/// A simulated cluster and its clients.
#[derive(Debug)]
pub(crate) struct Simulated {
    pub(crate) cluster: Cluster,
    programs: Executor,
    sessions: BTreeMap<String, Session>,
    workers: BTreeMap<String, Worker>,
    answers: BTreeMap<u64, Answer>,
    /// The background load: the interval between two jobs, and when the next one is due.
    load: Option<(u64, u64)>,
    /// The clocks that were set: speed in percent, and milliseconds ahead.
    clocks: BTreeMap<NodeId, (u64, i64)>,
    /// The faults started by shell commands, each with its end time.
    timed: BTreeMap<shell::TimedFault, u64>,
    /// The message delay in slow motion. Delays set by the scenario are added to it.
    base_delay_us: u64,
    /// In a lesson, a fault without `--for` lasts until it is healed, as on real nodes.
    pub(crate) is_lesson: bool,
}

impl Simulated {
    pub(crate) fn new(nodes: u64, batch: Option<usize>, timing: Timing, seed: u64) -> Result<Simulated, Violation> {
        let calm = Options::fault_free(nodes, seed);
        let batch_entries_max = batch.unwrap_or(calm.batch_entries_max);
        let mut world = Simulated {
            cluster: Cluster::new(Options { batch_entries_max, timing, ..calm })?,
            programs: Executor::default(),
            sessions: BTreeMap::new(),
            workers: BTreeMap::new(),
            answers: BTreeMap::new(),
            load: None,
            clocks: BTreeMap::new(),
            timed: BTreeMap::new(),
            base_delay_us: timing.message_delay_ms * 1000,
            is_lesson: false,
        };
        if timing.is_slow_motion() {
            world.set_condition(Condition::Delay(0, 0));
        }
        Ok(world)
    }

    /// Advances time until `until_us`, or until something happens. Runs the programs, submits the background load and
    /// ends timed faults when they are due. Returns whether `until_us` was reached.
    fn advance(&mut self, until_us: u64) -> Result<bool, Violation> {
        let Some(end_us) = self.timed.values().copied().min().filter(|end_us| *end_us <= until_us) else {
            return self.advance_clients(until_us);
        };
        if self.advance_clients(end_us)? {
            self.end_faults(|_, until_us| until_us <= end_us)?;
        }
        Ok(false)
    }

    /// Like [`Simulated::advance`], for a period in which no fault ends.
    fn advance_clients(&mut self, until_us: u64) -> Result<bool, Violation> {
        let next_us = self.load.map_or(u64::MAX, |(_, next_us)| next_us);
        if let Some(due_us) = self.programs.due_us.filter(|due_us| *due_us <= until_us.min(next_us)) {
            if self.cluster.run_to_event(due_us)? {
                self.programs.poll(&mut self.cluster)?;
            }
            return Ok(false);
        }
        let is_over = self.cluster.run_to_event(until_us.min(next_us))?;
        if is_over && next_us <= until_us {
            self.load = self.load.map(|(interval_us, next_us)| (interval_us, next_us + interval_us));
            if let Some(leader) = self.cluster.leader() {
                self.cluster.with_internal_tickets(|cluster| cluster.request(leader, submit(Bytes::new())))?;
            }
        }
        Ok(is_over && until_us < next_us)
    }

    /// Sends a scenario's request to a node.
    fn ask(&mut self, node: NodeId, request: &Request) -> Result<(), Stop> {
        let change = match request {
            Request::Submit(count) => {
                for _ in 0..*count {
                    self.cluster.request(node, submit(Bytes::new()))?;
                }
                return Ok(());
            }
            Request::Session(client) => {
                let opened_by = self.cluster.request(node, Op::OPEN_SESSION)?;
                self.sessions.insert(client.clone(), Session { opened_by, id: None, calls: 0 });
                return Ok(());
            }
            Request::Call(client) => return self.call(node, client, None),
            Request::Again(client, seq) => {
                let last = self.sessions.get(client).map_or(0, |s| s.calls);
                return self.call(node, client, Some(seq.unwrap_or(last)));
            }
            Request::Claim(client, lease_ms) => {
                let worker = client.as_str().into();
                let handlers = vec!["echo".into()];
                let claim = Op::Claim(Claim {
                    worker,
                    queues: vec![],
                    handlers,
                    max_jobs: 1,
                    lease_ms: Millis(*lease_ms),
                    round_robin: false,
                    terms: Default::default(),
                });
                let claimed_by = self.cluster.request(node, claim)?;
                self.workers.insert(client.clone(), Worker { claimed_by, lease: None });
                return Ok(());
            }
            Request::Ack(client) => {
                let Some((job, token)) = self.workers.get(client).and_then(|w| w.lease) else {
                    return unexpected(format!("{client} has no job"));
                };
                let ack = Ack::new(job, token, Bytes::new());
                self.cluster.request(node, Op::Ack(Acks { acks: vec![ack] }))?;
                return Ok(());
            }
            Request::Write(value) => {
                let put = Put { key: REGISTER_KEY.into(), value: value.to_string().into(), ..Put::default() };
                self.cluster.request_keys(node, raftdeck_keys::Op::Do(Action::Put(put)))?;
                return Ok(());
            }
            Request::Read => Control::Read,
            Request::Transfer(target) => Control::Transfer(*target),
            Request::Add { node: new, learner } => {
                if self.cluster.replica(*new).is_none() {
                    self.cluster.join(*new)?;
                }
                Control::Change(Change::Add { node: *new, address: Bytes::new(), promote: !learner })
            }
            Request::Remove(old) => Control::Change(Change::Remove { node: *old }),
            Request::Voters(voters) => Control::Change(Change::Voters(voters.clone())),
            Request::Compact => Control::Compact,
        };
        self.cluster.control(node, change)?;
        Ok(())
    }

    /// Sends a session's next call, or resends an earlier one. The call submits a job whose payload names the call.
    fn call(&mut self, node: NodeId, client: &str, again: Option<u64>) -> Result<(), Stop> {
        let Some((session, id)) = self.sessions.get_mut(client).and_then(|s| s.id.map(|id| (s, id))) else {
            return unexpected(format!("{client} has no session"));
        };
        let seq = again.unwrap_or(session.calls + 1);
        if seq == 0 || seq > session.calls + 1 {
            return unexpected(format!("{client} has made {} calls", session.calls));
        }
        session.calls = session.calls.max(seq);
        self.cluster.call(node, submit(format!("{client}{seq}").into()), Some(SessionCall { session: id, seq }))?;
        Ok(())
    }

    /// Performs a scenario's action on a node, such as a crash or a disk fault.
    fn apply_node_action(&mut self, action: NodeAction, node: NodeId) -> Result<(), Stop> {
        match action {
            NodeAction::Timeout => self.cluster.time_out(node)?,
            NodeAction::Crash => self.cluster.crash(node),
            NodeAction::Reset => self.cluster.reset(node),
            NodeAction::Start => self.cluster.start(node)?,
            NodeAction::Pause => self.cluster.pause(node),
            NodeAction::Resume => self.cluster.resume(node)?,
            NodeAction::Hold => self.cluster.hold_disk(node),
            NodeAction::Release => self.cluster.release_disk(node),
            NodeAction::Fill => self.cluster.set_low_disk(node, true),
            NodeAction::Free => self.cluster.set_low_disk(node, false),
            NodeAction::Join => self.cluster.join(node)?,
            NodeAction::Fail => {
                self.cluster.sync_mark(node); // Sync the mark now, so that the failing sync is the log's.
                self.drive(node).fail_nth(Operation::Sync, 1);
            }
            NodeAction::Tear => self.crash_for_damage(node).shorten("log.db-wal", 0),
            NodeAction::Corrupt => {
                corruption::break_finished_jobs(self.cluster.damage(node, true).expect("the node exists"));
            }
            NodeAction::Flip => {
                self.cluster.acknowledged().iter().for_each(|job| _ = self.cluster.flip_job(node, *job));
            }
            NodeAction::Wipe => self.crash_for_damage(node).wipe(),
            NodeAction::Lose => self.crash_for_damage(node).lose(),
        }
        Ok(())
    }

    fn set_clock(&mut self, node: NodeId, setting: ClockSetting) {
        let (rate, ahead_ms) = self.clocks.entry(node).or_insert((100, 0));
        match setting {
            ClockSetting::Ahead(ms) => *ahead_ms = ms,
            ClockSetting::Rate(percent) => *rate = percent,
        }
        // At twice the speed, a tick is half as long.
        self.cluster.set_clock(node, 10_000 / *rate, *ahead_ms);
    }

    fn drive(&self, node: NodeId) -> &Drive {
        self.cluster.drive(node).expect("the node exists")
    }

    /// Crashes a node, and returns its drive for the caller to damage.
    fn crash_for_damage(&mut self, node: NodeId) -> &Drive {
        self.cluster.damage(node, false).expect("the node exists")
    }

    /// Changes one of the network's conditions.
    fn set_condition(&mut self, condition: Condition) {
        let mut conditions = self.cluster.conditions().clone();
        match condition {
            Condition::Loss(percent) => conditions.loss = f64::from(percent) / 100.0,
            Condition::Duplicate(percent) => conditions.duplicate = f64::from(percent) / 100.0,
            Condition::Replay(percent) => conditions.replay = f64::from(percent) / 100.0,
            Condition::Delay(minimum, maximum) => {
                conditions.delay_us = self.base_delay_us + minimum..=self.base_delay_us + maximum;
            }
        }
        self.cluster.set_conditions(conditions);
    }

    fn show(&self, view: View) -> Vec<String> {
        let ids = self.cluster.ids().into_iter();
        let each = |line: fn(NodeId, Option<&Replica>) -> String| -> Vec<String> {
            ids.map(|id| line(id, self.cluster.replica(id))).collect()
        };
        match view {
            View::Status => each(transcript::status),
            View::Log => each(transcript::log),
            View::Members => each(transcript::members),
            View::Followers(node) => transcript::followers(node, self.cluster.replica(node)),
        }
    }

    /// Returns the events since the last call as transcript lines, and saves the answers for later expectations.
    fn take_transcript(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for (at_us, event) in self.cluster.take_events() {
            lines.extend(transcript::line(&event).map(|line| format!("{:>8.1} {line}", at_us as f64 / 1000.0)));
            match event {
                ClusterEvent::Answered(ticket, answer) => {
                    if let Some(Ok(applied)) = &answer {
                        self.save_reply(ticket, &applied.reply);
                    }
                    self.answers.insert(ticket.0, answer_of_operation(answer.as_ref()));
                }
                ClusterEvent::ControlAnswered(ticket, answer) => {
                    self.answers.insert(ticket.0, answer_of(answer.as_ref(), |_| false));
                }
                ClusterEvent::Observed(..) | ClusterEvent::DiskFailed(..) => {}
            }
        }
        lines
    }

    /// Saves the session id or lease from a reply, for the client's next request.
    fn save_reply(&mut self, ticket: Ticket, reply: &Reply) {
        match reply {
            Reply::SessionOpened { session } => {
                let opened = self.sessions.values_mut().filter(|s| s.opened_by == ticket);
                opened.for_each(|s| s.id = Some(*session));
            }
            Reply::Claimed(jobs) => {
                let claimed = self.workers.values_mut().filter(|w| w.claimed_by == ticket);
                claimed.for_each(|w| w.lease = jobs.first().map(|job| (job.id, job.token)));
            }
            _ => {}
        }
    }
}

impl World for Simulated {
    type Host = SimulatedHost;

    fn host(&mut self, node: NodeId) -> Result<SimulatedHost, Stop> {
        Ok(self.programs.host(node, self.cluster.now_us()))
    }

    fn act(&mut self, command: &Statement) -> Result<Vec<String>, Stop> {
        let mut lines = Vec::new();
        match command {
            Statement::Run(us) => {
                let until_us = self.cluster.now_us() + us;
                while !self.advance(until_us)? {}
            }
            Statement::Load(jobs) => {
                // A rate of 0 jobs per second turns the load off.
                let interval_us = 1_000_000_u64.checked_div(*jobs);
                self.load = interval_us.map(|interval_us| (interval_us, self.cluster.now_us() + interval_us));
            }
            Statement::Ask(node, request) => self.ask(*node, request)?,
            Statement::Cut { left, right, one_way, traffic } => {
                let others = || self.cluster.ids().into_iter().filter(|id| !left.contains(id)).collect();
                let right = if right.is_empty() { others() } else { right.clone() };
                for (from, to) in left.iter().flat_map(|from| right.iter().map(move |to| (*from, *to))) {
                    self.cluster.cut_one_way(from, to, *traffic);
                    if !one_way {
                        self.cluster.cut_one_way(to, from, *traffic);
                    }
                }
            }
            Statement::Shell(line) => self.shell(line)?,
            Statement::Heal => self.heal()?,
            Statement::Clog(from, to, traffic) => self.cluster.clog(*from, *to, *traffic),
            Statement::Forge(from, to, forgery) => self.cluster.forge(*from, *to, *forgery)?,
            Statement::Unclog(from, to, arrival) => {
                let waited = self.cluster.unclog(*from, *to, *arrival);
                lines.extend(waited.iter().map(|e| format!("{from} -> {to} {}", transcript::message(e))));
            }
            Statement::Network(condition) => self.set_condition(*condition),
            Statement::Do(action, nodes) => nodes.iter().try_for_each(|node| self.apply_node_action(*action, *node))?,
            Statement::Clock(node, setting) => self.set_clock(*node, *setting),
            Statement::Disk(node, write_us) => self.cluster.slow_disk(*node, *write_us),
            Statement::Age(node, index) => {
                self.crash_for_damage(*node);
                if !self.cluster.restore_replaced_entry(*node, Index(*index)) {
                    return unexpected(format!("{node} has never replaced entry {index}"));
                }
            }
            Statement::Show(view) => lines.extend(self.show(*view)),
            Statement::MoveLeader(..) => return unexpected("this cluster has one group"),
            // The `Player` handles these itself.
            Statement::Cluster { .. }
            | Statement::Until(..)
            | Statement::Lead(_)
            | Statement::Spawn(_)
            | Statement::End { .. }
            | Statement::Let(..)
            | Statement::Expect(_)
            | Statement::Lesson(_) => {}
        }
        lines.extend(self.take_transcript());
        Ok(lines)
    }

    fn pass(&mut self, until_us: u64) -> Result<Vec<String>, Stop> {
        self.advance(until_us)?;
        Ok(self.take_transcript())
    }

    fn now_us(&self) -> u64 {
        self.cluster.now_us()
    }

    fn nodes(&mut self) -> Nodes {
        self.cluster.ids().into_iter().map(|id| (id, self.cluster.status(id))).collect()
    }

    fn answer(&mut self, client: u64) -> Option<Answer> {
        self.answers.get(&client).cloned()
    }

    fn lead(&mut self, node: NodeId, leader: Option<NodeId>) -> Result<(), Stop> {
        match leader {
            None => self.cluster.time_out(node)?,
            Some(leader) => {
                self.cluster.with_internal_tickets(|cluster| cluster.control(leader, Control::Transfer(node)))?;
            }
        }
        Ok(())
    }
}

fn submit(payload: Bytes) -> Op {
    Op::Submit(Submit::of(vec![NewJob { handler: "echo".into(), payload: payload.into(), ..NewJob::default() }]))
}

fn answer_of_operation(answer: Option<&Result<Applied, Refused>>) -> Answer {
    answer_of(answer, |applied| applied.reply.refusal().is_some())
}

/// Classifies the answer to a client. `answer` is `None` if the node crashed.
fn answer_of<T: fmt::Debug>(answer: Option<&Result<T, Refused>>, is_refusal: impl Fn(&T) -> bool) -> Answer {
    let state = match answer {
        None | Some(Err(Refused::Unknown)) => RequestState::Unknown,
        Some(Ok(answer)) if !is_refusal(answer) => RequestState::Done,
        Some(Ok(_) | Err(_)) => RequestState::Refused,
    };
    Answer { state, reply: format!("{answer:?}") }
}
