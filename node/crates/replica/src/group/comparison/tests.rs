use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{
    Ack, Acks, CatchUp, Claim, ClockChange, Cron, Deliver, IfExists, JobId, JobOption, LeaseToken, LockReading,
    Message, MessageKind, NewJob, Op as JobOp, Overlap, Parents, PauseQueue, Purge, QueueLimits, Rate, Readings,
    Register, Relay, Schedule, SetLimits, SetSchedule, Submit, Unique, Until, limits::TICK_MOVES_MAX,
};
use raftdeck_keys::{Action, Alarm, AlarmKind, Delete, LeaseId, Op as KeyOp, Put, Span};
use raftdeck_placement::{Op as PlacementOp, Table, Zone};
use raftdeck_state_machine::{Call, LogFormat, digest};
use raftdeck_types::{Millis, Stamp, WallTime};

use super::*;
use crate::group::{Command, GroupOp, Machine};

/// Operations that put a row into every table, one a second. The first job is claimed by entry 3.
fn operations() -> Vec<GroupOp> {
    let job =
        |queue: &str| NewJob { queue: queue.into(), handler: "h".into(), payload: "p".into(), ..NewJob::default() };
    let keyed = NewJob { idempotency_key: Some("i".into()), ..job("a") };
    let unique =
        Unique { key: "u".into(), until: Until::Time { period_ms: Millis(60_000) }, if_exists: IfExists::default() };
    let weight = JobOption::Weight { weight: 2, turn: 0 };
    let options = vec![JobOption::Unique(unique), JobOption::Key("k".into()), weight, JobOption::Batch("b".into())];
    let limits = QueueLimits { rate: Some(Rate { jobs: 9, period_ms: Millis(60_000) }), ..QueueLimits::default() };
    let claim = Claim {
        worker: "w".into(),
        queues: vec!["a".into()],
        handlers: vec!["h".into()],
        max_jobs: 1,
        lease_ms: Millis(60_000),
        round_robin: false,
        terms: Default::default(),
    };
    let after = JobOption::After { job: JobId(1), if_failed: Default::default() };
    // A signal is stored only if one entry cannot bring it to all children.
    let children = TICK_MOVES_MAX as usize + 1;
    let watch = Message { kind: MessageKind::Watch, parent: JobId(1), child: JobId(u64::MAX), state: None };
    let schedule = Schedule {
        expression: "* * * * * *".into(),
        cron: Cron::parse("* * * * * *").unwrap(),
        zone: raftdeck_jobs::Zone::default(),
        clock_change: ClockChange::default(),
        job: job("s"),
        overlap: Overlap::default(),
        catch_up: CatchUp::default(),
        catch_up_ms: Millis(60_000),
        jitter_ms: Millis::ZERO,
        start_ms: None,
        end_ms: None,
        extras: Default::default(),
    };
    let jobs = [
        JobOp::SetLimits(SetLimits { queue: "a".into(), limits }),
        JobOp::Submit(Submit::with_options(vec![(keyed, options)])),
        JobOp::Claim(claim),
        JobOp::Submit(Submit::with_options(vec![(job("c"), vec![after]); children])),
        JobOp::Deliver(Deliver(vec![watch])),
        JobOp::Ack(Acks { acks: vec![Ack::new(JobId(1), LeaseToken(3), "r".into())] }),
        JobOp::SetSchedule(SetSchedule { name: "s".into(), schedule: Box::new(schedule), replace: false }),
        JobOp::Tick,
        JobOp::Submit(Submit::of(vec![job("d")])),
        JobOp::PauseQueue(PauseQueue { queue: "c".into(), paused: true }),
        JobOp::Register(Register {
            worker: "w".into(),
            handlers: vec!["h".into()],
            labels: BTreeMap::new(),
            stopping: false,
            tasks: Vec::new(),
        }),
        JobOp::Purge(Purge { queue: None, state: None, older_than_ms: Millis::ZERO }),
        JobOp::OPEN_SESSION,
    ];
    let keys = [
        KeyOp::Grant { lease: LeaseId(5), ttl_s: 60 },
        KeyOp::Do(Action::Put(Put { key: "k".into(), value: "v".into(), lease: LeaseId(5), ..Put::default() })),
        KeyOp::Alarm { alarm: Alarm { member: 1, kind: AlarmKind::NoSpace }, is_raised: true },
    ];
    let change = raftdeck_users::Change::Set { role: raftdeck_users::Role::Worker, queues: ["a".into()].into() };
    let table = Table::new(&[1, 2, 3].map(|id| (NodeId(id), Zone(id))).into(), 2, 3).unwrap();
    let others =
        [GroupOp::Users(Box::new(raftdeck_users::Op { user: "u".into(), change })), PlacementOp::Create(table).into()];
    jobs.into_iter().map(GroupOp::from).chain(keys.map(GroupOp::from)).chain(others).collect()
}

/// Operations for the tables of shares, charges, rotations and sweeps.
fn operations_of_teams() -> [JobOp; 4] {
    let job = |number: u32| {
        let key = raftdeck_jobs::Name::from(number.to_string());
        let unique = Unique {
            key: key.clone(),
            until: Until::Time { period_ms: Millis(60_000) },
            if_exists: IfExists::default(),
        };
        (NewJob { handler: "h".into(), ..NewJob::default() }, vec![JobOption::Unique(unique), JobOption::Key(key)])
    };
    let submit = JobOp::Submit(Submit::with_options((0..raftdeck_jobs::limits::STEP_MOVES_MAX).map(job).collect()));
    let handlers = vec!["h".into()];
    let limits = QueueLimits { running_per_key: Some(2), ..QueueLimits::default() };
    let share = raftdeck_jobs::Share { memory_bytes: None, jobs: Some(1) };
    [
        submit,
        JobOp::Claim(Claim {
            worker: "w".into(),
            queues: Vec::new(),
            handlers,
            max_jobs: 1,
            lease_ms: Millis(60_000),
            round_robin: true,
            terms: Default::default(),
        }),
        JobOp::SetLimits(SetLimits { queue: "default".into(), limits }),
        JobOp::SetShare(raftdeck_jobs::SetShare { user: "u".into(), share }),
    ]
}

#[test]
fn the_same_entries_give_the_same_hashes_in_every_build_of_a_format() {
    let mut machine = Machine::new();
    let mut unused: BTreeSet<&str> = machine.tables().iter().map(|table| table.schema().table).collect();
    let mut hashes = Vec::new();
    for (index, op) in (1..).zip(operations()) {
        machine.apply(index, &Command::of(Stamp(index * 1000), op, None));
        hashes.push(hash(&machine).hash);
        for changes in machine.take_changes().tables.iter().filter(|changes| !changes.put.is_empty()) {
            unused.remove(changes.schema.table);
        }
    }
    // Only entries of format 4 or later use the other tables.
    let fence = JobOption::Fence { lock: "l".into(), token: 1 };
    let submit = Submit::with_options(vec![(NewJob { handler: "h".into(), ..NewJob::default() }, vec![fence])]);
    let lock = Some(LockReading { oldest: 1, index: machine.applied() });
    for op in [
        JobOp::Submit(Submit { read: Some(Readings { lock, ..Readings::default() }), ..submit }).into(),
        JobOp::Relay(Relay::Keep { event: "e".into(), groups: vec![2] }).into(),
        GroupOp::from(PlacementOp::Found(raftdeck_raft::Origin::new(0, 1, NodeId(1)))),
    ] {
        machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, op, None));
    }
    let delete = Action::Delete(Delete { span: Span::prefix(""), returns_previous: true });
    for op in [KeyOp::Pieces { work: 1 }.into(), KeyOp::Do(delete).into(), GroupOp::from(JobOp::Tick)] {
        machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, op, None));
    }
    machine.apply(
        machine.applied() + 1,
        &Command { elapsed_ms: Some(Millis(7)), ..Command::of(Stamp(99_000), JobOp::Tick, None) },
    );
    let parent = machine.service().jobs.live().last().unwrap().id;
    let child = (NewJob::default(), vec![JobOption::After { job: parent, if_failed: Default::default() }]);
    let parents = Parents { results: [(parent, "r".into())].into(), ..Parents::default() };
    let submit = Submit {
        jobs: vec![child],
        read: Some(Readings { parents, ..Readings::default() }),
        import: None,
        declared_through: None,
    };
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, JobOp::Submit(submit), None));
    let long = Put { key: "long".into(), value: vec![7; 1000].into(), ..Put::default() };
    while machine.service().keys.in_flight().is_some() {
        machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, JobOp::Tick, None));
    }
    let no_alarm = KeyOp::Alarm { alarm: Alarm { member: 1, kind: AlarmKind::NoSpace }, is_raised: false };
    for op in [no_alarm, KeyOp::Do(Action::Put(long))] {
        machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, op, None));
    }
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, GroupOp::Upgrade(LogFormat::NEWEST), None));
    let change = raftdeck_users::Change::Grant(raftdeck_users::Grant::of(raftdeck_users::Role::Worker));
    let grant = GroupOp::Users(Box::new(raftdeck_users::Op { user: "u".into(), change }));
    let certificate =
        raftdeck_users::Certificate { kind: raftdeck_users::CertificateKind::Etcd, expires_ms: WallTime::MAX };
    let record =
        raftdeck_users::Op { user: "u".into(), change: raftdeck_users::Change::RecordCertificate(certificate) };
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, GroupOp::Users(Box::new(record)), None));
    for trail in raftdeck_users::audit::Trail::ALL {
        let note = raftdeck_users::audit::Note { trail, request: Vec::new(), records_refusal: true };
        let audited = Call { audit: Some(note.into()), ..Call::of(grant.clone()) };
        machine.apply(machine.applied() + 1, &Command::of_call(Stamp::ZERO, audited));
    }

    let settings = raftdeck_placement::ConfigChange::Settings("s".into());
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, PlacementOp::Configure(settings), None));
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, PlacementOp::Agree("s".into()), None));
    let files = PlacementOp::RecordFiles(raftdeck_placement::RecordedFiles::default());
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, files, None));
    for op in operations_of_teams() {
        machine.apply(machine.applied() + 1, &Command::of_call(Stamp::ZERO, Call::of(op).by("u")));
    }
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, PlacementOp::Hold(true), None));
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, GroupOp::Rewind(Millis(5_000)), None));
    let retire = raftdeck_users::Op { user: "u".into(), change: raftdeck_users::Change::Retire };
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, GroupOp::Users(Box::new(retire)), None));
    let change = raftdeck_jobs::ImportChange::Advance { from_lines: 0, to: raftdeck_jobs::ImportProgress::default() };
    let import = Some(Box::new(raftdeck_jobs::ImportStep { user: "u".into(), id: 1, change }));
    let step = JobOp::Submit(Submit { import, ..Submit::of(Vec::new()) });
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, step, None));
    // The clocks jump a day ahead twice, and each time a schedule runs.
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, PlacementOp::Hold(false), None));
    for days in [1, 2] {
        let tick = Command::of(Stamp(Millis::DAY.times(days).0 + 5_000), JobOp::Tick, None);
        machine.apply(machine.applied() + 1, &Command { elapsed_ms: Some(Millis::ZERO), ..tick });
    }
    let tasks = vec![raftdeck_jobs::Task { handler: "h".into(), queue: "a".into(), ..Default::default() }];
    let register =
        Register { worker: "w".into(), handlers: vec!["h".into()], labels: BTreeMap::new(), stopping: false, tasks };
    machine.apply(machine.applied() + 1, &Command::of(Stamp::ZERO, JobOp::Register(register), None));
    machine.await_epoch(1);
    for changes in machine.take_changes().tables {
        unused.remove(changes.schema.table);
    }
    assert!(unused.is_empty(), "append operations that use the tables {unused:?}");
    assert_eq!(
        (hash(&machine).release, digest(&hashes)),
        (1, 6_343_452_789_019_088_927),
        "Beside an older node, a node of this build would be declared diverged. Raise HASH_FORMAT, unless you have only \
         appended operations to this test. Then put the new pair here."
    );
}
