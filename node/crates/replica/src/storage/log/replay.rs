//! Finds the entries that are durable in a segment, but whose rows a power cut has lost.

use raftdeck_raft::GroupId;
use tokio_rusqlite::rusqlite::Connection;

use super::read::{LogRead, slot_of};
use crate::storage::{
    error::StorageError,
    files::Files,
    read_errors::read_or_zeros,
    segments::{
        self,
        frames::{self, Cursor, Header},
    },
};

/// Appends the entries that follow the cursor, as long as they continue their logs. A torn frame is no damage: if its
/// entry was acknowledged, the log does not reach the mark.
pub(super) fn replay(
    conn: &Connection,
    files: &dyn Files,
    first: GroupId,
    mut open_logs: Vec<Option<&mut LogRead>>,
) -> Result<(), StorageError> {
    let cursor = match Cursor::read(conn) {
        Err(error) if error.is_corruption() => {
            for read in open_logs.into_iter().flatten() {
                read.corruption.get_or_insert(error.to_string());
            }
            return Ok(());
        }
        cursor => cursor?,
    };
    let mut storage_id = String::new();
    for read in open_logs.iter_mut().flatten() {
        read.cursor = cursor;
        storage_id = read.owner.as_ref().map(|owner| owner.storage_id.clone()).unwrap_or_default();
    }
    let Some(place) = cursor.unwrap_or_default().tail(files)? else { return Ok(()) };
    let tail = match place.read(files) {
        Err(error) if error.is_corruption() => {
            for read in open_logs.iter_mut().flatten() {
                read.corruption.get_or_insert(error.to_string());
                read.lost_segment = Some(place.segment);
            }
            let readable = read_or_zeros(files, &segments::name(place.segment), place.offset, place.length as usize);
            readable.map_err(StorageError::io(segments::DIRECTORY))?
        }
        tail => tail?,
    };
    for (frame, bytes) in frames::split(&tail, place, &storage_id) {
        let Header { group, index, term, chain, .. } = frame.header;
        let Some(Some(read)) = slot_of(&mut open_logs, first, group) else { continue };
        let start = &read.beginning.start;
        if read.lacks_first_chain && (index, term) == (start.index, start.term) {
            read.beginning.chain = chain;
        }
        let end = read.end();
        let raw = frame.header.with_bytes(bytes);
        if index == end.last.next()
            && Header::of(group, &raw, end.chain) == frame.header
            && let Some(entry) = raw.decode()
        {
            read.push(entry, chain);
            read.replayed.push(frame);
        }
    }
    Ok(())
}
