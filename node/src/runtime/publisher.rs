//! Publishes changes in a replica to the rest of the node: other tasks, observers and the process log.

use std::{sync::Arc, time::Duration};

use raftdeck_placement::{AgreedSettings, RecordedFiles, StoredConfig, Table};
use raftdeck_platform::telemetry::{
    latency::{Commits, Latencies},
    observer::Observer,
};
use raftdeck_raft::{Condition, GroupId, Index, RoleKind, Term, Wait, Witnessed};
use raftdeck_replica::{
    group::{Event, Replica, bootstrap::BootstrapState},
    scheduler::{Response, Scheduler},
};
use raftdeck_shared::wire::{ClockCompared, observation::What};
use tracing::{error, info, warn};

use super::setup::Setup;
use crate::{
    api::PublishedTasks,
    handle::{Inbox, Leadership, ReplicaState},
    journal::outages::{Outages, record_lost_directory},
    net::transport::Outbox,
};

/// Advice for the operator. A halted replica may hold the only copy of some acknowledged jobs.
const EXPORT_FIRST: &str =
    "stop it, and export its jobs with `raftdeck recover NODE --merge --to FILE` before you empty its directory";

#[derive(Debug)]
pub(crate) struct Publisher {
    setup: Arc<Setup>,
    observer: Arc<Observer>,
    latencies: Arc<Latencies>,
    /// Measures the commit latency.
    commits: Commits,
    outages: Outages,
    published: Published,
}

/// The last published values, used to detect changes.
#[derive(Debug, Default)]
struct Published {
    applied: u64,
    leads: bool,
    off_by_ms: i64,
    users_digest: u64,
    config: Option<StoredConfig>,
    agreed: AgreedSettings,
    files: Option<RecordedFiles>,
    /// The index and term of the membership entry last given to the outbox.
    membership: Option<(Index, Option<Term>)>,
    condition: Condition,
    witnessed: Witnessed,
}

impl Publisher {
    pub(crate) fn new(setup: Arc<Setup>, observer: Arc<Observer>, latencies: Arc<Latencies>) -> Publisher {
        Publisher {
            setup,
            observer,
            latencies,
            commits: Commits::default(),
            outages: Outages::default(),
            published: Published::default(),
        }
    }

    /// Publishes whatever has changed in the replica. Call this after each run of the scheduler.
    pub(super) fn publish(&mut self, scheduler: &Scheduler, events: Vec<Event>, inbox: &Inbox, outbox: &Outbox) {
        let replica = scheduler.replica();
        // A resync starts from an empty replica. Until it catches up, keep using the users and members that we knew.
        let is_wiped = replica.machine().applied() < self.published.applied;
        publish_tasks(replica, inbox);
        if !is_wiped {
            self.published.applied = replica.machine().applied();
            publish_keys(replica, inbox);
            if replica.group() == GroupId::FIRST {
                self.publish_cluster(replica, inbox, outbox);
            }
        }
        record_lost_directory(&self.setup.context, replica, &events);
        self.observer.record_events(
            replica.group(),
            Duration::from_millis(self.setup.context.cluster.timing.tick_ms),
            events,
        );
        self.log_changes(replica);

        let raft = replica.raft();
        if self.published.witnessed != *raft.witnessed() {
            self.published.witnessed.clone_from(raft.witnessed());
            self.setup.witnessed.send_modify(|all| all[replica.group().position()].clone_from(raft.witnessed()));
        }
        self.outages.update(&self.setup.context, replica.group(), raft);
        let leads = raft.role() == RoleKind::Leader;
        self.published.leads = leads;
        self.commits.follow(leads, raft.log().last().0, raft.commit(), &self.latencies.commit);
        let state = ReplicaState {
            applied: replica.machine().applied(),
            persisted: scheduler.persisted().0,
            leads,
            leader: raft.leader(),
            term: raft.term().0,
            in_touch: raft.has_recent_contact(),
            condition: replica.condition(),
            transferred_term: self.outages.transferred_term,
            shortfall: replica.own_shortfall(),
            is_commit_stalled: replica.progress().commit_stalled_ms().is_some(),
            is_wiped,
            keys_in_flight: replica.machine().service().keys.in_flight(),
            health: scheduler.health(),
        };
        inbox.replica_state.send_if_modified(|published| {
            if state.leader.is_some() && published.leader != state.leader {
                self.observer.counts.leader_changed(replica.group());
            }
            std::mem::replace(published, state) != state
        });
        let leadership = Leadership { leads, leader: state.leader, term: state.term };
        inbox.leadership.send_if_modified(|published| std::mem::replace(published, leadership) != leadership);
    }

    pub(super) fn count(&self, response: &Response) {
        self.observer.counts.ended(response);
        if let Err(refused) = response {
            self.observer.counts.refusals.refused(refused, self.published.leads);
        }
    }

    /// Publishes the cluster-wide state held by group 1: users, settings, placement and members.
    fn publish_cluster(&mut self, replica: &Replica, inbox: &Inbox, outbox: &Outbox) {
        let state = replica.machine().service();
        if self.published.users_digest != state.users.digest() {
            self.published.users_digest = state.users.digest();
            inbox.users.send_replace(state.users.clone());
        }
        let config = state.placement.config();
        let files = state.placement.recorded_files();
        if self.published.config.as_ref() != Some(config)
            || self.published.files.as_ref() != files
            || self.published.agreed != *state.placement.agreed()
        {
            self.published.agreed.clone_from(state.placement.agreed());
            self.published.files = files.cloned();
            self.published.config = Some(config.clone());
            self.setup.publish_config(&state.placement);
        }
        if let Some(table) = state.placement.table()
            && self.setup.context.table.borrow().as_ref().map(Table::epoch) != Some(table.epoch())
        {
            self.setup.context.bootstrap_state.send_replace(BootstrapState::of(replica));
            self.setup.context.table.send_replace(Some(table.clone()));
        }
        // Compare the term as well, because a log truncation may have replaced the entry at this index.
        let log = replica.raft().log();
        let entry = Some((log.membership_index(), log.term_at(log.membership_index())));
        if self.published.membership != entry {
            self.published.membership = entry;
            outbox.follow(log.membership());
        }
    }

    /// Logs when the replica halts, and when this node's clock starts or stops disagreeing with the others.
    fn log_changes(&mut self, replica: &Replica) {
        let condition = replica.condition();
        let before = std::mem::replace(&mut self.published.condition, condition);
        if condition.waits_for() == Some(Wait::Operator) && before.waits_for() != Some(Wait::Operator) {
            error!("this replica is a second copy of its group: it keeps its data and halts; {EXPORT_FIRST}");
            if replica.group() == GroupId::FIRST {
                self.setup.context.bootstrap_state.send_replace(BootstrapState::of(replica));
            }
        }
        if condition.predates_recovery() && !before.predates_recovery() {
            warn!(
                "this replica is from before a recovery, and has stopped serving; if its node was removed, {EXPORT_FIRST}"
            );
        }
        let ahead_ms = replica.clock_off_by_ms();
        if self.published.off_by_ms != ahead_ms {
            self.published.off_by_ms = ahead_ms;
            match ahead_ms {
                0 => info!("this node's clock agrees with the others again"),
                _ => warn!("this node's clock is {ahead_ms} ms ahead: it does not lead if another node can"),
            }
            self.observer.record(What::Clock(ClockCompared { ahead_ms }));
        }
    }
}

fn publish_tasks(replica: &Replica, inbox: &Inbox) {
    let jobs = &replica.machine().service().jobs;
    if !inbox.tasks.borrow().is_current(jobs) {
        inbox.tasks.send_replace(PublishedTasks::of(jobs, replica.machine().applied()));
    }
}

/// Publishes the key-value store's revision, users and roles.
fn publish_keys(replica: &Replica, inbox: &Inbox) {
    let keys = &replica.machine().service().keys;
    if keys.auth().revision != inbox.key_auth.borrow().revision {
        inbox.key_auth.send_replace(keys.auth().clone());
    }
    inbox.revision.send_if_modified(|published| std::mem::replace(published, keys.revision()) != keys.revision());
}
