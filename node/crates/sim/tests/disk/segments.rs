//! Two groups share segments, and a fault hits each file operation of their history in turn.

use raftdeck_jobs::{JobId, NewJob, Op, Submit};
use raftdeck_raft::{Entry, EntryKind, GroupId, HardState, Index, LogStart, Membership, NodeId, Term, Write, WriteSeq};
use raftdeck_replica::{
    group::{Command, GroupOp},
    storage::{
        self, Files, GroupFiles, Identity, OpenedNode, STATE, StateStore, StorageError,
        rescue::salvage::Scope,
        segments::{self, Limits, Source},
        snapshot::{backup, sealed},
        tasks::{FileTask, GroupDisk, StateDone, StateTask},
    },
};
use raftdeck_sim::disk::vfs::{Drive, Operation, Survivors};
use raftdeck_state_machine::LogFormat;
use raftdeck_types::Stamp;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use self::Step::*;

const GROUPS: usize = 2;
const BUSY: GroupId = GroupId(1);
const IDLE: GroupId = GroupId(2);

/// A segment is full after three large entries.
const LIMITS: Limits = Limits { referred_bytes_min: 512, batch_bytes_min: 1_000, segment_bytes: 4_000 };
const LARGE: usize = 1_500;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Starts both logs in the newest format.
    Begin,
    /// Appends a job with this many bytes to each of these groups, in one batch.
    Append(&'static [GroupId], usize),
    /// Removes the last entry of the busy group, in a new term.
    Truncate,
    /// Appends a large job to the busy group, and compacts what its state has.
    Compact,
    /// Writes the state. Only the jobs of these entries refer to their segments.
    Persist(GroupId, &'static [u64]),
    Freeze,
    Thaw,
    /// Does all that the ledger wants, on a disk that is low or not.
    Collect {
        is_disk_low: bool,
    },
}

const HISTORY: [Step; 24] = [
    Begin,
    Append(&[BUSY, IDLE], LARGE),
    Append(&[BUSY], LARGE),
    Truncate,
    Append(&[IDLE], 10),
    // The busy group's entries 3 to 5 fill the second segment, 6 to 8 the third, and 9 to 11 the fourth.
    Append(&[BUSY], LARGE),
    Append(&[BUSY], LARGE),
    Append(&[BUSY], LARGE),
    Append(&[BUSY], LARGE),
    Append(&[BUSY], LARGE),
    Append(&[BUSY], LARGE),
    Append(&[BUSY], LARGE),
    Persist(BUSY, &[2, 7]),
    Freeze,
    Compact,
    Collect { is_disk_low: false },
    Append(&[BUSY], 10),
    Collect { is_disk_low: true },
    Thaw,
    Persist(IDLE, &[]),
    Collect { is_disk_low: true },
    Append(&[BUSY, IDLE], LARGE),
    Persist(BUSY, &[10, 12]),
    Collect { is_disk_low: true },
];

/// The term, the vote and all entries of each group, including the compacted ones.
type Logs = Vec<(HardState, Vec<Entry>)>;

struct Node<'a> {
    drive: &'a Drive,
    opened: OpenedNode,
    acknowledged: Logs,
    /// The logs as the current step leaves them.
    attempted: Logs,
    is_frozen: bool,
}

fn open(drive: &Drive) -> Result<OpenedNode, StorageError> {
    drive.reopen();
    storage::open_groups(drive, GROUPS, &Identity { cluster_id: "test".into(), node: NodeId(1) })
}

fn position(entry: &Entry) -> LogStart {
    LogStart { index: entry.index, term: entry.term, membership: Membership::from_voters([NodeId(1), NodeId(2)]) }
}

impl Node<'_> {
    fn new(drive: &Drive) -> Node<'_> {
        let opened = open(drive).unwrap();
        opened.log_store.segments().set_limits(LIMITS);
        let logs = vec![Default::default(); GROUPS];
        Node { drive, opened, acknowledged: logs.clone(), attempted: logs, is_frozen: false }
    }

    /// Returns the write that appends an operation, if any, to the attempted log.
    fn write(&mut self, group: GroupId, op: Option<GroupOp>) -> (GroupId, [Write; 1]) {
        let (hard, log) = &mut self.attempted[group.position()];
        let from = Index(log.len() as u64 + 1);
        let kind = op.map(|op| EntryKind::Command(Command::of(Stamp(from.0), op, None).encode()));
        let entries = Vec::from_iter(kind.map(|kind| Entry { index: from, term: hard.term, kind }));
        log.extend(entries.clone());
        (group, [Write { seq: WriteSeq(0), hard: *hard, start: None, from, entries, archived: 0 }])
    }

    fn submit(&mut self, group: GroupId, bytes: usize) -> (GroupId, [Write; 1]) {
        let mut payload = vec![0; bytes];
        StdRng::seed_from_u64(self.drive.operations() + group.0).fill_bytes(&mut payload);
        let job = NewJob { handler: "echo".into(), payload: payload.into(), ..NewJob::default() };
        self.write(group, Some(Op::Submit(Submit::of(vec![job])).into()))
    }

    fn append(&mut self, batch: &[(GroupId, [Write; 1])]) -> Result<(), StorageError> {
        self.opened.log_store.append_groups(&mut self.opened.log, batch)?;
        self.acknowledged.clone_from(&self.attempted);
        self.opened.log_store.mark().sync()
    }

    fn run_state(&mut self, group: GroupId, task: StateTask) -> Result<(), StorageError> {
        let own = &mut self.opened.groups[group.position()];
        let files = GroupFiles { files: self.drive as &dyn Files, group };
        let disk = GroupDisk { group, files, store: &own.state_store, chunk_bytes: 1 << 20 };
        let done = disk.run_state(&mut own.state, task)?;
        assert!(!matches!(done, StateDone::Corrupt(..)), "a failure is taken for corruption: {done:?}");
        Ok(())
    }

    fn persist(&mut self, group: GroupId, referring: &[u64]) -> Result<(), StorageError> {
        let machine = &mut self.opened.groups[group.position()].machine;
        let (_, log) = &self.acknowledged[group.position()];
        let mut sources = Vec::new();
        for entry in &log[machine.applied() as usize..] {
            let EntryKind::Command(command) = &entry.kind else { unreachable!() };
            let first = machine.service().jobs.next_id();
            machine.apply(entry.index.0, &Command::decode(command).unwrap());
            if referring.contains(&entry.index.0) {
                sources.push(Source { index: entry.index, command: command.clone(), jobs: first..JobId(first.0 + 1) });
            }
        }
        let changes = machine.take_changes();
        machine.persisted(&changes);
        let write = StateTask::Write {
            changes: Some(Box::new((changes, position(&log[log.len() - 1])))),
            sources,
            is_disk_low: false,
            deleted_bytes_max: 1 << 20,
            rules: Default::default(),
            finished_bytes_max: None,
            finds_expired: false,
        };
        self.run_state(group, write)
    }

    fn collect(&mut self, is_disk_low: bool) -> Result<(), StorageError> {
        let wanted =
            |node: &Self, group: GroupId| node.opened.groups[group.position()].state_store.segments.wanted(is_disk_low);
        let mut is_done = false;
        while !is_done {
            is_done = true;
            for group in GroupId::all(GROUPS) {
                let wanted = wanted(self, group);
                is_done &= !(wanted.removal || wanted.moves_entries || wanted.moves_payloads);
                if wanted.removal {
                    let files = GroupFiles { files: self.drive as &dyn Files, group };
                    let store = &self.opened.groups[group.position()].state_store;
                    GroupDisk { group, files, store, chunk_bytes: 1 << 20 }.run_file(FileTask::RemoveSegments)?;
                }
                if wanted.moves_entries {
                    self.opened.log_store.move_entries(&mut self.opened.log, group)?;
                }
                if wanted.moves_payloads {
                    self.run_state(group, StateTask::MovePayloads)?;
                }
            }
        }
        if self.is_frozen
            && let Err(error) = sealed::seal(self.drive, STATE, 1 << 20)
        {
            assert!(self.drive.is_dead(), "the frozen database lacks a payload: {error}");
        }
        Ok(())
    }

    fn step(&mut self, step: Step) -> Result<(), StorageError> {
        match step {
            Begin => {
                self.attempted.iter_mut().for_each(|(hard, _)| hard.term = Term(1));
                let batch = [BUSY, IDLE].map(|group| self.write(group, Some(GroupOp::Upgrade(LogFormat::NEWEST))));
                self.append(&batch)
            }
            Append(groups, bytes) => {
                let batch = Vec::from_iter(groups.iter().map(|group| self.submit(*group, bytes)));
                self.append(&batch)
            }
            Truncate => {
                let (hard, log) = &mut self.attempted[BUSY.position()];
                *hard = HardState { term: hard.term.next(), voted_for: Some(NodeId(2)), damage: None };
                log.pop();
                let write = self.write(BUSY, None);
                self.append(&[write])
            }
            Compact => {
                let (group, [write]) = self.submit(BUSY, LARGE);
                let applied = self.opened.groups[BUSY.position()].machine.applied() as usize;
                let start = Some(position(&self.attempted[BUSY.position()].1[applied - 1]));
                self.append(&[(group, [Write { start, ..write }])])
            }
            Persist(group, referring) => self.persist(group, referring),
            Freeze | Thaw => {
                self.is_frozen = matches!(step, Freeze);
                self.run_state(BUSY, if self.is_frozen { StateTask::Freeze } else { StateTask::Thaw })
            }
            Collect { is_disk_low } => self.collect(is_disk_low),
        }
    }
}

/// Runs the history until a step fails, and ends the process. Returns the acknowledged and the attempted logs, and
/// whether the history has ended.
fn run(drive: &Drive, fault: impl FnOnce()) -> (Logs, Logs, bool) {
    let mut node = Node::new(drive);
    fault();
    let has_ended = HISTORY.into_iter().try_for_each(|step| node.step(step)).is_ok() && !drive.is_dead();
    drive.kill();
    (node.acknowledged, node.attempted, has_ended)
}

/// Starts a node, checks that it has one of the two logs of each group and all its payloads, and ends the process.
fn recover(drive: &Drive, acknowledged: &Logs, attempted: &Logs, when: &str) -> Logs {
    let node = open(drive).unwrap_or_else(|error| panic!("{when}: {error}"));
    let mut logs = Logs::new();
    for (at, group) in node.groups.iter().enumerate() {
        let compacted = group.found.start.index.0 as usize;
        let log = (group.found.hard, [&acknowledged[at].1[..compacted], &group.found.entries].concat());
        let lengths = [&log, &acknowledged[at], &attempted[at]].map(|(hard, entries)| (hard, entries.len()));
        assert!(log == acknowledged[at] || log == attempted[at], "{when}: found, acknowledged, attempted: {lengths:?}");
        StateStore::check_all(&group.state).unwrap_or_else(|error| panic!("{when}: {error}"));
        logs.push(log);
    }
    drive.kill();
    assert_eq!(drive.save().into_keys().find(|name| name.contains(".damaged")), None, "{when}");
    logs
}

#[test]
fn a_power_cut_after_any_operation_keeps_the_segments_that_are_needed() {
    let mut rng = StdRng::seed_from_u64(1);
    let whole = Drive::new(1);
    run(&whole, || drop(whole.watched()));
    // Cut the power before and after each operation other than a write, and amid the writes to a segment.
    let operations = whole.watched();
    let matters = |at: usize| {
        operations.get(at).is_none_or(|(what, file)| *what != Operation::Write || file.starts_with(segments::DIRECTORY))
    };
    let points = Vec::from_iter((1..=operations.len()).filter(|done| matters(done - 1) || matters(*done)));
    assert!(points.len() > 100, "only {} power cuts", points.len());
    for point in points {
        let drive = Drive::new(1);
        let (acknowledged, attempted, _) = run(&drive, || drive.kill_after(point as u64));
        let torn = drive.fork();
        drive.crash(Survivors::None);
        recover(&drive, &acknowledged, &attempted, &format!("operation {point}"));
        torn.crash(Survivors::Drawn(&mut rng));
        recover(&torn, &acknowledged, &attempted, &format!("operation {point}, torn"));
    }
}

#[test]
fn what_a_start_finds_in_a_segment_after_a_failed_flush_survives_a_power_cut() {
    for point in 1.. {
        let drive = Drive::new(1);
        let (acknowledged, attempted, has_ended) = run(&drive, || drive.fail_nth(Operation::Sync, point));
        if has_ended {
            return assert!(point > HISTORY.len() as u64, "only {point} flushes");
        }
        let found = recover(&drive, &acknowledged, &attempted, &format!("flush {point}"));
        drive.crash(Survivors::None);
        recover(&drive, &found, &found, &format!("flush {point}, and a power cut"));
    }
}

#[test]
fn a_corrupt_old_entry_costs_no_entry_that_is_only_in_a_segment() {
    let drive = Drive::new(1);
    let mut node = Node::new(&drive);
    for step in [Begin, Append(&[BUSY], LARGE), Append(&[BUSY], LARGE), Persist(BUSY, &[]), Append(&[BUSY], LARGE)] {
        node.step(step).unwrap();
    }
    drive.crash(Survivors::None);
    assert!(drive.flip(&segments::name(1), 500, 0));
    let found = open(&drive).unwrap().groups.remove(0).found;
    assert_eq!((found.hard.damage, &found.entries[..]), (None, &node.acknowledged[0].1[3..]));
}

#[test]
fn an_idle_group_and_a_few_kept_jobs_keep_no_segment_on_a_low_disk() {
    let drive = Drive::new(1);
    let mut node = Node::new(&drive);
    let thaw = HISTORY.iter().position(|step| matches!(step, Thaw)).unwrap();
    HISTORY[..thaw].iter().for_each(|step| node.step(*step).unwrap());
    assert!([1, 3].iter().all(|frozen| segments::list(&drive).unwrap().contains(frozen)));
    HISTORY[thaw..thaw + 3].iter().for_each(|step| node.step(*step).unwrap());
    assert_eq!(segments::list(&drive).unwrap(), []);
    assert_eq!(node.opened.log_store.segments().usage(), Default::default());
}

#[test]
fn a_state_that_is_set_aside_keeps_its_segments_until_it_is_deleted() {
    let drive = Drive::new(1);
    let mut node = Node::new(&drive);
    let freeze = HISTORY.iter().position(|step| matches!(step, Freeze)).unwrap();
    for step in HISTORY[..freeze].iter().chain(&[Compact, Append(&[BUSY], 10)]) {
        node.step(*step).unwrap();
    }
    node.run_state(BUSY, StateTask::MoveAside { bytes_max: u64::MAX }).unwrap();
    node.run_state(BUSY, StateTask::Clear).unwrap();
    node.collect(true).unwrap();
    let exported = backup::export(&[&drive], Scope::SetAside, BUSY, &Drive::new(2)).unwrap().unwrap();
    assert!(exported.losses.is_empty(), "{:?}", exported.losses);
    assert_eq!(exported.machine.service().jobs.live_count(), 8);

    drive.remove("state.db.damaged").unwrap();
    let files = GroupFiles { files: &drive as &dyn Files, group: BUSY };
    let store = &node.opened.groups[0].state_store;
    GroupDisk { group: BUSY, files, store, chunk_bytes: 1 << 20 }.run_file(FileTask::RemoveSegments).unwrap();
    node.collect(true).unwrap();
    assert_eq!(segments::list(&drive).unwrap(), []);
}
