//! Checks that salvage survives an unreadable block, and loses no more data than if the block were zeroed.

use raftdeck_raft::{GroupId, LogStart};
use raftdeck_replica::storage::{
    Files as _, LOG, STATE,
    rescue::salvage::{Losses, Scope},
    snapshot::backup,
};
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom as _};

use super::vfs::Drive;
use crate::violation::Violation;

const BLOCK_BYTES: usize = 4096;

/// Salvages two copies of a drive and compares the results. A random block is unreadable in one and zeroed in the
/// other.
pub(crate) fn check_salvage(drive: &Drive, rng: &mut StdRng) -> Result<(), Violation> {
    let is_database = |name: &str| name.starts_with(STATE) || name.starts_with(LOG);
    let files = drive.save().into_iter().filter(|(name, bytes)| is_database(name) && bytes.len() >= BLOCK_BYTES);
    let Some((name, bytes)) = files.choose(rng) else { return Ok(()) };
    let start = rng.random_range(0..bytes.len() / BLOCK_BYTES) * BLOCK_BYTES;

    let unreadable = copy_of(drive);
    unreadable.fail_reads(&name, start..start + BLOCK_BYTES);
    let zeroed = copy_of(drive);
    zeroed.write_at(&name, start as u64, &[0; BLOCK_BYTES]).expect("the copy has no faults");

    let found = salvage(&unreadable);
    let expected = salvage(&zeroed);
    if found == expected {
        return Ok(());
    }
    Err(Violation::Feature {
        invariant: "a read error costs only what was in that block",
        evidence: format!("{name} at {start}: {found:?}, but with zeros {expected:?}"),
    })
}

fn copy_of(drive: &Drive) -> Drive {
    let copy = drive.fork();
    copy.reopen();
    copy
}

fn salvage(drive: &Drive) -> Result<Option<(LogStart, Losses)>, String> {
    let exported = backup::export(&[drive], Scope::All, GroupId::FIRST, &Drive::new(0));
    Ok(exported.map_err(|error| error.to_string())?.map(|exported| (exported.end, exported.losses)))
}
