//! Replaces the replica of a driver: when it has moved away, when its state is wrong, and when its group is recovered.
//!
//! All of this needs an idle disk, and holds up the group meanwhile.

use std::sync::Arc;

use raftdeck_host::resources::memory::with_loans;
use raftdeck_raft::{GroupId, Index, Membership, Restart};
use raftdeck_replica::{
    group::{Input, Machine, Refused, placement, recovery::Order},
    storage::{self, GroupFiles, StorageError, recovery, set_aside},
};
use tokio::time::Instant;
use tracing::{info, warn};

use super::Driver;
use crate::runtime::snapshots::Snapshots;

impl Driver {
    /// Takes a step towards the placement table, or deletes the data of a replica that has moved away.
    pub(super) async fn follow_table(&mut self, is_disk_idle: bool) -> Result<(), StorageError> {
        self.placed_at = self.ticked_at;
        self.setup.taken.set(self.disk.group, self.replica.memory_use().bytes);
        let epoch = self.table.borrow().as_ref().map(|table| table.epoch());
        let now = (epoch, self.setup.taken.beside(self.disk.group).map(|(_, bytes)| bytes).sum());
        if std::mem::replace(&mut self.shared_in, now) != now {
            self.share_memory();
        }
        let (now_ms, ticket) = (self.now_ms(), self.next_ticket());
        let (input, has_moved) = match &*self.table.borrow() {
            Some(table) => {
                self.setup.standing.borrow().tell(&mut self.replica, table);
                (
                    placement::next_input(&mut self.steward, &self.replica, table, now_ms, ticket),
                    placement::has_moved_away(&self.replica, table),
                )
            }
            None => return Ok(()),
        };
        if has_moved && is_disk_idle && self.collected.is_empty() {
            if placement::may_be_only_copy(&self.replica) {
                self.set_aside().await?;
            }
            self.delete_replica().await?;
            info!("this replica has moved away; its data is deleted");
        } else if let Some(input) = input {
            self.handle_alone(input);
        }
        Ok(())
    }

    /// Tells the replica its part in the memory of each node, which is smaller while that node holds more replicas.
    pub(super) fn share_memory(&mut self) {
        let (table, group) = (self.table.borrow(), self.disk.group);
        let rows = table.as_ref().map(|table| table.groups());
        let settled = |group| Some(&rows?.get(&group).filter(|row| row.moving.is_none())?.replicas);
        let members = settled(group).filter(|members| members.contains(&self.setup.node));
        for (&node, &bytes) in &self.state_bytes {
            let held = rows.iter().flat_map(|rows| rows.values().skip(1)).filter(|row| row.uses(node)).count();
            let share = self.setup.budget.share(group, bytes, held);
            let others = self.setup.taken.beside(group);
            let others = others.map(|(other, bytes)| (bytes, members.is_some() && settled(other) == members));
            let limit = if group == GroupId::FIRST { share } else { with_loans(share, others) };
            self.replica.set_memory_limit(node, limit);
        }
    }

    fn handle_alone(&mut self, input: Input) {
        let effects = self.replica.handle(self.now_ms(), [input]);
        self.execute(effects);
    }

    /// Gives up a replica whose state differs from that of a majority, and no other.
    pub(super) async fn give_up(&mut self, index: Index) -> Result<(), StorageError> {
        if !self.has_several_groups() {
            return Err(storage::give_up(&*self.disk.directory, index));
        }
        self.set_aside().await?;
        self.delete_replica().await?;
        // Watches and logins rest on the state of group 1.
        if self.disk.group == GroupId::FIRST {
            return Err(StorageError::Diverged(index));
        }
        warn!("the state as of entry {index} differs from that of a majority; this replica is refilled");
        Ok(())
    }

    pub(super) async fn set_aside(&mut self) -> Result<(), StorageError> {
        let (group, files, store) = (self.disk.group, Arc::clone(&self.disk.files), self.disk.state_store.clone());
        let tail = set_aside::Tail::of(self.replica.raft(), self.persisted);
        self.disk.state.call(move |conn| set_aside::keep(conn, &*files, &store, group, tail)).await?;
        let last = self.replica.raft().log().last().0;
        warn!("this replica is replaced; its data up to entry {last} is set aside: see `raftdeck recover --set-aside`");
        Ok(())
    }

    async fn delete_replica(&mut self) -> Result<(), StorageError> {
        let hard = self.disk.delete_all().await?;
        self.renew(Restart { hard, ..Restart::default() }, storage::new_machine(self.disk.group));
        Ok(())
    }

    /// Continues the group from this node.
    pub(super) async fn recover(&mut self, order: Order) -> Result<Result<recovery::Kept, Refused>, StorageError> {
        if let Err(refused) = order.check(&self.replica, &self.setup.standing.borrow().lineage) {
            return Ok(Err(refused));
        }
        let (group, directory, store) =
            (self.disk.group, Arc::clone(&self.disk.directory), self.disk.state_store.clone());
        let (before, generation) =
            (recovery::Before::of(self.replica.raft(), self.persisted), order.recovery.generation);
        let is_trial = order.is_trial;
        let installing = self.disk.state.call(move |conn| {
            recovery::install(conn, &GroupFiles { files: &*directory, group }, &store, &order, before)
        });
        let recovered = match installing.await? {
            Ok(recovered) if !is_trial => recovered,
            other => return Ok(other.map(|tried| tried.kept)),
        };
        self.disk.write(vec![recovered.write()]).await?;
        self.renew(recovered.found, recovered.machine);
        warn!("continues as generation {generation}, with what this node had up to entry {}", recovered.kept.last);
        Ok(Ok(recovered.kept))
    }

    fn renew(&mut self, found: Restart, machine: Machine) {
        let (group, applied) = (self.disk.group, found.applied);
        self.replica.replace(self.setup.replica(group, Membership::default(), found, machine));
        (self.snapshots, self.persisted, self.started_at) = (Snapshots::new(&self.disk), applied, Instant::now());
        self.steward = self.setup.steward(group);
        self.collected.clear();
        self.callers.drain().for_each(|(_, caller)| caller.answer(Err(Refused::Unknown)));
        self.control_callers.clear();
        self.handle_alone(Input::StatePersisted(applied));
    }
}
