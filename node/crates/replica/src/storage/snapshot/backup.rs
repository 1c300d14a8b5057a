//! Backup files: a header and a copy of the state database.
//!
//! ```text
//! "raftdeck backup" | format | length and CRC-32 of the header | header | database
//!                15 |      1 |                           4 + 4 |
//! ```
//!
//! The header is the [`BackupHeader`] that the node sends before the database. It includes the database's size and
//! hash, so a damaged or truncated file is always detected. From log format 10 on, the database may end in a
//! [`trailer`], which its size and hash include.
//!
//! With several groups, all of this is repeated for each group, in the order of their ids.
//!
//! Format 2 adds the database's source and the cluster file to the header. It needs its own number because a release
//! that only reads format 1 would silently ignore both.
//!
//! Format 3 has the same layout. It marks a state that releases before 0.7.0 cannot use, because they do not know the
//! header's `log_format`: they would call such a backup damaged, or run its log by their older rules.

use std::io::{self, Read};

use prost::Message as _;
use raftdeck_keys::Keys;
use raftdeck_raft::{GroupId, Index, LogStart, Membership, Term};
use raftdeck_shared::wire::BackupHeader;
use raftdeck_state_machine::{LogFormat, SessionLimits};
use raftdeck_types::WallTime;
use thiserror::Error;
use tokio_rusqlite::rusqlite::Connection;

use super::{
    CHUNK_BYTES,
    sealed::{self, Sealed},
};
use crate::{
    group::{Machine, State, recovery},
    storage::{
        BACKUP, STATE, Tail,
        error::StorageError,
        files::Files,
        rescue::salvage::{Goal, Losses, Salvage, Salvaged, Scope},
        segments::trailer,
        snapshot,
        sqlite::{checkpoint, close},
        state::{
            self,
            offline_copy::StateCopy,
            store::{StateStore, new_machine},
        },
    },
};

const MAGIC: &[u8; 15] = b"raftdeck backup";

/// The newest format that this release reads and writes.
const FORMAT: u8 = 3;

/// Maximum size of a header.
const HEADER_BYTES_MAX: usize = 8 << 20;

/// More ids per millisecond than a group issues on average, but few enough that its ids last for centuries.
const LOST_IDS_PER_MS: u64 = 10;

/// The number of ids that a thousand restores skip.
const RESTORED_IDS_MAX: u64 = 1_000 * crate::storage::rescue::restore::SKIPPED;

/// Why a backup cannot be read or restored.
#[derive(Debug, Error)]
pub enum BackupError {
    #[error("it is not a backup of Raftdeck, nor a snapshot of etcd")]
    Foreign,
    #[error("it has format {found}, this program reads formats up to {FORMAT}; restore it with a newer release")]
    Format { found: u8 },
    #[error(
        "its log has format {found}, this program reads formats up to {}; restore it with a newer release",
        LogFormat::NEWEST.0
    )]
    LogFormat { found: u32 },
    #[error("it is truncated: {0}")]
    Truncated(String),
    #[error("it is damaged: {0}")]
    Corrupt(&'static str),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The target directory already has data.
    #[error("the data directory is not new")]
    NotNew,
    /// The database cannot be stored.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Copies the state database, rebuilding its indexes. Calls `serve_reads` every few milliseconds to serve urgent reads.
///
/// # Errors
/// The copy cannot be made. The state database has not changed.
pub fn copy(conn: &Connection, files: &dyn Files, serve_reads: &dyn Fn()) -> Result<(), StorageError> {
    snapshot::copy_to(conn, files, BACKUP, serve_reads)
}

/// Starts to copy a running replica that has no quorum. Runs on the database's thread. Call [`finish_salvage`] next.
///
/// # Errors
/// The copy cannot be made. The state database has not changed.
pub fn begin_salvage(
    files: &dyn Files,
    group: GroupId,
    logs: Vec<Tail>,
    serve_reads: &dyn Fn(),
) -> Result<Salvage, StorageError> {
    let mut salvage = Salvage::new(group, BACKUP);
    salvage.logs = logs;
    salvage.add_state((files, STATE), files, serve_reads)?;
    salvage.add_state_past_bad_frame((files, STATE), files, serve_reads)?;
    Ok(salvage)
}

/// A copy of everything that could be read of a group.
#[derive(Debug)]
pub struct Exported {
    pub machine: Machine,
    /// The last entry of its sources.
    pub end: LogStart,
    pub losses: Losses,
}

/// Finishes the copy, ready for [`seal`]. Returns `None` if there are no entries.
///
/// # Errors
/// No state can be read, or a file operation failed.
pub fn finish_salvage(salvage: Salvage, files: &dyn Files, group: GroupId) -> Result<Option<Exported>, StorageError> {
    let Some(Salvaged { end, losses }) = salvage.run(Goal::Newest, files)? else { return Ok(None) };
    let mut state = StateCopy::open(files, group, BACKUP)?;
    // In this format, a copy's index advances by one for each job that it lacks.
    for _ in 0..losses.job_count() {
        state.end.index = state.end.index.next();
        state.machine.apply_nothing(state.end.index.0);
    }
    Ok(Some(Exported { machine: state.close("")?, end, losses }))
}

/// Salvages a group from any number of data directories into a copy in `to`.
///
/// # Errors
/// As for [`finish_salvage`], or the directories belong to different clusters.
pub fn export(
    directories: &[&dyn Files],
    scope: Scope,
    group: GroupId,
    to: &dyn Files,
) -> Result<Option<Exported>, StorageError> {
    finish_salvage(Salvage::of_directories(directories, scope, group, (to, BACKUP))?, to, group)
}

/// Records the losses of a copy in its header.
#[must_use]
pub fn with_losses(header: BackupHeader, losses: &Losses) -> BackupHeader {
    BackupHeader {
        corrupt_jobs: losses.job_count(),
        corrupt_ids: losses.listed_ids(),
        corrupt_tables: losses.tables.iter().cloned().collect(),
        ..header
    }
}

/// Makes an empty copy for a group that is completely lost at `at_ms`. `other_group_index` is the highest index of
/// another group.
///
/// Nobody knows which ids, tokens and revisions the group has issued, so we continue from a number that grows by ten
/// per millisecond. Earlier restores added the same offset to all groups, and we take it from the lower digits of
/// `other_group_index`.
///
/// # Errors
/// The copy cannot be written.
pub fn make_empty(
    files: &dyn Files,
    group: GroupId,
    at_ms: WallTime,
    other_group_index: u64,
) -> Result<(), StorageError> {
    let mut machine = new_machine(group);
    recovery::begin_empty(&mut machine, at_ms.0 * LOST_IDS_PER_MS + other_group_index % RESTORED_IDS_MAX);
    write_copy(files, machine)
}

/// Makes a copy of group 1 that contains only these keys.
///
/// # Errors
/// The copy cannot be written.
pub fn make_of_keys(files: &dyn Files, keys: Keys) -> Result<(), StorageError> {
    let mut machine = Machine::with_limits(State { keys, ..State::default() }, SessionLimits::default());
    machine.apply_nothing(1);
    write_copy(files, machine)
}

/// Writes a machine's state to a new database named [`BACKUP`].
fn write_copy(files: &dyn Files, mut machine: Machine) -> Result<(), StorageError> {
    let mut conn = files.connect(BACKUP)?;
    state::store::read(&mut conn)?; // Creates the tables.
    let changes = machine.take_changes();
    let start = LogStart { index: Index(changes.applied), term: Term(1), membership: Membership::default() };
    StateStore::new("").write(&mut conn, &changes, &start)?;
    checkpoint(&conn)?;
    close(conn)
}

/// Counts the users in the copy, which [`trailer::write_at`] has stored.
///
/// # Errors
/// The copy is damaged or cannot be read.
pub fn count_users(files: &dyn Files) -> Result<usize, StorageError> {
    trailer::absorb(files, BACKUP)?;
    Ok(state::store::check(&files.connect(BACKUP)?)?.users)
}

/// Checks the copy and describes it. It can then be sent in chunks, see [`Sealed::read_chunk`].
///
/// # Errors
/// The copy is damaged or cannot be read.
pub fn seal(files: &dyn Files) -> Result<(Sealed, BackupHeader), StorageError> {
    let sealed = sealed::seal(files, BACKUP, CHUNK_BYTES)?;
    let header = describe(&sealed);
    Ok((sealed, header))
}

/// Returns the fields of a backup header that can be derived from the database.
#[must_use]
pub fn describe(sealed: &Sealed) -> BackupHeader {
    BackupHeader {
        index: sealed.id.index.0,
        jobs: sealed.jobs,
        voters: u32::try_from(sealed.voters).unwrap_or(u32::MAX),
        bytes: sealed.bytes,
        log_format: sealed.log_format.0,
        checksum: sealed.id.checksum.to_le_bytes().to_vec().into(),
        ..BackupHeader::default()
    }
}

/// Encodes the part of a backup file that precedes the database.
#[must_use]
pub fn preface(header: &BackupHeader) -> Vec<u8> {
    let header = header.encode_to_vec();
    let length = u32::try_from(header.len()).expect("a header is short");
    let checksum = crc32fast::hash(&header);
    [&MAGIC[..], &[FORMAT], &length.to_le_bytes(), &checksum.to_le_bytes(), &header].concat()
}

/// Reads a backup and passes each group's database to `take` in parts, with their offsets. A checksum is only verified
/// at the end of its database, so the caller must discard the parts after an error.
///
/// Returns the header of each group.
///
/// # Errors
/// See [`BackupError`].
pub fn read(
    mut file: impl Read,
    mut take: impl FnMut(GroupId, u64, &[u8]) -> Result<(), StorageError>,
) -> Result<Vec<BackupHeader>, BackupError> {
    let first = read_header(&mut file)?;
    read_database(&mut file, &first, |at, chunk| take(GroupId::FIRST, at, chunk))?;
    let groups = first.groups;
    let mut headers = vec![first];
    for group in 2..=u64::from(groups) {
        let header = match read_header(&mut file) {
            Err(BackupError::Foreign) => {
                Err(BackupError::Truncated(format!("it has {} of {groups} groups", group - 1)))
            }
            Ok(header) if header.group != group => Err(BackupError::Corrupt("its groups are not in order")),
            header => header,
        }?;
        read_database(&mut file, &header, |at, chunk| take(GroupId(group), at, chunk))?;
        headers.push(header);
    }
    if file.read(&mut [0])? > 0 {
        return Err(BackupError::Corrupt("bytes follow the database"));
    }
    Ok(headers)
}

/// Checks that this release can run the state in a backup. [`read`] does not, so that it can still verify the backups
/// that we take from newer nodes.
///
/// # Errors
/// A newer release wrote the state.
pub fn check_log_format(headers: &[BackupHeader]) -> Result<(), BackupError> {
    match headers.iter().map(|header| header.log_format).max() {
        Some(found) if found > LogFormat::NEWEST.0 => Err(BackupError::LogFormat { found }),
        _ => Ok(()),
    }
}

/// Passes one group's database to `take` in parts, then verifies its size and checksum.
fn read_database(
    file: impl Read,
    header: &BackupHeader,
    mut take: impl FnMut(u64, &[u8]) -> Result<(), StorageError>,
) -> Result<(), BackupError> {
    let mut file = file.take(header.bytes);
    let mut hasher = blake3::Hasher::new();
    let mut at = 0;
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    loop {
        chunk.clear();
        let read = file.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        if read == 0 {
            break;
        }
        take(at, &chunk)?;
        hasher.update(&chunk);
        at += read as u64;
    }
    if at < header.bytes {
        return Err(BackupError::Truncated(format!("it has {at} of {} bytes of the database", header.bytes)));
    }
    if hasher.finalize().as_bytes()[..16] != header.checksum[..] {
        return Err(BackupError::Corrupt("the database does not match its checksum"));
    }
    Ok(())
}

/// Reads the header of the next group.
///
/// # Errors
/// See [`BackupError`].
pub fn read_header(file: &mut impl Read) -> Result<BackupHeader, BackupError> {
    let mut start = Vec::new();
    // The magic is followed by nine bytes: the format, and the header's length and checksum.
    file.by_ref().take(MAGIC.len() as u64 + 9).read_to_end(&mut start)?;
    let rest = start.strip_prefix(MAGIC).ok_or(BackupError::Foreign)?;
    let truncated = || BackupError::Truncated("its header is incomplete".into());
    let (&[found], rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    if !(1..=FORMAT).contains(&found) {
        return Err(BackupError::Format { found });
    }
    let (length, checksum) = rest.split_first_chunk().ok_or_else(truncated)?;
    let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
    let corrupt = || BackupError::Corrupt("its header does not match its checksum");
    if length > HEADER_BYTES_MAX {
        return Err(corrupt());
    }
    let mut header = Vec::new();
    if file.by_ref().take(length as u64).read_to_end(&mut header)? < length {
        return Err(truncated());
    }
    if crc32fast::hash(&header).to_le_bytes() != *checksum {
        return Err(corrupt());
    }
    BackupHeader::decode(&header[..]).map_err(|_| corrupt())
}
