//! Changes that are written to tables, and restoring a machine from them.

use std::collections::BTreeMap;

use raftdeck_types::{LogTime, Millis};

use super::*;
use crate::{
    Changes, IdempotencyEntry, JobOptions, JobRecords, Meta, MissingRecent, Outcome, QueueCounts, RestoreError,
    SessionEntry, Settlement,
};

type MachineError = raftdeck_state_machine::RestoreError<RestoreError>;

/// The rows of the state database.
#[derive(Clone)]
pub(crate) struct Tables {
    pub(crate) applied: u64,
    pub(crate) meta: Option<Meta>,
    pub(crate) jobs: BTreeMap<JobId, Vec<u8>>,
    /// The sum of the digests of withdrawn records.
    pub(crate) withdrawn_digest: u64,
    tables: BTreeMap<&'static str, BTreeMap<Key, Vec<u8>>>,
}

impl Default for Tables {
    fn default() -> Self {
        Self::of_format(LogFormat::NEWEST)
    }
}

impl Tables {
    /// Returns the tables of an empty log.
    pub(crate) fn of_format(format: LogFormat) -> Self {
        let rows = format_rows(format).into_iter();
        let tables = rows.map(|(table, key, record)| (table, BTreeMap::from([(key, record)]))).collect();
        Self { applied: 0, meta: None, jobs: BTreeMap::new(), withdrawn_digest: 0, tables }
    }

    pub(crate) fn write(&mut self, changes: &Changes) {
        self.applied = changes.applied;
        self.meta = Some(changes.meta);
        let withdrawn = &changes.records.withdrawn;
        let records = withdrawn.jobs.iter().filter_map(|id| self.jobs.remove(id));
        let records = records.map(|record| Job::decode(&record).expect("written by encode"));
        let digests = records.filter(|job| job.state.is_final()).map(|job| job.digest());
        self.withdrawn_digest = digests.fold(self.withdrawn_digest, u64::wrapping_add);
        self.withdrawn_digest = self.withdrawn_digest.wrapping_add(withdrawn.unwritten_digest);
        for job in &changes.records.jobs {
            self.jobs.insert(job.id, self.whole(job).encode());
        }
        for table in &changes.tables {
            let rows = self.tables.entry(table.schema.table).or_default();
            table.delete.iter().for_each(|key| drop(rows.remove(key)));
            rows.extend(table.put.iter().cloned());
            rows.retain(|key, _| table.delete_below == 0 || *key >= Key::Number(table.delete_below));
        }
    }

    fn stored(&self, id: JobId) -> Job {
        Job::decode(&self.jobs[&id]).expect("written by encode")
    }

    /// Returns a job with its payload and notes filled in.
    pub(crate) fn whole(&self, job: &Job) -> Job {
        let job = if job.has_evicted_notes() { job.clone().with_notes_of(&self.stored(job.id)) } else { job.clone() };
        if job.absent_bytes == 0 { job } else { job.with_payload_of(&self.stored(job.id)).expect("it was written") }
    }

    pub(crate) fn with_payloads(&self, mut answers: Vec<Answer<Reply>>) -> Vec<Answer<Reply>> {
        for answer in &mut answers {
            let Reply::Claimed(jobs) = &mut answer.reply else { continue };
            jobs.iter_mut().filter(|job| job.absent.is_some()).for_each(|job| job.take_payload(&self.stored(job.id)));
        }
        answers
    }

    /// Returns the results that are kept for children.
    pub(crate) fn results(&self) -> BTreeMap<JobId, Bytes> {
        let result = |(key, record): (Key, Vec<u8>)| {
            let Key::Number(parent) = key else { panic!("a text") };
            (JobId(parent), decode_record(&record).unwrap())
        };
        self.rows(crate::RESULT_TABLE).into_iter().map(result).collect()
    }

    pub(crate) fn rows(&self, table: &str) -> BTreeMap<Key, Vec<u8>> {
        self.tables.get(table).cloned().unwrap_or_default()
    }

    /// Changes the records of a table.
    fn alter<T: Serialize + DeserializeOwned>(&mut self, table: &str, change: impl Fn(&mut T)) {
        for record in self.tables.get_mut(table).unwrap().values_mut() {
            let mut value: T = decode_record(record).unwrap();
            change(&mut value);
            *record = encode_record(&value);
        }
    }

    pub(crate) fn all_jobs(&self) -> impl Iterator<Item = Job> {
        self.jobs.values().map(|bytes| Job::decode(bytes).expect("written by encode"))
    }

    pub(crate) fn live(&self) -> Vec<Job> {
        self.all_jobs().filter(|job| !job.state.is_final()).collect()
    }

    pub(crate) fn restore(&self) -> Result<Machine, MachineError> {
        self.restore_into(Machine::new(), self.live())
    }

    /// Restores into an empty machine that has no format yet.
    pub(crate) fn restore_into(&self, mut machine: Machine, live: Vec<Job>) -> Result<Machine, MachineError> {
        for table in machine.tables() {
            for (key, record) in self.rows(table.schema().table) {
                table.load(key, &record).unwrap();
            }
        }
        let jobs = live.into_iter().map(Arc::new).collect();
        machine.restore(self.applied, &self.meta.expect("written"), JobRecords { jobs, ..JobRecords::default() })
    }
}

/// A machine with jobs, a key, a session and a paused queue, and its tables.
fn filled() -> (Machine, Tables) {
    let mut log = TestLog::new();
    let done = log.running(keyed("k"));
    log.ack(done, "out").unwrap();
    log.running(job());
    let session = log.open_session();
    log.call(session, 1, Op::Cancel(Cancel { job: JobId(1) }));
    log.pause("mail", true).unwrap();
    log.submit(NewJob { delay_ms: Millis(9), payload: "in".into(), ..job() });
    let mut tables = Tables::default();
    tables.write(&log.machine.take_changes());
    (log.machine, tables)
}

#[test]
fn a_job_that_changed_several_times_is_written_once() {
    let mut log = TestLog::new();
    let lease = log.running(job());
    log.ack(lease, "").unwrap();
    let changes = log.machine.take_changes();
    assert_eq!(changes.records.jobs.len(), 1);
    assert_eq!((changes.records.jobs[0].state, changes.applied), (JobState::Completed, 3));
    assert_eq!(log.machine.take_changes().records.jobs, []);
}

#[test]
fn a_finished_job_is_in_memory_until_it_is_persisted() {
    let mut log = TestLog::new();
    let (done, running) = (log.running(job()), log.running(job()));
    log.ack(done, "").unwrap();
    let changes = log.machine.take_changes();
    assert_eq!(log.state(done.job), JobState::Completed);
    log.machine.persisted(&changes);
    assert!(log.jobs().job(done.job).is_none());
    assert_eq!(log.state(running.job), JobState::Running);
}

#[test]
fn the_state_hash_does_not_depend_on_jobs_that_left_memory() {
    let mut log = TestLog::new();
    let lease = log.running(job());
    log.ack(lease, "").unwrap();
    let hash = log.machine.state_hash();
    log.write_all();
    assert_eq!(log.machine.state_hash(), hash);
}

#[test]
fn a_restored_machine_has_the_state_that_was_written() {
    let (machine, tables) = filled();
    let restored = tables.restore().unwrap();
    assert_eq!(restored.state_hash(), machine.state_hash());
    assert_eq!(restored.applied(), machine.applied());
    assert!(restored.service().queues().eq(machine.service().queues()));
    assert_eq!(super::live_payload_bytes(restored.service()), 2);
    assert!(restored.service().paused_queues().eq(["mail"]));
}

#[test]
fn altered_tables_are_refused() {
    let (_, tables) = filled();
    let refusal = |alter: fn(&mut Tables)| {
        let mut tables = tables.clone();
        alter(&mut tables);
        tables.restore().expect_err("refused")
    };
    let hash = |alter| assert!(matches!(refusal(alter), MachineError::Hash { .. }));
    hash(|tables| drop(tables.tables.remove("keys")));
    hash(|tables| tables.alter::<IdempotencyEntry>("keys", |entry| entry.at_ms += Millis(1)));
    hash(|tables| drop(tables.tables.remove("sessions")));
    hash(|tables| tables.alter::<SessionEntry>("sessions", |entry| entry.active_ms += Millis(1)));
    hash(|tables| tables.alter::<SessionEntry>("sessions", |entry| entry.last.as_mut().unwrap().seq += 1));
    hash(|tables| drop(tables.tables.remove("paused")));
    hash(|tables| drop(tables.tables.get_mut("paused").unwrap().insert(Key::Text("other".into()), Vec::new())));
    hash(|tables| tables.meta.as_mut().unwrap().now += Millis(1));
    let cut = refusal(|tables| {
        tables.alter::<SessionEntry>("sessions", |entry| entry.last.as_mut().unwrap().reply.truncate(1));
    });
    assert!(matches!(cut, MachineError::Session { .. }), "{cut}");

    let service = |alter| match refusal(alter) {
        MachineError::Service(error) => error,
        other => panic!("{other}"),
    };
    assert_eq!(
        service(|tables| drop(tables.tables.remove("recent"))),
        RestoreError::Recent(MissingRecent { needed: 1, found: 0 })
    );
    let uncounted = service(|tables| {
        tables.alter::<QueueCounts>("queues", |counts| *counts.get_mut(JobState::Completed) = 0);
    });
    assert_eq!(uncounted, RestoreError::Finished { counted: 0, finished: 1 });
}

#[test]
fn altered_jobs_are_refused() {
    let (_, tables) = filled();
    let refusal = |alter: fn(&mut Vec<Job>)| {
        let mut live = tables.live();
        alter(&mut live);
        tables.restore_into(Machine::new(), live).expect_err("refused")
    };
    assert!(matches!(refusal(|jobs| jobs[0].attempt += 1), MachineError::Hash { .. }));
    let beyond = refusal(|jobs| jobs[0].id = JobId(99));
    assert!(matches!(beyond, MachineError::Service(RestoreError::BeyondNext { .. })));
    let finished = refusal(|jobs| jobs[0].state = JobState::Completed);
    assert!(matches!(finished, MachineError::Service(RestoreError::NotLive { .. })));
    let message = "queue \"default\" counts 1 scheduled jobs, the state database has 0";
    assert_eq!(refusal(|jobs| drop(jobs.pop())).to_string(), message);
}

/// Older releases wrote counts without the latest job states.
#[test]
fn counts_without_the_latest_states_are_read() {
    let counts: QueueCounts = decode_record(&[1, 2, 3]).unwrap();
    let counted = JobState::ALL.map(|state| counts.get(state));
    assert_eq!(counted, [1, 2, 3, 0, 0, 0, 0, 0, 0]);
}

const SETTLED: Settlement =
    Settlement { token: LeaseToken(1), outcome: Outcome::Ack, digest: 0, state: JobState::Completed };

#[test]
fn the_digest_covers_every_field() {
    let mut log = TestLog::new();
    let lease = log.running(job());
    let job = log.job(lease.job).clone();
    let edits: [fn(&mut Job); 23] = [
        |job| job.id.0 += 1,
        |job| job.queue.push('x'),
        |job| job.handler.push('x'),
        |job| job.priority += 1,
        |job| job.payload_digest += 1,
        |job| job.state = JobState::Available,
        |job| job.attempt += 1,
        |job| job.max_attempts += 1,
        |job| job.run_at_ms += Millis(1),
        |job| job.submitted_at_ms += Millis(1),
        |job| job.submit_index += 1,
        |job| job.timeout_ms = Some(Millis(1)),
        |job| job.backoff = Backoff::Polynomial,
        |job| job.lease.as_mut().unwrap().deadline_ms += Millis(1),
        |job| job.cancel_requested = true,
        |job| job.end.result = Bytes::from_static(b"x"),
        |job| job.end.error = Some(String::new()),
        |job| job.end.settled = Some(SETTLED),
        |job| job.end.finished_at_ms = Some(LogTime(1)),
        |job| job.end.finish_seq = Some(1),
        |job| job.history[0].note.push('x'),
        |job| job.history_dropped += 1,
        |job| job.options = JobOptions::new(vec![JobOption::Event("e".into())]),
    ];
    let mut digests = std::collections::BTreeSet::from([job.digest()]);
    for (n, edit) in edits.into_iter().enumerate() {
        let mut edited = job.clone();
        edit(&mut edited);
        assert!(digests.insert(edited.digest()), "edit {n} does not change the digest");
    }
}

#[test]
fn a_job_without_options_has_the_record_of_older_releases() {
    let mut log = TestLog::new();
    let id = log.submit(job()).id;
    let plain = log.job(id).clone();
    let event = JobOption::Event("e".into());
    let waiting = Job { options: JobOptions::new(vec![event]), ..plain.clone() };
    assert_eq!(waiting.encode().len(), plain.encode().len() + 5, "there are options, how many, which, and the name");
    assert_eq!(Job::decode(&plain.encode()), Ok(plain));
    assert_eq!(Job::decode(&waiting.encode()), Ok(waiting));
}

#[test]
fn an_altered_payload_is_refused() {
    let mut log = TestLog::new();
    let id = log.submit(NewJob { payload: "precious".into(), ..job() }).id;
    let mut bytes = log.job(id).encode();
    assert_eq!(Job::decode(&bytes).as_ref(), Ok(log.job(id)));
    let place = bytes.windows(8).position(|window| window == b"precious").unwrap();
    bytes[place] ^= 1;
    let altered = format!("the payload of job {id} does not match its digest");
    assert_eq!(Job::decode(&bytes), Err(crate::DecodeError::Altered(altered)));
}

#[test]
fn a_cold_backlog_takes_little_memory_whatever_its_payloads() {
    let (mut log, mut tables) = (TestLog::new(), Tables::default());
    for n in 0..3_000_u32 {
        log.submit(NewJob { payload: n.to_le_bytes().repeat(500).into(), ..job() });
    }
    let (hash, changes) = (log.machine.state_hash(), log.machine.take_changes());
    tables.write(&changes);
    log.machine.evict(&changes, 0);
    assert!(log.jobs().live_bytes() < 150 * 3_000, "{}", log.jobs().live_bytes());
    assert_eq!((log.machine.state_hash(), super::live_payload_bytes(log.jobs())), (hash, 6_000_000));
    assert!(tables.restore().unwrap().service().live_bytes() < 150 * 3_000 + (1 << 20));

    let mut claimed = log.claim_from(&[], &["h"], 1).remove(0);
    assert_eq!(Vec::from_iter(log.jobs().next_absent(&claimed, 2)), [(JobId(2), 2_000), (JobId(3), 2_000)]);
    claimed.take_payload(&tables.stored(JobId(2)));
    assert!(claimed.absent.is_some(), "that is another payload");
    let mut lookup = log.jobs().look_up(claimed.id, 0);
    lookup.complete(|id| Ok::<_, ()>(Some(tables.stored(id))), |_| Ok(None)).unwrap();
    assert_eq!(lookup.job().map(|job| (job.state, job.payload.len())), Some((JobState::Running, 2_000)));
}
