//! The interface that algorithms use to read from and propose to a group's local replica.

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

/// Shorthand for a `Send` future that returns a `Result<T, PeerError>`.
pub trait PeerFuture<T>: Future<Output = Result<T, PeerError>> + Send {}

impl<T, F: Future<Output = Result<T, PeerError>> + Send> PeerFuture<T> for F {}

/// This node's replica of one Raft group.
pub trait LocalGroup: Send + Sync {
    fn id(&self) -> GroupId;

    /// Returns the current term if this node leads the group.
    fn led_term(&self) -> Option<u64>;

    /// Returns the error that redirects a caller to the leader.
    fn redirect(&self) -> PeerError;

    /// See [`raftdeck_replica::config::ConfigSources::retention`].
    fn retention(&self) -> JobSettings;

    /// Waits until a local read would be linearizable, and `min_index` has been applied.
    fn read_barrier(&self, min_index: u64) -> impl PeerFuture<()>;

    /// Runs `read` on the replica, and returns its result.
    fn query<T: Send + 'static>(&self, read: impl FnOnce(&Replica) -> T + Send + 'static) -> impl PeerFuture<T>;

    /// Reads from the state database. `read` may be called again after a corrupt record is repaired.
    fn read_state_db<T: Send + 'static>(
        &self,
        read: impl FnMut(&Connection, &StateStore) -> Result<T, StorageError> + Send + 'static,
    ) -> impl PeerFuture<T>;

    /// Proposes an operation without validating it. The caller must set a timeout.
    fn propose(&self, proposal: Proposal) -> impl PeerFuture<Applied>;

    /// Proposes an operation on the node's own behalf, with the standard timeout.
    fn commit(&self, op: group::GroupOp) -> impl PeerFuture<Applied<group::Reply>>;

    fn leads(&self) -> bool {
        self.led_term().is_some()
    }

    fn must_lead(&self) -> Result<(), PeerError> {
        if self.leads() { Ok(()) } else { Err(self.redirect()) }
    }

    /// Validates and commits a job operation, without charging it to any caller.
    fn propose_own(&self, op: Op) -> impl PeerFuture<Applied> {
        async {
            op.validate().map_err(|invalid| PeerError::invalid(invalid.to_string()))?;
            Ok(self.commit(op.into()).await?.of_jobs())
        }
    }

    fn read_machine<T: Send + 'static>(&self, read: impl FnOnce(&Machine) -> T + Send + 'static) -> impl PeerFuture<T> {
        self.query(|replica| read(replica.machine()))
    }

    /// Reads the in-memory jobs. `read` also gets the last applied index.
    fn read_jobs<T: Send + 'static>(&self, read: impl FnOnce(&Jobs, u64) -> T + Send + 'static) -> impl PeerFuture<T> {
        self.read_machine(|machine| read(&machine.service().jobs, machine.applied()))
    }

    /// Looks up a job in memory, and in the state database if necessary.
    fn look_up(&self, id: JobId) -> impl PeerFuture<Lookup> {
        async move {
            let lookup = self.read_jobs(move |jobs, applied| jobs.look_up(id, applied)).await?;
            Ok(self.complete_lookups(vec![lookup]).await?.remove(0))
        }
    }

    /// Completes the lookups with any records that are only in the state database.
    fn complete_lookups(&self, mut lookups: Vec<Lookup>) -> impl PeerFuture<Vec<Lookup>> {
        async move {
            if lookups.iter().all(Lookup::is_complete) {
                return Ok(lookups);
            }
            self.read_state_db(move |conn, store| {
                lookups.iter_mut().try_for_each(|lookup| store.complete(conn, lookup))?;
                Ok(std::mem::take(&mut lookups))
            })
            .await
        }
    }
}
