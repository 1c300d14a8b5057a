//! Opens and reads the log and the state databases at startup. Corruption is a result here, not an error: `plan`
//! decides what to do about it.

use raftdeck_raft::GroupId;
use tokio_rusqlite::rusqlite::{Connection, config::DbConfig};

use crate::storage::{
    Identity, LOG, MARK, RESTORING, STATE,
    damaged_files::{damaged, exists},
    directory::Directory,
    error::StorageError,
    files::Files,
    group_files::name_in,
    log::read::{LogRead, read_logs},
    read_errors::await_readable,
    sqlite::prepare,
    state::{self, store::StateRead},
};

/// The state database as it was found, or why it cannot be used.
pub(super) enum State {
    Healthy(Connection, Box<StateRead>),
    Corrupt(String),
}

/// The names of files that an earlier start has replaced.
pub(super) fn replaced_names() -> impl Iterator<Item = String> {
    [LOG, STATE, MARK].into_iter().map(damaged)
}

impl Directory {
    /// Whether no node has used the directory. It may have the files of an interrupted restore.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_new(&self) -> Result<bool, StorageError> {
        Ok(exists(self, RESTORING)? || is_new(self)?)
    }
}

/// Whether the directory has never been used. A first start that ended early may have left empty files.
pub(super) fn is_new(files: &dyn Files) -> Result<bool, StorageError> {
    let error = StorageError::io("data directory");
    for name in [LOG, STATE, MARK].map(str::to_owned).into_iter().chain(replaced_names()) {
        if files.size(&name).map_err(&error)?.is_some_and(|bytes| bytes > 0) {
            return Ok(false);
        }
    }
    Ok(files.storage_id().map_err(&error)?.is_none())
}

/// Opens and reads `log.db`. Returns no connection if the file is missing or damaged, as we must not write to it.
pub(in crate::storage) fn open_log(
    files: &dyn Files,
    groups: usize,
    identity: &Identity,
    is_new: bool,
    bytes_max: Option<usize>,
) -> Result<(Option<Connection>, Vec<LogRead>), StorageError> {
    if !is_new && files.size(LOG).map_err(StorageError::io(LOG))?.is_none() {
        return Ok((
            None,
            vec![LogRead { corruption: Some("log.db is missing".into()), ..LogRead::default() }; groups],
        ));
    }
    let mut conn = files.connect(LOG)?;
    // Disable the checkpoint on close for now, so that a damaged file can be set aside unchanged.
    let keep = |conn: &Connection, on| conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, on);
    keep(&conn, true).map_err(StorageError::sqlite(LOG))?;
    let reads = read_logs(&mut conn, files, groups, identity, bytes_max)?;
    if reads.iter().any(|read| read.corruption.is_some()) {
        return Ok((None, reads));
    }
    keep(&conn, false).map_err(StorageError::sqlite(LOG))?;
    Ok((Some(conn), reads))
}

/// Opens a damaged log without checkpointing it, because the file must be set aside unchanged.
pub(super) fn connect_to_damaged_log(files: &dyn Files) -> Result<Connection, StorageError> {
    let conn = files.connect(LOG)?;
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).map_err(StorageError::sqlite(LOG))?;
    prepare(&conn, LOG, "FULL")?;
    Ok(conn)
}

/// Opens a state database. If it looks corrupt, tries once more, because a transient read error looks the same.
pub(super) fn open_state(files: &dyn Files, group: GroupId, id: &str) -> Result<State, StorageError> {
    match read_state(files, group, id)? {
        State::Corrupt(_) if await_readable(files, STATE)? => read_state(files, group, id),
        state => Ok(state),
    }
}

/// Opens and loads a state database, and checks that it belongs to the storage id `id`.
fn read_state(files: &dyn Files, group: GroupId, id: &str) -> Result<State, StorageError> {
    let name = name_in(group, STATE);
    let mut conn = files.connect(STATE)?;
    match state::store::read(&mut conn) {
        Ok(read) if read.owner.as_deref().is_none_or(|owner| owner == id) => Ok(State::Healthy(conn, Box::new(read))),
        Ok(read) if read.owner.as_deref().is_some_and(|owner| differs_in_one_byte(owner, id)) => {
            Ok(State::Corrupt(format!("{name}: its storage id is altered")))
        }
        Ok(_) => Err(StorageError::Replaced(format!("{name} belongs to another storage id than log.db"))),
        Err(error) if error.is_corruption() => Ok(State::Corrupt(error.in_group(group).to_string())),
        Err(error) => Err(error),
    }
}

/// Tells a corrupt storage id, which has no checksum here, from another directory's. Ids are random, so two different
/// ids differ in most bytes.
fn differs_in_one_byte(one: &str, other: &str) -> bool {
    one.len() == other.len() && one.bytes().zip(other.bytes()).filter(|(one, other)| one != other).count() == 1
}
