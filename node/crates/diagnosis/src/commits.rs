//! Does a group commit? This needs no leader, because leaders may change or be missing for just that reason.

use raftdeck_shared::wire::GroupStatus;

/// Takes the replicas of the voters that answer. Returns for how long the group has committed nothing although it should have.
pub fn stalled_ms(voters: &[&GroupStatus]) -> Option<u64> {
    let commit = voters.iter().map(|voter| voter.commit).max()?;
    let stalled = || voters.iter().filter(|voter| voter.commit_stalled_ms > 0);
    // A working leader would have committed that entry, or one of its own.
    let has_pending = stalled().any(|voter| voter.commit == commit && voter.last > commit);
    if !has_pending && 2 * stalled().count() <= voters.len() {
        return None;
    }
    stalled().map(|voter| voter.commit_stalled_ms).min()
}
