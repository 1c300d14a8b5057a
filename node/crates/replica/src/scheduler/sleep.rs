//! How long the host may sleep if nothing happens.
//!
//! The host wakes for the earliest deadline: a heartbeat, an election timeout, the end of a long poll, a job or lease
//! that is due, or the next state database task. If an event wakes the host sooner, it first reports the elapsed ticks.
//!
//! Timeouts of a second or more, such as those of snapshots and repairs, need no deadline here. Heartbeats wake every
//! member of a group, and each run checks those timeouts.

use raftdeck_types::Uptime;

use super::Scheduler;

impl Scheduler {
    /// Returns how many ticks the host may sleep after tick `last_tick`. All groups of a node number their ticks alike.
    #[must_use]
    pub fn sleep_ticks(&self, last_tick: u64) -> u64 {
        if self.needs_every_tick() {
            return 1;
        }
        let core_ticks =
            if self.cx.is_idle_among_groups() { self.idle_group_ticks(last_tick) } else { self.core_ticks() };
        if core_ticks == 1 {
            return 1;
        }
        let tick_ms = self.cx.settings.tick_ms;
        let replica_ticks = self.cx.replica.ticks_until_due(self.cx.now.to_replica(self.replica_since_ms), tick_ms);
        let state_task_ticks = self.state_task_due_ms().map(|due_ms| (due_ms - self.cx.now).div_ceil(tick_ms));
        replica_ticks.into_iter().chain(state_task_ticks).fold(core_ticks, u64::min).max(1)
    }

    /// Returns whether there is work in progress that must be checked at every tick.
    fn needs_every_tick(&self) -> bool {
        !self.requests.is_empty()
            || !self.cx.inputs.is_empty()
            || !self.repairs.is_empty()
            || self.receiving.is_active()
            || self.is_replacing()
    }

    /// Returns the ticks until the consensus core's next heartbeat or timeout.
    fn core_ticks(&self) -> u64 {
        // In a demonstration, the audience watches the election timers run down.
        if self.cx.settings.raft.always_wait { 1 } else { self.cx.raft().ticks_until_due() }
    }

    /// Returns how many ticks an idle group may sleep. A node may have many idle groups, so they sleep longer than
    /// their cores ask for.
    fn idle_group_ticks(&self, last_tick: u64) -> u64 {
        let heartbeat = u64::from(self.cx.settings.raft.heartbeat_ticks);
        let election = u64::from(self.cx.settings.raft.election_ticks_min);
        let until_multiple_of = |stride: u64| stride - last_tick % stride;
        match self.cx.raft().election_clock() {
            // An idle leader wakes three times within an election timeout, together with the other leaders of this node.
            None => until_multiple_of(heartbeat * (election / heartbeat / 3).max(1)),
            // Heartbeats wake a follower. If none come, wake before the timeout: late elections would tie more often.
            Some((left, _)) if self.cx.raft().has_recent_contact() => {
                left.min(election).saturating_sub(heartbeat).max(1)
            }
            // This node is not a member, so it starts no election.
            Some(_) => until_multiple_of(election),
        }
    }

    /// Returns when the next state database task is due. `None` while a task runs, because its end wakes the host.
    fn state_task_due_ms(&self) -> Option<Uptime> {
        if self.is_state_busy() {
            return None;
        }
        self.state_writes.next_due_ms(&self.cx).into_iter().chain(self.scrubbing.next_due_ms(&self.cx)).min()
    }
}
