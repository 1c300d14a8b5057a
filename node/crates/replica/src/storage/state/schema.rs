//! Checks the schema of a state database, which lists its tables and has no checksum.
//!
//! SQLite accepts a schema that has lost rows, or that names a wrong root page. A lost table would then be created
//! again, empty, like one that an earlier release did not have.

use tokio_rusqlite::rusqlite::Connection;

use crate::storage::{STATE, error::StorageError, transaction::Database as _};

/// Lost rows still take space in their page, which SQLite reports as fragmentation. Its other findings concern free
/// pages and pointer maps, which a node can read without.
const HAS_LOST_ROWS: &str =
    "select count(*) from pragma_integrity_check('sqlite_schema') where integrity_check like '%Fragmentation of%'";

/// No two objects share a root page. In a file that can shrink, the roots are the pages from 3 on, without holes.
const HAS_WRONG_ROOT: &str = "
    select count(distinct rootpage) < count(*)
        or (select auto_vacuum from pragma_auto_vacuum) and ifnull(min(rootpage) != 3 or max(rootpage) != count(*) + 2, 0)
    from sqlite_schema where type in ('table', 'index')";

pub(crate) fn check(conn: &Connection) -> Result<(), StorageError> {
    for sql in [HAS_LOST_ROWS, HAS_WRONG_ROOT] {
        if conn.value(sql).map_err(StorageError::sqlite(STATE))? {
            return Err(StorageError::Corrupt(format!("{STATE}: its list of tables is corrupt")));
        }
    }
    Ok(())
}
