//! Counts the disk operations of a node before it acknowledges a job.
//!
//! Other tests crash a node and look for missing data. These count flushes: one too few can lose a job, and one too
//! many costs throughput.

use std::collections::BTreeMap;

use raftdeck_jobs::{NewJob, Op, Reply, Submit};
use raftdeck_raft::{Entry, EntryKind, HardState, Index, NodeId, Term, Write, WriteSeq};
use raftdeck_replica::{
    group::Applied,
    storage::{self, Identity, MARK, Opened},
};
use raftdeck_sim::{
    Cluster, ClusterEvent, Options,
    disk::vfs::{Drive, Operation, Survivors},
};

/// The write-ahead log of the log's database, which a commit writes and syncs.
const WAL: &str = "log.db-wal";

/// Returns the operations on the log and the mark, with consecutive duplicates merged.
fn steps(drive: &Drive) -> Vec<(Operation, String)> {
    let mut steps = drive.watched();
    steps.retain(|(_, name)| name != "state.db-wal");
    steps.dedup_by(|later, first| later == first && first.0 == Operation::Write);
    steps
}

fn flush_of(name: &str) -> [(Operation, String); 2] {
    [Operation::Write, Operation::Sync].map(|operation| (operation, name.to_owned()))
}

/// A write of one entry of 200 bytes.
fn write(seq: u64, index: u64, term: u64) -> Write {
    let hard = HardState { term: Term(term), ..HardState::default() };
    let kind = EntryKind::Command(vec![7; 200].into());
    let entry = Entry { index: Index(index), term: Term(term), kind };
    Write { seq: WriteSeq(seq), hard, start: None, from: Index(index), entries: vec![entry], archived: 0 }
}

fn open(drive: &Drive, cluster_id: &str, node: NodeId) -> Opened {
    storage::open(drive, &Identity { cluster_id: cluster_id.into(), node }).unwrap()
}

#[test]
fn an_append_flushes_the_log_once_and_the_mark_follows() {
    let drive = Drive::new(1);
    let Opened { mut log, mut log_store, .. } = open(&drive, "test", NodeId(1));
    drive.watched();
    log_store.append(&mut log, &[write(1, 1, 1)]).unwrap();
    assert_eq!(steps(&drive), [flush_of(WAL), flush_of(MARK)].concat(), "a new term waits for the mark");
    let mut last = 1;
    for batch in [1, 2, 10, 100, 1] {
        let writes: Vec<Write> = (last + 1..=last + batch).map(|index| write(index, index, 1)).collect();
        log_store.append(&mut log, &writes).unwrap();
        assert_eq!(steps(&drive), [&flush_of(WAL)[..], &flush_of(MARK)[..1]].concat(), "a batch of {batch}");
        last += batch;
    }
    let mark = log_store.mark();
    assert!(mark.is_behind());
    mark.sync().unwrap();
    mark.sync().unwrap();
    assert_eq!(steps(&drive), flush_of(MARK)[1..], "all batches share one flush of the mark");
}

/// A crash between the log and the mark must not find a log that is shorter than its mark.
#[test]
fn the_mark_is_lowered_before_the_log_is_truncated() {
    let drive = Drive::new(2);
    let Opened { mut log, mut log_store, .. } = open(&drive, "test", NodeId(1));
    log_store.append(&mut log, &[write(1, 1, 1), write(2, 2, 1), write(3, 3, 1)]).unwrap();
    drive.watched();
    log_store.append(&mut log, &[write(4, 2, 2)]).unwrap();
    assert_eq!(steps(&drive), [flush_of(MARK), flush_of(WAL), flush_of(MARK)].concat());
}

/// Returns how often the log was synced, and checks that the mark was written after each sync.
fn flushes(drive: &Drive, when: &str) -> usize {
    let [sync, mark] = [(Operation::Sync, WAL.to_owned()), (Operation::Write, MARK.to_owned())];
    let steps: Vec<_> = steps(drive).into_iter().filter(|step| *step == sync || *step == mark).collect();
    assert!(steps.chunks(2).all(|pair| *pair == [sync.clone(), mark.clone()]), "{when}: {steps:?}");
    steps.len() / 2
}

fn submit() -> Op {
    let job = NewJob { handler: "echo".into(), payload: vec![7; 200].into(), ..NewJob::default() };
    Op::Submit(Submit::of(vec![job]))
}

/// The nodes that would still have an entry after a power failure of all nodes at this moment.
fn nodes_that_keep(cluster: &Cluster, index: Index) -> Vec<NodeId> {
    let keeps = |id: &NodeId| {
        let drive = cluster.drive(*id).unwrap().fork();
        drive.crash(Survivors::None);
        drive.reopen();
        let found = open(&drive, "sim", *id).found;
        let has = found.entries.iter().any(|entry| entry.index == index) || found.start.index >= index;
        has && !found.joins && found.hard.damage.is_none()
    };
    cluster.ids().into_iter().filter(keeps).collect()
}

/// The entries of the submits that were answered since the last call.
fn answered(cluster: &mut Cluster) -> Vec<Index> {
    let done = cluster.take_events().into_iter().filter_map(|(_, event)| match event {
        ClusterEvent::Answered(_, Some(Ok(Applied { index, reply: Reply::Submitted(Ok(_)) }))) => Some(index),
        _ => None,
    });
    done.collect()
}

/// The disks' speeds vary widely, so that every node, including the leader, is sometimes the slowest.
#[test]
fn an_acknowledged_job_is_on_the_disks_of_a_majority() {
    let mut kept_by = BTreeMap::<usize, usize>::new();
    for seed in 1..=6 {
        let options = Options { disk_us: 50..=8_000, ..Options::fault_free(3, seed) };
        let mut cluster = Cluster::new(options).unwrap();
        cluster.run_for(2_000_000).unwrap();
        let leader = cluster.leader().unwrap();
        cluster.take_events();
        for number in 1..=20 {
            cluster.request(leader, submit()).unwrap();
            let mut done = Vec::new();
            while done.is_empty() {
                cluster.step().unwrap();
                done = answered(&mut cluster);
            }
            for index in done {
                let keepers = nodes_that_keep(&cluster, index);
                assert!(keepers.len() >= 2, "seed {seed}, submit {number}: entry {index} is kept by {keepers:?} only");
                *kept_by.entry(keepers.len()).or_default() += 1;
            }
        }
    }
    assert!(
        kept_by.get(&2).is_some_and(|answers| *answers > 20),
        "expected acknowledgements before the last disk was done: {kept_by:?}"
    );
}

/// Adds the flushes of each node since the last call.
fn add_flushes(all: &mut BTreeMap<NodeId, usize>, cluster: &Cluster, when: &str) {
    for id in cluster.ids() {
        *all.entry(id).or_default() += flushes(cluster.drive(id).unwrap(), &format!("{when}, {id}"));
    }
}

#[test]
fn simultaneous_calls_share_their_flushes() {
    let mut cluster = Cluster::new(Options::fault_free(3, 7)).unwrap();
    cluster.run_for(2_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    // The leader writes the first call immediately, and the rest in one batch. A follower may get that batch in two
    // parts, because the number of appends in flight is limited.
    for (calls, of_the_leader, of_followers) in [(1, 1, 1..=1), (50, 2, 2..=3), (1, 1, 1..=1)] {
        let when = format!("{calls} calls");
        cluster.take_events();
        cluster.ids().iter().for_each(|id| drop(cluster.drive(*id).unwrap().watched()));
        for _ in 0..calls {
            cluster.request(leader, submit()).unwrap();
        }
        let (mut flushed, mut done) = (BTreeMap::new(), 0);
        while done < calls {
            cluster.step().unwrap();
            let now = answered(&mut cluster).len();
            if now > 0 && done == 0 {
                add_flushes(&mut flushed, &cluster, &when);
                let nodes = flushed.values().filter(|flushes| **flushes > 0).count();
                assert!(nodes >= 2, "{when}: the first answer came after flushes on only these nodes: {flushed:?}");
            }
            done += now;
        }
        cluster.run_for(20_000).unwrap();
        add_flushes(&mut flushed, &cluster, &when);
        assert_eq!(flushed.remove(&leader), Some(of_the_leader), "{when}");
        assert!(flushed.values().all(|flushes| of_followers.contains(flushes)), "{when}: {flushed:?}");
    }
}
