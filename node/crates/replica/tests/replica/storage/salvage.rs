//! Damages each page of a state database. A salvage returns every job with a good copy, reports the others, and invents none.

use std::{collections::BTreeMap, fs, os::unix::fs::FileExt as _, path::Path};

use raftdeck_jobs::{Cancel, JobId, NewJob, Op, Submit};
use raftdeck_keys::{Action, Put};
use raftdeck_raft::{Entry, EntryKind, GroupId, Index, Term, Write};
use raftdeck_replica::{
    group::{self, Command},
    storage::{
        BACKUP, Directory, Files, Identity, LOG, Opened, Record, STATE,
        rescue::{
            repair::read_copy,
            salvage::{Losses, Scope},
        },
        snapshot::backup,
    },
};
use raftdeck_state_machine::LogFormat;
use raftdeck_test_support::{directory::TestDirectory, released};
use raftdeck_types::Stamp;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio_rusqlite::rusqlite::Connection;

use crate::home::{Home, append, identity, start, write};

const JOBS: u64 = 60;

/// The first byte of a page that holds the rows of a table.
const TABLE_LEAF: u8 = 13;

/// Each job with its payload, encoded.
type Jobs = BTreeMap<JobId, Vec<u8>>;

/// Applies an entry and compacts the log, so that only the state has it.
fn apply(node: &mut Opened, op: impl Into<group::GroupOp>) {
    let index = node.machine.applied() + 1;
    let command = Command::of(Stamp(index), op, None);
    let entry = Entry { index: Index(index), term: Term(3), kind: EntryKind::Command(command.encode()) };
    append(node, &[write(3, vec![entry], index)]);
    node.machine.apply(index, &command);
    let changes = node.machine.take_changes();
    node.state_store.write(&mut node.state, &changes, &start(index, 3)).unwrap();
    node.machine.persisted(&changes);
    append(node, &[Write { start: Some(start(index, 3)), ..write(3, vec![], index + 1) }]);
}

fn random_bytes(rng: &mut StdRng, count: usize) -> Vec<u8> {
    (0..count).map(|_| rng.random()).collect()
}

/// A stopped node with waiting jobs, finished jobs and keys, of sizes that need every kind of page.
fn filled(rng: &mut StdRng) -> Home {
    let home = Home::in_memory();
    let mut node = home.open();
    apply(&mut node, group::GroupOp::Upgrade(LogFormat::NEWEST));
    for job in 1..=JOBS {
        let bytes = if job % 20 == 0 { 11_000 } else { rng.random_range(0..700) };
        let new = NewJob { payload: random_bytes(rng, bytes).into(), ..NewJob::default() };
        apply(&mut node, Op::Submit(Submit::of(vec![new])));
        if rng.random() {
            apply(&mut node, Op::Cancel(Cancel { job: JobId(job) }));
        }
    }
    for (key, bytes) in [("short", 100), ("long", 6_000)] {
        let put = Put { key: key.into(), value: random_bytes(rng, bytes).into(), ..Put::default() };
        apply(&mut node, raftdeck_keys::Op::Do(Action::Put(put)));
    }
    drop(node);
    home
}

/// The jobs that SQLite can read, and that match their checksums.
fn readable(conn: &Connection) -> Jobs {
    (1..=JOBS).map(JobId).filter_map(|job| Some((job, read_copy(conn, &Record::Job(job)).ok()??))).collect()
}

fn state_of(home: &Home) -> Connection {
    Connection::open(home.data().join(STATE)).unwrap()
}

#[derive(Debug)]
struct Page {
    table: String,
    offset: u32,
    bytes: u32,
}

fn pages_of(home: &Home) -> Vec<Page> {
    let conn = state_of(home);
    let mut select = conn.prepare("select name, pgsize, pageno from dbstat").unwrap();
    let pages = select.query_map([], |row| {
        let bytes = row.get(1)?;
        Ok(Page { table: row.get(0)?, offset: (row.get::<_, u32>(2)? - 1) * bytes, bytes })
    });
    pages.unwrap().map(Result::unwrap).collect()
}

/// A copy in which the page is zeroed, is noise, or has one flipped bit.
fn with_damage(home: &Home, page: &Page, rng: &mut StdRng) -> Home {
    let copy = home.copy_to(Home::in_memory());
    let file = fs::File::options().read(true).write(true).open(copy.data().join(STATE)).unwrap();
    let mut bytes = vec![0; page.bytes as usize];
    match rng.random_range(0..3) {
        0 => {}
        1 => bytes = random_bytes(rng, bytes.len()),
        _ => {
            file.read_exact_at(&mut bytes, page.offset.into()).unwrap();
            let used = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at] != 0));
            bytes[used[rng.random_range(0..used.len())]] ^= 1 << rng.random_range(0..8);
        }
    }
    file.write_all_at(&bytes, page.offset.into()).unwrap();
    copy
}

fn salvage(homes: &[&Home]) -> Result<(Jobs, Losses), String> {
    let read_sources = || Vec::from_iter(homes.iter().map(|home| fs::read(home.data().join(STATE)).unwrap()));
    let sources = read_sources();
    let directories = Vec::from_iter(homes.iter().map(|home| Directory::open(&home.data()).unwrap()));
    let directories = Vec::from_iter(directories.iter().map(|directory| directory as &dyn Files));
    let scratch = TestDirectory::in_memory();
    let to = Directory::open(&scratch.path().join("result")).unwrap();
    let exported = backup::export(&directories, Scope::All, GroupId::FIRST, &to).map_err(|error| error.to_string())?;
    let losses = exported.ok_or("there is no result")?.losses;
    backup::seal(&to).map_err(|error| format!("the result fails the check of a snapshot: {error}"))?;
    assert!(read_sources() == sources, "a source has changed");
    Ok((readable(&to.connect(BACKUP).unwrap()), losses))
}

/// Returns the number of lost jobs.
fn check(homes: &[&Home], original: &Jobs) -> Result<usize, String> {
    let (jobs, losses) = salvage(homes)?;
    if let Some(job) = jobs.keys().find(|job| jobs[job] != original[job]) {
        return Err(format!("job {job} is wrong"));
    }
    let missing = Vec::from_iter(original.keys().filter(|job| !jobs.contains_key(job)));
    for copies in homes.iter().map(|home| readable(&state_of(home))) {
        if let Some(job) = missing.iter().find(|job| copies.get(job) == original.get(job)) {
            return Err(format!("job {job} has a good copy"));
        }
    }
    if losses.job_count() != missing.len() as u64 || losses.jobs.iter().any(|job| !missing.contains(&job)) {
        return Err(format!("{missing:?} are missing, but the report is {losses:?}"));
    }
    Ok(missing.len())
}

fn damage_pages(seed: u64, stride: usize) -> Vec<String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let intact = filled(&mut rng);
    let original = readable(&state_of(&intact));
    assert_eq!(original.len() as u64, JOBS);
    let pages = pages_of(&intact);
    let mut failures = Vec::new();
    let mut lost_jobs = 0;
    for page in pages.iter().step_by(stride) {
        let place = format!("seed {seed}, {} at {}", page.table, page.offset);
        let damaged = with_damage(&intact, page, &mut rng);
        match salvage(&[&damaged, &intact]) {
            Ok((jobs, losses)) if jobs == original && losses.is_empty() => {}
            other => failures.push(format!("{place}, on one node: {:?}", other.map(|(_, losses)| losses))),
        }

        let at_same_page = with_damage(&intact, page, &mut rng);
        let same_table = Vec::from_iter(pages.iter().filter(|other| other.table == page.table));
        let in_same_table = with_damage(&intact, same_table[rng.random_range(0..same_table.len())], &mut rng);
        for (nodes, homes) in [
            ("the only node", &[&damaged][..]),
            ("all nodes", &[&damaged, &at_same_page]),
            ("all nodes, at any page of the table", &[&damaged, &in_same_table]),
        ] {
            match check(homes, &original) {
                Ok(lost) => lost_jobs += lost,
                Err(failure) => failures.push(format!("{place}, on {nodes}: {failure}")),
            }
        }
    }
    assert!(lost_jobs > 0, "no damage has hit a job: {failures:#?}");
    failures
}

#[test]
fn a_salvage_returns_every_job_with_a_good_copy() {
    assert_eq!(damage_pages(1, 11).join("\n"), "");
}

#[test]
#[ignore = "every page, with 21 seeds"]
fn a_salvage_returns_every_job_with_a_good_copy_with_many_seeds() {
    assert_eq!(Vec::from_iter((1..=21).flat_map(|seed| damage_pages(seed, 1))).join("\n"), "");
}

/// Returns the failures to find all jobs after one page of the schema is zeroed. It deletes the log, which may have them too.
fn lose_schema_pages(home: &Home) -> Vec<String> {
    home.remove(LOG);
    let schema = Vec::from_iter(pages_of(home).into_iter().filter(|page| page.table == "sqlite_schema"));
    assert!(schema.len() > 1);
    let (original, _) = salvage(&[home]).unwrap();
    assert!(!original.is_empty());
    let lose = |page: &Page| {
        let damaged = home.copy_to(Home::in_memory());
        let file = fs::File::options().write(true).open(damaged.data().join(STATE)).unwrap();
        file.write_all_at(&vec![0; page.bytes as usize], page.offset.into()).unwrap();
        match salvage(&[&damaged]) {
            Ok((jobs, losses)) if jobs == original && losses.job_count() == 0 => None,
            other => Some(format!("{page:?}: {:?}", other.map(|(_, losses)| losses))),
        }
    };
    schema.iter().filter_map(lose).collect()
}

#[test]
fn a_lost_page_of_the_schema_costs_no_job() {
    assert_eq!(lose_schema_pages(&filled(&mut StdRng::seed_from_u64(1))).join("\n"), "");
}

#[test]
fn a_lost_page_of_the_schema_costs_no_job_in_a_copy() {
    let home = filled(&mut StdRng::seed_from_u64(1));
    // This puts the indexes after the tables, as the copy for a snapshot does.
    state_of(&home).execute_batch("vacuum").unwrap();
    assert_eq!(lose_schema_pages(&home).join("\n"), "");
}

/// Returns the failures to save all jobs and keys after one bit is flipped, both at once and after a start of the node.
fn flip_in_schema(intact: &Home, at: usize, bit: u8) -> Vec<String> {
    let original = readable(&state_of(intact));
    let damaged = intact.copy_to(Home::in_memory());
    let mut bytes = fs::read(damaged.data().join(STATE)).unwrap();
    bytes[at] ^= bit;
    fs::write(damaged.data().join(STATE), bytes).unwrap();
    let mut failures = Vec::new();
    for is_started in [false, true] {
        if is_started && damaged.open().machine.applied() > 0 {
            failures.push(format!("bit {bit} at {at}: the node has not noticed"));
        }
        match salvage(&[&damaged]) {
            Ok((jobs, losses)) if jobs == original && losses.is_empty() => {}
            other => {
                failures.push(format!("bit {bit} at {at}: {:?}", other.map(|(jobs, losses)| (jobs.len(), losses))));
            }
        }
    }
    failures
}

#[test]
fn a_schema_with_too_few_rows_is_noticed_and_costs_nothing() {
    let intact = filled(&mut StdRng::seed_from_u64(1));
    let bytes = fs::read(intact.data().join(STATE)).unwrap();
    let mut failures = Vec::new();
    for page in pages_of(&intact).iter().filter(|page| page.table == "sqlite_schema") {
        // The low byte of the number of cells. The first page begins with the header of the file.
        let at = page.offset.max(100) as usize + 4;
        for bit in (0..8).map(|bit| 1 << bit).filter(|bit| bytes[at] & bit != 0) {
            failures.extend(flip_in_schema(&intact, at, bit));
        }
    }
    assert_eq!(failures.join("\n"), "");
}

#[test]
fn a_wrong_root_page_is_noticed_and_costs_nothing() {
    let intact = filled(&mut StdRng::seed_from_u64(1));
    let bytes = fs::read(intact.data().join(STATE)).unwrap();
    let mut failures = Vec::new();
    for table in ["meta", "key_changes", "live", "finished", "payload_pieces"] {
        // The number of the root page is stored just before the definition. Unused space may hold an old copy of both.
        let definition = format!("CREATE TABLE {table} ");
        let at = bytes.windows(definition.len()).rposition(|text| text == definition.as_bytes()).unwrap() - 1;
        failures.extend([1, 2, 64].into_iter().flat_map(|bit| flip_in_schema(&intact, at, bit)));
    }
    assert_eq!(failures.join("\n"), "");
}

fn unpacked(archive: &Path) -> Home {
    let home = Home::in_memory();
    let mut tar = std::process::Command::new("tar");
    tar.arg("-xzf").arg(archive).arg("-C").arg(home.0.path()).args(["--strip-components=1", "cluster"]);
    assert!(tar.status().unwrap().success());
    home
}

#[test]
fn a_lost_page_of_the_schema_costs_no_job_in_the_files_of_any_release() {
    let mut failures = Vec::new();
    for archive in released::files("one-group.tar.gz") {
        let upgraded = unpacked(&archive);
        let log = Connection::open(upgraded.data().join(LOG)).unwrap();
        let cluster_id = log.query_row("select cluster_id from identity", [], |row| row.get(0)).unwrap();
        drop(log);
        let directory = Directory::open(&upgraded.data()).unwrap();
        raftdeck_replica::storage::open(&directory, &Identity { cluster_id, ..identity(1) }).unwrap();
        drop(directory);
        for (form, home) in [("as released", unpacked(&archive)), ("upgraded", upgraded)] {
            let describe = |failure| format!("{}, {form}: {failure}", archive.display());
            failures.extend(lose_schema_pages(&home).into_iter().map(describe));
        }
    }
    assert_eq!(failures.join("\n"), "");
}

/// Gives one row of a table another id, as a flipped bit would, and returns the jobs that the salvage then loses.
fn lost_with_wrong_id(table: &str, id: u16, wrong_id: u16) -> Vec<u64> {
    let home = filled(&mut StdRng::seed_from_u64(1));
    let original = readable(&state_of(&home));
    let mut bytes = fs::read(home.data().join(STATE)).unwrap();
    let encode = |id: u16| if id < 128 { vec![id as u8] } else { vec![0x80 | (id >> 7) as u8, id as u8 & 0x7f] };
    let mut changed = 0;
    for page in pages_of(&home).iter().filter(|page| page.table == table) {
        let page = &mut bytes[page.offset as usize..][..page.bytes as usize];
        let number_at = |page: &[u8], at: usize| usize::from(u16::from_be_bytes([page[at], page[at + 1]]));
        let cells = if page[0] == TABLE_LEAF { number_at(page, 3) } else { 0 };
        for cell in 0..cells {
            // A cell begins with the size of its row, which has one or two bytes. The id follows.
            let start = number_at(page, 8 + 2 * cell);
            let at = start + 1 + usize::from(page[start] >= 0x80);
            if page[at..].starts_with(&encode(id)) {
                page[at..][..encode(id).len()].copy_from_slice(&encode(wrong_id));
                changed += 1;
            }
        }
    }
    assert_eq!(changed, 1);
    fs::write(home.data().join(STATE), bytes).unwrap();
    let (jobs, losses) = salvage(&[&home]).unwrap();
    let lost = Vec::from_iter(original.keys().filter(|job| jobs.get(job) != original.get(job)).map(|job| job.0));
    assert_eq!(losses.listed_ids(), lost);
    lost
}

#[test]
fn a_row_with_a_wrong_id_costs_no_other_job() {
    assert_eq!(lost_with_wrong_id("payloads", 20, 60), [20]);
    assert_eq!(lost_with_wrong_id("payloads", 60, 20), [60]);
    assert_eq!(lost_with_wrong_id("payload_pieces", 20 * 8, 60 * 8), [20]);
}

#[test]
fn a_piece_with_a_wrong_id_keeps_its_place_in_the_payload() {
    for (id, wrong_id) in [(0, 1), (1, 0), (3, 2)] {
        assert_eq!(lost_with_wrong_id("payload_pieces", 60 * 8 + id, 60 * 8 + wrong_id), [0; 0]);
    }
}

#[test]
fn a_bad_byte_in_the_write_ahead_log_costs_no_later_job() {
    let intact = Home::in_memory();
    let mut node = intact.open();
    node.state.execute_batch("pragma wal_checkpoint(truncate); pragma wal_autocheckpoint = 0").unwrap();
    for job in 1..=JOBS {
        let new = NewJob { payload: format!("payload {job:>200}").into(), ..NewJob::default() };
        apply(&mut node, Op::Submit(Submit::of(vec![new])));
    }
    let original = readable(&node.state);
    let with_bad_job = |job: u64| {
        let copy = intact.copy_to(Home::in_memory());
        let path = copy.data().join("state.db-wal");
        let mut wal = fs::read(&path).unwrap();
        let payload = format!("payload {job:>200}");
        // Corrupt every version of the job's page.
        for at in 0..wal.len() {
            if wal[at..].starts_with(payload.as_bytes()) {
                wal[at] ^= 1;
            }
        }
        fs::write(path, wal).unwrap();
        copy
    };
    for is_started_first in [false, true] {
        let [one, other] = [20, 40].map(with_bad_job);
        if is_started_first {
            assert_eq!([&one, &other].map(|home| home.open().machine.applied()), [0, 0], "the states are set aside");
        }
        let (jobs, losses) = salvage(&[&one]).unwrap();
        assert_eq!((jobs.len() as u64, losses.job_count()), (JOBS - 1, 1), "{losses:?}");
        assert!(!jobs.contains_key(&JobId(20)));
        let (jobs, losses) = salvage(&[&one, &other]).unwrap();
        assert!(jobs == original && losses.is_empty(), "{losses:?}");
    }
}

/// Zeroes several blocks of a write-ahead log, one at a time and including the first. Returns the smallest number of
/// jobs that a salvage saved.
fn fewest_jobs_after_a_zeroed_block(intact: &Home, wal: &str) -> usize {
    let blocks = fs::metadata(intact.data().join(wal)).unwrap().len() / 4096;
    let saved_jobs = [0, blocks / 4, blocks / 2].map(|block| {
        let copy = intact.copy_to(Home::in_memory());
        let file = fs::File::options().write(true).open(copy.data().join(wal)).unwrap();
        file.write_all_at(&[0; 4096], block * 4096).unwrap();
        salvage(&[&copy]).unwrap().0.len()
    });
    saved_jobs.into_iter().min().unwrap()
}

#[test]
fn a_zeroed_block_of_the_write_ahead_log_of_the_state_costs_no_later_job() {
    let intact = Home::in_memory();
    let mut node = intact.open();
    node.state.execute_batch("pragma wal_checkpoint(truncate); pragma wal_autocheckpoint = 0").unwrap();
    for _ in 1..=JOBS {
        apply(&mut node, Op::Submit(Submit::of(vec![NewJob::default()])));
    }
    assert_eq!(fewest_jobs_after_a_zeroed_block(&intact, "state.db-wal") as u64, JOBS);
}

#[test]
fn a_zeroed_block_of_the_write_ahead_log_of_the_log_costs_no_later_job() {
    let intact = Home::in_memory();
    let mut node = intact.open();
    node.log.execute_batch("pragma wal_checkpoint(truncate); pragma wal_autocheckpoint = 0").unwrap();
    for index in 1..=JOBS {
        let command = Command::of(Stamp(index), Op::Submit(Submit::of(vec![NewJob::default()])), None);
        let entry = Entry { index: Index(index), term: Term(3), kind: EntryKind::Command(command.encode()) };
        append(&mut node, &[write(3, vec![entry], index)]);
    }
    assert_eq!(fewest_jobs_after_a_zeroed_block(&intact, "log.db-wal") as u64, JOBS);
}
