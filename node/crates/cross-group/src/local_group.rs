//! How an algorithm reads the replica of a group on its own node, and proposes to it.

use raftdeck_jobs::{JobId, Jobs, Lookup, Op};
use raftdeck_raft::GroupId;
use raftdeck_replica::{
    group::{self, Applied, Machine, Replica},
    scheduler::Proposal,
    storage::{StateStore, StorageError},
};
use raftdeck_shared::cluster::JobSettings;
use tokio_rusqlite::rusqlite::Connection;

use crate::PeerError;

/// A result that takes time.
pub trait Pending<T>: Future<Output = Result<T, PeerError>> + Send {}

impl<T, F: Future<Output = Result<T, PeerError>> + Send> Pending<T> for F {}

pub trait LocalGroup: Send + Sync {
    fn id(&self) -> GroupId;

    /// The term in which this node leads the group, if it does.
    fn led_term(&self) -> Option<u64>;

    /// The error that sends a caller to the leader.
    fn redirect(&self) -> PeerError;

    /// See [`raftdeck_replica::config::ConfigSources::retention`].
    fn retention(&self) -> JobSettings;

    /// Waits until a read is linearizable, and `min_index` is applied.
    fn read_barrier(&self, min_index: u64) -> impl Pending<()>;

    fn query<T: Send + 'static>(&self, read: impl FnOnce(&Replica) -> T + Send + 'static) -> impl Pending<T>;

    /// `read` may run again after a corrupt record was repaired.
    fn read_state_db<T: Send + 'static>(
        &self,
        read: impl FnMut(&Connection, &StateStore) -> Result<T, StorageError> + Send + 'static,
    ) -> impl Pending<T>;

    /// Hands an operation to the replica as it is. The caller sets the timeout.
    fn propose(&self, proposal: Proposal) -> impl Pending<Applied>;

    /// Proposes an operation of the node itself, with the usual timeout.
    fn commit(&self, op: group::Op) -> impl Pending<Applied<group::Reply>>;

    fn leads(&self) -> bool {
        self.led_term().is_some()
    }

    fn must_lead(&self) -> Result<(), PeerError> {
        if self.leads() { Ok(()) } else { Err(self.redirect()) }
    }

    /// Checks and commits an operation on jobs, which is charged to no caller.
    fn propose_own(&self, op: Op) -> impl Pending<Applied> {
        async {
            op.validate().map_err(|invalid| PeerError::invalid(invalid.to_string()))?;
            Ok(self.commit(op.into()).await?.of_jobs())
        }
    }

    fn read_machine<T: Send + 'static>(&self, read: impl FnOnce(&Machine) -> T + Send + 'static) -> impl Pending<T> {
        self.query(|replica| read(replica.machine()))
    }

    /// Reads the jobs in memory. `read` also gets the last index that was applied.
    fn read_jobs<T: Send + 'static>(&self, read: impl FnOnce(&Jobs, u64) -> T + Send + 'static) -> impl Pending<T> {
        self.read_machine(|machine| read(&machine.service().jobs, machine.applied()))
    }

    fn look_up(&self, id: JobId) -> impl Pending<Lookup> {
        async move {
            let lookup = self.read_jobs(move |jobs, applied| jobs.look_up(id, applied)).await?;
            Ok(self.completed(vec![lookup]).await?.remove(0))
        }
    }

    /// Adds the records that only the state database has.
    fn completed(&self, mut lookups: Vec<Lookup>) -> impl Pending<Vec<Lookup>> {
        async move {
            if lookups.iter().all(Lookup::is_complete) {
                return Ok(lookups);
            }
            self.read_state_db(move |conn, store| {
                lookups.iter_mut().try_for_each(|lookup| lookup.complete(|id| store.job(conn, id)))?;
                Ok(std::mem::take(&mut lookups))
            })
            .await
        }
    }
}
