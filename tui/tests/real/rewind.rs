//! Takes a stopped node's state databases back in time, so that its next start must replay its log.
//!
//! A database that was not closed has its last transactions in SQLite's write-ahead log (WAL). Cutting that file after
//! a commit gives the state that a power cut at that moment would have left.

use std::{fs, path::Path};

use raftdeck_test_support::directory::TestDirectory;
use tokio_rusqlite::rusqlite::{Connection, OptionalExtension as _};

/// The layout of a WAL, from <https://sqlite.org/fileformat2.html#walformat>.
const WAL_HEADER_BYTES: usize = 32;
const PAGE_SIZE_OFFSET: usize = 8;
const FRAME_HEADER_BYTES: usize = 24;
/// In the header of a frame: the size of the database if the frame ends a transaction, and otherwise zero.
const COMMIT_OFFSET: usize = 4;

/// Takes a group's state back to the earliest one that its log still reaches. Returns how many entries that undoes.
pub(crate) fn rewind(data: &Path, group: u32) -> u64 {
    let state = data.join(if group == 1 { "state.db".into() } else { format!("g{group}.state.db") });
    let wal = wal_of(&state);
    let applied = |wal: &[u8]| read_number(&state, wal, "meta", "select applied from meta");
    let last = applied(&wal).expect("the node has stored a state");

    let log = data.join("log.db");
    let compacted = read_number(&log, &wal_of(&log), "starts", &format!("select idx from starts where grp = {group}"));
    let Some(compacted) = compacted else {
        fs::remove_file(state.with_extension("db-wal")).unwrap();
        fs::remove_file(state).unwrap();
        return last;
    };
    for end in commit_ends(&wal) {
        if let Some(earliest) = applied(&wal[..end])
            && earliest >= compacted
        {
            fs::write(state.with_extension("db-wal"), &wal[..end]).unwrap();
            return last - earliest;
        }
    }
    panic!("the log of group {group} begins after {compacted}, but its state ends at {last}");
}

fn wal_of(database: &Path) -> Vec<u8> {
    fs::read(database.with_extension("db-wal")).unwrap()
}

/// Returns each length at which a WAL holds only whole transactions, beginning with zero.
fn commit_ends(wal: &[u8]) -> Vec<usize> {
    let number_at = |offset: usize| u32::from_be_bytes(wal[offset..offset + 4].try_into().unwrap());
    let frame_bytes = FRAME_HEADER_BYTES + number_at(PAGE_SIZE_OFFSET) as usize;
    let frames = (WAL_HEADER_BYTES..=wal.len() - frame_bytes).step_by(frame_bytes);
    let commits = frames.filter(|frame| number_at(frame + COMMIT_OFFSET) != 0);
    [0].into_iter().chain(commits.map(|frame| frame + frame_bytes)).collect()
}

/// Reads one number, if the table and the row exist. Works on a copy, because SQLite would empty the WAL.
fn read_number(database: &Path, wal: &[u8], table: &str, query: &str) -> Option<u64> {
    let directory = TestDirectory::in_memory();
    let copy = directory.path().join("copy.db");
    fs::copy(database, &copy).unwrap();
    fs::write(copy.with_extension("db-wal"), wal).unwrap();
    let connection = Connection::open(copy).unwrap();
    if !connection.table_exists(None, table).unwrap() {
        return None;
    }
    let number = connection.query_row(query, [], |row| row.get(0)).optional().unwrap();
    number.map(i64::cast_unsigned)
}
