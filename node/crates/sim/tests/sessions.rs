//! Clients repeat their calls on changing nodes while leaders change. Each call is executed once.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Claim, JobState, NewJob, Op, Reply, SessionCall, SessionRefusal, Submit};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{Applied, Ticket};
use raftdeck_sim::{Cluster, ClusterEvent, NetworkConditions, Options};
use raftdeck_types::Millis;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

const CLIENTS: usize = 3;

/// A client that sends one call at a time, until it is answered.
#[derive(Default)]
struct Client {
    /// The current call, or `None` until a session is open.
    call: Option<SessionCall>,
    op: Option<Op>,
    /// The previous call, which may still arrive.
    before: Option<(SessionCall, Op)>,
}

struct Bench {
    cluster: Cluster,
    rng: StdRng,
    clients: Vec<Client>,
    asked: BTreeMap<Ticket, (usize, Option<SessionCall>)>,
    /// The first answer to each call.
    answers: BTreeMap<(u64, u64), Applied>,
    /// The numbers of repeated answers and of calls that were refused as outdated.
    again: u64,
    overtaken: u64,
}

impl Bench {
    fn new(seed: u64) -> Bench {
        let conditions = NetworkConditions { delay_us: 500..=8_000, loss: 0.02, duplicate: 0.02, replay: 0.0 };
        let options = Options { conditions, disk_us: 100..=4_000, ..Options::fault_free(3, seed) };
        Bench {
            cluster: Cluster::new(options).unwrap(),
            rng: StdRng::seed_from_u64(seed),
            clients: (0..CLIENTS).map(|_| Client::default()).collect(),
            asked: BTreeMap::new(),
            answers: BTreeMap::new(),
            again: 0,
            overtaken: 0,
        }
    }

    fn any_node(&mut self) -> NodeId {
        let any = self.cluster.ids().into_iter().choose(&mut self.rng).unwrap();
        if self.rng.random_bool(0.7) { self.cluster.leader().unwrap_or(any) } else { any }
    }

    fn ask(&mut self, client: usize) {
        let node = self.any_node();
        let Client { call, op, before } = &self.clients[client];
        let (call, op) = match (op, before) {
            (_, Some((call, op))) if self.rng.random_bool(0.2) => (Some(*call), op.clone()),
            (Some(op), _) => (*call, op.clone()),
            (None, _) => (None, Op::OPEN_SESSION),
        };
        let ticket = self.cluster.call(node, op, call).unwrap();
        self.asked.insert(ticket, (client, call));
    }

    fn next_call(&mut self, client: usize, call: SessionCall) {
        // More claims than submits, so that a repeated claim usually finds no further job.
        let op = if self.rng.random_bool(0.4) {
            let name = format!("{}-{}", call.session, call.seq);
            Op::Submit(Submit::of(vec![NewJob { handler: "h".into(), payload: name.into(), ..NewJob::default() }]))
        } else {
            let (worker, handlers) = (format!("w{client}"), vec!["h".into()]);
            Op::Claim(Claim {
                worker: worker.into(),
                queues: vec![],
                handlers,
                max_jobs: 1,
                lease_ms: Millis(3_600_000),
                round_robin: false,
                terms: Default::default(),
            })
        };
        let client = &mut self.clients[client];
        // A claim that got no job may get one when it arrives again. That is not a second answer.
        let is_submit = matches!(client.op, Some(Op::Submit(_)));
        client.before = client.call.zip(client.op.take()).filter(|_| is_submit);
        (client.call, client.op) = (Some(call), Some(op));
    }

    fn take_answers(&mut self) {
        for (_, event) in self.cluster.take_events() {
            let ClusterEvent::Answered(ticket, Some(Ok(applied))) = event else { continue };
            if self.rng.random_bool(0.2) {
                continue; // The answer is lost.
            }
            let (client, call) = self.asked[&ticket];
            match (call, &applied.reply) {
                (None, Reply::SessionOpened { session }) if self.clients[client].call.is_none() => {
                    self.next_call(client, SessionCall { session: *session, seq: 1 });
                }
                (None, _) => {} // A second session, which is not used.
                (Some(_), Reply::SessionRefused(SessionRefusal::Overtaken { .. })) => self.overtaken += 1,
                (Some(call), _) => self.answered(client, call, applied),
            }
        }
    }

    fn answered(&mut self, client: usize, call: SessionCall, applied: Applied) {
        let key = (call.session.0, call.seq);
        match self.answers.get(&key) {
            // No job was claimed: another attempt may have found one.
            Some(Applied { reply: Reply::Claimed(jobs), .. }) if jobs.is_empty() => return,
            Some(first) => {
                self.again += 1;
                assert_eq!(&applied, first, "call {call:?} has two answers");
                return;
            }
            None => self.answers.insert(key, applied),
        };
        self.next_call(client, SessionCall { seq: call.seq + 1, ..call });
    }

    fn run(&mut self, steps: usize, faults: bool) {
        for _ in 0..steps {
            for client in 0..CLIENTS {
                if self.rng.random_bool(0.5) {
                    self.ask(client);
                }
            }
            let node = self.any_node();
            match (self.cluster.is_up(node), self.rng.random_bool(0.05)) {
                (false, _) => self.cluster.start(node).unwrap(),
                (true, true) if faults => self.cluster.crash(node),
                (true, _) => {}
            }
            self.cluster.run_for(5_000).unwrap();
            self.take_answers();
        }
    }
}

#[test]
fn a_call_is_executed_once_however_often_it_is_sent() {
    repeat_calls(5);
}

#[test]
#[ignore = "40 seeds"]
fn a_call_is_executed_once_with_many_seeds() {
    repeat_calls(40);
}

fn repeat_calls(seeds: u64) {
    let (mut calls, mut again, mut overtaken) = (0, 0, 0);
    for seed in 1..=seeds {
        let mut bench = Bench::new(seed);
        bench.run(800, true);
        for id in bench.cluster.ids() {
            bench.cluster.start(id).unwrap();
        }
        // Repeat the last calls until they are answered.
        bench.cluster.set_conditions(NetworkConditions::fault_free());
        let open: Vec<_> = bench.clients.iter().map(|client| client.call.expect("a session is open")).collect();
        while open.iter().any(|call| !bench.answers.contains_key(&(call.session.0, call.seq))) {
            bench.run(10, false);
        }
        for client in &mut bench.clients {
            client.op = None; // The client sends no further call.
        }
        let unanswered: BTreeSet<_> =
            bench.clients.iter().filter_map(|c| c.call).map(|c| (c.session.0, c.seq)).collect();
        bench.cluster.run_for(5_000_000).unwrap();

        let mut made = BTreeSet::new();
        let mut leased = BTreeSet::new();
        for applied in bench.answers.values() {
            match &applied.reply {
                Reply::Submitted(Ok(jobs)) => made.extend(jobs.iter().map(|job| job.id)),
                Reply::Claimed(jobs) => leased.extend(jobs.iter().map(|job| (job.id, job.token))),
                other => panic!("{other:?}"),
            }
        }
        let leader = bench.cluster.leader().expect("there is a leader after healing");
        let machine = bench.cluster.replica(leader).unwrap().machine();
        // A call without an answer may have been executed, but only once.
        let sure = |payload: &[u8]| !unanswered.iter().any(|(s, n)| format!("{s}-{n}").as_bytes() == payload);
        let payloads: Vec<_> = machine.service().jobs.live().map(|job| job.payload.to_bytes()).collect();
        assert_eq!(payloads.iter().collect::<BTreeSet<_>>().len(), payloads.len(), "a job was created twice");
        for job in machine.service().jobs.live().filter(|job| sure(&job.payload.to_bytes())) {
            assert!(made.contains(&job.id), "seed {seed}: no client knows job {}", job.id);
            assert!(matches!(job.state, JobState::Available | JobState::Running));
        }
        let held: BTreeSet<_> =
            machine.service().jobs.live().filter_map(|job| Some((job.id, job.lease.as_ref()?.token))).collect();
        assert!(leased.is_subset(&held), "seed {seed}: {leased:?} {held:?}");
        assert!(held.len() <= leased.len() + unanswered.len(), "seed {seed}: jobs are leased to no worker");
        calls += bench.answers.len() as u64;
        again += bench.again;
        overtaken += bench.overtaken;
    }
    assert!(
        calls > 25 * seeds && again > 5 * seeds / 2 && overtaken > seeds / 2,
        "{calls} calls, {again} again, {overtaken} overtaken"
    );
}

fn claim(handlers: &[&str]) -> Op {
    let handlers = handlers.iter().map(|&handler| handler.into()).collect();
    Op::Claim(Claim {
        worker: "w".into(),
        queues: vec![],
        handlers,
        max_jobs: 1,
        lease_ms: Millis(3_600_000),
        round_robin: false,
        terms: Default::default(),
    })
}

fn submit() -> Op {
    Op::Submit(Submit::of(vec![NewJob { handler: "h".into(), ..NewJob::default() }]))
}

/// The answer to a request, which must be the only one in this time.
fn answer(cluster: &mut Cluster, ticket: Ticket, timeout_us: u64) -> Applied {
    cluster.run_for(timeout_us).unwrap();
    let answers = cluster.take_events().into_iter().filter_map(|(_, event)| match event {
        ClusterEvent::Answered(of, answer) if of == ticket => answer,
        ClusterEvent::Answered(..)
        | ClusterEvent::Observed(..)
        | ClusterEvent::ControlAnswered(..)
        | ClusterEvent::DiskFailed(..) => None,
    });
    answers.last().expect("the request was answered").expect("the request was accepted")
}

fn run_until(cluster: &mut Cluster, done: impl Fn(&Cluster) -> bool) {
    for _ in 0..10_000 {
        if done(cluster) {
            return;
        }
        cluster.run_for(100).unwrap();
    }
    panic!("timed out");
}

/// The log of the next leader has a submit and a claim that it has not applied yet. When the worker sends the claim
/// again, the leader must not answer that there is no job: the job goes to the claim in the log.
#[test]
fn a_repeated_claim_waits_for_the_one_in_the_log_of_a_new_leader() {
    let [n1, n2, n3] = [1, 2, 3].map(NodeId);
    let mut cluster = Cluster::new(Options::fault_free(3, 1)).unwrap();
    cluster.time_out(n1).unwrap();
    cluster.run_for(20_000).unwrap();
    let ticket = cluster.request(n1, Op::OPEN_SESSION).unwrap();
    let Reply::SessionOpened { session } = answer(&mut cluster, ticket, 20_000).reply else { panic!("no session") };
    let call = Some(SessionCall { session, seq: 1 });
    cluster.request(n1, submit()).unwrap();
    cluster.run_for(200_000).unwrap();

    // Another worker takes the first job. The next job and the claim arrive before that is applied.
    let other = cluster.request(n1, claim(&["h", "g"])).unwrap();
    cluster.request(n1, submit()).unwrap();
    cluster.call(n1, claim(&["h"]), call).unwrap();
    // The disks of the others store the first of the three entries, and stall.
    cluster.run_for(800).unwrap();
    cluster.hold_disk(n2);
    cluster.hold_disk(n3);
    let first = answer(&mut cluster, other, 5_000).index;
    // They learn of its commit at the leader's next tick.
    run_until(&mut cluster, |c| [n2, n3].iter().all(|n| c.replica(*n).unwrap().raft().commit() == first));
    cluster.crash(n1);
    cluster.release_disk(n2);
    cluster.release_disk(n3);
    cluster.run_for(1_000).unwrap();

    // One of them is elected, but its disk is slow: no entry of its term is committed.
    run_until(&mut cluster, |cluster| cluster.leader().is_some());
    let next = cluster.leader().expect("there is a new leader");
    cluster.hold_disk(next);
    run_until(&mut cluster, |cluster| cluster.replica(next).unwrap().raft().has_recent_contact());
    let replica = cluster.replica(next).unwrap();
    let (applied, last) = (replica.machine().applied(), replica.raft().log().last().0);
    assert_eq!(
        (applied, last.0),
        (first.0, first.0 + 3),
        "the log ends with the submit, the claim, and the first entry of the new leader"
    );
    let again = cluster.call(next, claim(&["h"]), call).unwrap();
    cluster.release_disk(next);
    let answer = answer(&mut cluster, again, 50_000);
    let Reply::Claimed(jobs) = answer.reply else { panic!("{answer:?}") };
    assert_eq!((answer.index.0, jobs.len()), (first.0 + 2, 1), "the job goes to the claim of the first leader");
}

#[test]
fn a_repeated_call_enters_the_log_once() {
    const PAYLOAD_BYTES: usize = 10_000;
    let [n1, n2, n3] = [1, 2, 3].map(NodeId);
    let mut cluster = Cluster::new(Options::fault_free(3, 1)).unwrap();
    cluster.time_out(n1).unwrap();
    cluster.run_for(20_000).unwrap();
    let ticket = cluster.request(n1, Op::OPEN_SESSION).unwrap();
    let Reply::SessionOpened { session } = answer(&mut cluster, ticket, 20_000).reply else { panic!("no session") };
    let call = Some(SessionCall { session, seq: 1 });
    let job = NewJob { handler: "h".into(), payload: vec![1; PAYLOAD_BYTES].into(), ..NewJob::default() };
    let send = |cluster: &mut Cluster| cluster.call(n1, Op::Submit(Submit::of(vec![job.clone()])), call).unwrap();

    // The call is repeated in the same batch, while it is in the log, and after it was applied.
    cluster.hold_disk(n2);
    cluster.hold_disk(n3);
    cluster.request(n1, submit()).unwrap();
    let mut tickets = vec![send(&mut cluster), send(&mut cluster)];
    cluster.run_for(30_000).unwrap();
    tickets.push(send(&mut cluster));
    let misused_early = cluster.call(n1, submit(), call).unwrap();
    cluster.run_for(30_000).unwrap();
    cluster.release_disk(n2);
    cluster.release_disk(n3);
    cluster.run_for(30_000).unwrap();
    tickets.push(send(&mut cluster));
    let misused_late = cluster.call(n1, submit(), call).unwrap();
    cluster.run_for(30_000).unwrap();

    let mut answers = BTreeMap::new();
    for (_, event) in cluster.take_events() {
        if let ClusterEvent::Answered(ticket, Some(Ok(applied))) = event {
            answers.insert(ticket, applied);
        }
    }
    let first = &answers[&tickets[0]];
    assert!(matches!(first.reply, Reply::Submitted(Ok(_))), "{first:?}");
    assert!(tickets.iter().all(|ticket| answers[ticket] == *first), "{answers:?}");
    for ticket in [misused_early, misused_late] {
        assert_eq!(answers[&ticket].reply, Reply::SessionRefused(SessionRefusal::Reused { session, seq: 1 }));
    }
    let log = cluster.replica(n1).unwrap().raft().log();
    let logged_bytes: usize = log.range(first.index, log.last().0).iter().map(raftdeck_raft::Entry::weight_bytes).sum();
    assert_eq!(logged_bytes / PAYLOAD_BYTES, 1);
}
