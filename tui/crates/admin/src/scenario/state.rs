//! Captures and restores the cluster state that a lesson step relies on: the leader, the running nodes, the active
//! faults and the jobs. The reader may have changed any of these between steps.

use std::{collections::BTreeSet, time::Duration};

use raftdeck_jobs::JobState;
use raftdeck_scenario::{
    player::{Checkpoint, Player},
    statement::{NodeAction, Statement},
    world::{Nodes, Stop, World as _},
};
use raftdeck_shared::{
    client::ClientError,
    faults,
    ids::{JobId, NodeId},
    wire::{self, Role, fault_spec::Fault},
};

use super::{clients, real::Real};

/// With more jobs than this, we assume that the lesson doesn't depend on their exact number.
const JOBS_MAX: u64 = 100;

/// Timeout for each call while restoring jobs. A leader has already been elected by then.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the cluster and of the scenario at one point in a lesson.
#[derive(Clone, Debug, Default)]
pub struct State {
    leader: Option<NodeId>,
    up: BTreeSet<NodeId>,
    faults: Vec<(NodeId, Fault)>,
    voters: Vec<u64>,
    /// The number of unfinished jobs. `None` if it is unknown, above `JOBS_MAX`, or changing under a background load.
    jobs: Option<u64>,
    /// The background load in jobs per second.
    load: u64,
    clients: clients::ClientsCheckpoint,
    mark: Checkpoint,
}

impl State {
    pub fn of(player: &mut Player<Real>) -> State {
        let mark = player.mark();
        let world = &mut player.world;
        let load = world.load_rate();
        let clients = world.clients.mark();
        let state = State::reported_by_nodes(&world.nodes());
        let jobs = if load == 0 { state.jobs } else { None };
        State { jobs, load, clients, mark, ..state }
    }

    fn reported_by_nodes(nodes: &Nodes) -> State {
        let up = || nodes.iter().filter_map(|(id, status)| Some((*id, status.as_ref()?)));
        // A deposed leader may still believe that it leads, so take the leader with the highest term.
        let leader = up().filter(|(_, status)| status.role() == Role::Leader).max_by_key(|(_, status)| status.term);
        // With several groups, the controller chooses leaders and voters, so we don't record them.
        let leader = leader.filter(|(_, status)| status.groups.is_empty());
        let faults = up().flat_map(|(id, status)| {
            status.faults.iter().filter_map(move |fault| Some((id, fault.spec.as_ref()?.fault?)))
        });
        let membership = leader.and_then(|(_, status)| status.membership.clone());
        State {
            leader: leader.map(|(id, _)| id),
            up: up().map(|(id, _)| id).collect(),
            faults: faults.collect(),
            voters: membership.map(|membership| membership.voters).unwrap_or_default(),
            jobs: leader.map(|(_, status)| status.live_jobs).filter(|jobs| *jobs <= JOBS_MAX),
            ..State::default()
        }
    }

    /// Compares this state with `now`, and returns the first difference as an error.
    pub fn compare(&self, now: &State) -> Result<(), String> {
        if let Some(node) = self.up.difference(&now.up).next() {
            return Err(format!("{node} is down"));
        }
        if let Some(node) = now.up.difference(&self.up).next() {
            return Err(format!("{node} runs again"));
        }
        if let Some((node, fault)) = now.faults.iter().find(|fault| !self.faults.contains(fault)) {
            return Err(format!("{node} has a fault: {}", faults::words(fault)));
        }
        if let Some((node, fault)) = self.faults.iter().find(|fault| !now.faults.contains(fault)) {
            return Err(format!("{node} has no fault any more: {}", faults::words(fault)));
        }
        match (self.leader, now.leader) {
            (Some(before), Some(now)) if before != now => return Err(format!("{now} leads, expected {before}")),
            (Some(_), None) => return Err("there is no leader".into()),
            _ => {}
        }
        match (self.jobs, now.jobs) {
            (Some(before), Some(now)) if before != now => {
                Err(format!("{now} jobs have not finished, expected {before}"))
            }
            _ => Ok(()),
        }
    }

    /// Restores the cluster to this state. Faults are injected last, because restoring the jobs needs a working leader.
    pub fn restore(&self, player: &mut Player<Real>) -> Result<(), Stop> {
        let world = &mut player.world;
        world.load(0)?;
        world.heal(&[], |_| true)?;
        let now = State::reported_by_nodes(&world.nodes());
        // `missing` returns the nodes that are up in `from` but down in `to`.
        let missing = |from: &State, to: &State| from.up.difference(&to.up).copied().collect::<Vec<_>>();
        world.do_to(NodeAction::Start, &missing(self, &now))?;
        self.restore_leader(player)?;
        if State::reported_by_nodes(&player.world.nodes()).voters != self.voters && !self.voters.is_empty() {
            return Err(Stop::Unexpected("the cluster has other members; leave the lesson, and start it again".into()));
        }
        self.restore_jobs(&mut player.world)?;
        player.go_back(&self.mark)?;
        let world = &mut player.world;
        world.do_to(NodeAction::Crash, &missing(&now, self))?;
        world.inject(self.faults.clone())?;
        world.load(self.load)?;
        self.restore_leader(player)
    }

    /// Makes the recorded leader, if any, the leader again.
    fn restore_leader(&self, player: &mut Player<Real>) -> Result<(), Stop> {
        self.leader.map_or(Ok(()), |leader| player.run(&Statement::Lead(leader)).map(drop))
    }

    /// Releases jobs claimed since the checkpoint, then cancels or submits jobs until their number matches.
    fn restore_jobs(&self, world: &mut Real) -> Result<(), Stop> {
        let claimed_leases = world.clients.go_back(&self.clients);
        let Some(wanted) = self.jobs else { return Ok(()) };
        let client = world.client()?;
        let restore = async {
            for lease in claimed_leases {
                client.release(lease, 0, CALL_TIMEOUT).await?; // An expired lease doesn't fail the call.
            }
            let states = JobState::ALL.iter().filter(|state| !state.is_final()).map(|state| state.number().into());
            let request = wire::ListRequest { states: states.collect(), limit: 1_000, ..wire::ListRequest::default() };
            let jobs = client.list(request, CALL_TIMEOUT).await?.jobs;
            let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
            for job in jobs.iter().take(jobs.len().saturating_sub(wanted)) {
                client.cancel(JobId(job.id), CALL_TIMEOUT).await?;
            }
            for _ in jobs.len()..wanted {
                client.submit(clients::job(String::new()), CALL_TIMEOUT).await?;
            }
            Ok::<(), ClientError>(())
        };
        world.runtime.block_on(restore).map_err(|error| Stop::Unexpected(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::PauseFault;

    use super::*;

    #[test]
    fn a_difference_is_named() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        let state = State { leader: Some(NodeId(1)), up: nodes(&[1, 2, 3]), jobs: Some(2), ..State::default() };
        let compared = |now: State| state.compare(&now).map_err(|why| why.to_string());
        assert_eq!(compared(state.clone()), Ok(()));
        assert_eq!(compared(State { up: nodes(&[1, 3]), ..state.clone() }), Err("n2 is down".into()));
        assert_eq!(compared(State { leader: Some(NodeId(2)), ..state.clone() }), Err("n2 leads, expected n1".into()));
        let faults = vec![(NodeId(3), Fault::Pause(PauseFault {}))];
        assert_eq!(compared(State { faults, ..state.clone() }), Err("n3 has a fault: frozen".into()));
        let more = State { jobs: Some(3), ..state.clone() };
        assert_eq!(compared(more), Err("3 jobs have not finished, expected 2".into()));
    }
}
