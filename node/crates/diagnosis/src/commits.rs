//! Detects a group that has stopped committing. This does not rely on the leader, because the same problem may cause
//! leaders to change or be missing.

use raftdeck_shared::wire::GroupStatus;

/// Returns how long the group has failed to commit, given the statuses of the voters that answered.
pub fn stalled_ms(voters: &[&GroupStatus]) -> Option<u64> {
    let commit = voters.iter().map(|voter| voter.commit).max()?;
    let stalled = || voters.iter().filter(|voter| voter.commit_stalled_ms > 0);
    // If an up-to-date voter has an uncommitted entry, a working leader would have committed that entry or its own.
    let has_pending = stalled().any(|voter| voter.commit == commit && voter.last > commit);
    // Without such an entry, we only report a stall if a majority of these voters see it.
    if !has_pending && 2 * stalled().count() <= voters.len() {
        return None;
    }
    stalled().map(|voter| voter.commit_stalled_ms).min()
}
