//! Counts what one job costs a node, from its submit until both databases have it. The node is the only voter, so its
//! state has its own copy of a payload. The figures are independent of the machine. Run with `--nocapture` to see them.
//!
//! The allocations are those of Rust code, the simulated disk included. SQLite's own are not counted.

#[expect(dead_code, reason = "the tests of the scheduler use the rest")]
#[path = "../../../replica/tests/replica/host.rs"]
mod host;
mod quiet;

use bytes::Bytes;
use raftdeck_jobs::{Ack, Acks, Claim, JobId, LeaseToken, NewJob, Op, Submit};
use raftdeck_replica::{
    group::{self, LogCompaction},
    scheduler::Proposal,
    storage::{LOG, STATE},
};
use raftdeck_sim::disk::vfs::{Drive, Operation};
use raftdeck_state_machine::LogFormat;
use raftdeck_types::{LogTime, Millis};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};

use self::host::DISK;

type Host = host::Host<Drive>;

/// The number of jobs in each request.
const BATCH: usize = 8;

#[derive(Debug)]
struct Cost {
    pages: f64,
    flushes: f64,
    allocations: f64,
}

/// Each budget is a payload size, a number of jobs, and the maximum cost per job.
const BUDGETS: [(usize, usize, Cost); 4] = [
    (200, 2_048, Cost { pages: 1.0, flushes: 0.42, allocations: 36.0 }),
    (2 << 10, 1_024, Cost { pages: 3.2, flushes: 0.43, allocations: 47.0 }),
    (16 << 10, 512, Cost { pages: 14.5, flushes: 0.52, allocations: 49.0 }),
    (256 << 10, 32, Cost { pages: 205.0, flushes: 1.0, allocations: 60.0 }),
];

fn random_payloads(sizes: impl IntoIterator<Item = usize>) -> Vec<Bytes> {
    let mut rng = StdRng::seed_from_u64(1);
    let payload = |bytes| {
        let mut payload = vec![0; bytes];
        rng.fill_bytes(&mut payload);
        payload.into()
    };
    sizes.into_iter().map(payload).collect()
}

fn apply(host: &mut Host, op: impl Into<group::GroupOp>) {
    let ticket = host.ask(Proposal::of(op.into()).into());
    host.end_state_tasks();
    host.responses.remove(&ticket).unwrap().unwrap();
}

fn pass_time(host: &mut Host, ms: u64) {
    host.now_ms += ms;
    host.scheduler.tick(1, false, LogTime(host.now_ms), DISK);
    host.run();
    host.end_state_tasks();
}

fn node() -> Host {
    let mut host = Host::on(Drive::new(1), 8 << 20, LogCompaction::default());
    apply(&mut host, group::GroupOp::Upgrade(LogFormat::NEWEST));
    pass_time(&mut host, 1_000);
    host
}

fn run_jobs(host: &mut Host, payloads: &[Bytes]) {
    let mut ids = (1..).map(JobId);
    for batch in payloads.chunks(BATCH) {
        let job =
            |payload: &Bytes| NewJob { handler: "echo".into(), payload: payload.clone().into(), ..NewJob::default() };
        apply(host, Op::Submit(Submit::of(batch.iter().map(job).collect())));
        let claim = Claim {
            worker: "w".into(),
            queues: Vec::new(),
            handlers: vec!["echo".into()],
            max_jobs: BATCH as u32,
            lease_ms: Millis(60_000),
            round_robin: false,
            terms: Default::default(),
        };
        apply(host, Op::Claim(claim));
        let token = LeaseToken(host.last_entry());
        let acks = ids.by_ref().take(batch.len()).map(|job| Ack::new(job, token, Bytes::new()));
        apply(host, Op::Ack(Acks { acks: acks.collect() }));
        pass_time(host, 10);
    }
    pass_time(host, 1_000);
    assert_eq!(number(host, "select count(*) from finished"), payloads.len());
}

fn number(host: &Host, sql: &str) -> usize {
    host.opened.state.query_row(sql, [], |row| row.get::<_, u32>(0)).unwrap() as usize
}

fn cost_of(payload_bytes: usize, jobs: usize) -> Cost {
    let payloads = random_payloads(vec![payload_bytes; jobs]);
    let mut host = node();
    let allocations = allocation_counter::measure(|| run_jobs(&mut host, &payloads)).count_total;
    // Recording disk operations allocates memory, so it needs a separate run.
    let mut host = node();
    host.files.watched();
    run_jobs(&mut host, &payloads);
    let mut cost = Cost { pages: 0.0, flushes: 0.0, allocations: allocations as f64 / jobs as f64 };
    let share = 1.0 / jobs as f64;
    for (operation, file) in host.files.watched() {
        match operation {
            Operation::Sync => cost.flushes += share,
            // A write-ahead log takes two writes per page: the header and the page itself.
            Operation::Write if file.ends_with("-wal") => cost.pages += share / 2.0,
            Operation::Write if file == LOG || file == STATE => cost.pages += share,
            _ => {}
        }
    }
    cost.pages += host.opened.log_store.segments().usage().bytes as f64 / 4096.0 * share;
    cost
}

#[test]
fn a_job_of_each_size_stays_within_its_budget() {
    let mut exceeded = Vec::new();
    for (payload_bytes, jobs, budget) in BUDGETS {
        let cost = cost_of(payload_bytes, jobs);
        println!("{payload_bytes} bytes: {cost:.2?}");
        if cost.pages > budget.pages || cost.flushes > budget.flushes || cost.allocations > budget.allocations {
            exceeded.push(format!("{payload_bytes} bytes: expected at most {budget:?}, got {cost:.2?}"));
        }
    }
    assert!(exceeded.is_empty(), "{exceeded:#?}");
}

#[test]
fn payloads_fill_their_pages_and_are_read_back_whole() {
    const JOBS: usize = 256;
    let used_bytes =
        |host: &Host| number(host, "select page_count * page_size from pragma_page_count, pragma_page_size");
    let mut without_payloads = node();
    run_jobs(&mut without_payloads, &random_payloads([0; JOBS]));
    let mut rng = StdRng::seed_from_u64(2);
    let mixed = Vec::from_iter((0..JOBS).map(|_| rng.random_range(1_024..9_000)));
    let equal = [1_024, 1_200, 1_400, 2_048, 2_800, 4_050, 4_096, 5_500, 6_200, 8_160, 8_192, 12_300, 16_384];
    for sizes in equal.into_iter().map(|bytes| vec![bytes; JOBS]).chain([mixed]) {
        let payloads = random_payloads(sizes.clone());
        let mut host = node();
        run_jobs(&mut host, &payloads);
        let ratio = (used_bytes(&host) - used_bytes(&without_payloads)) as f64 / sizes.iter().sum::<usize>() as f64;
        println!("{:?}: {ratio:.2}", &sizes[..2]);
        assert!(ratio <= 1.3, "payloads of {:?} take {ratio:.2} times their size", &sizes[..2]);
        for (id, payload) in (1..).map(JobId).zip(payloads) {
            assert_eq!(
                host.opened.state_store.job(&host.opened.state, id).unwrap().unwrap().payload.to_bytes(),
                payload
            );
        }
    }
}
