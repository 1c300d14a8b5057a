//! Runs the `raftdeck_placement` controller while this node leads group 1. This module only gathers the inputs and
//! proposes the controller's decisions.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use raftdeck_placement::{Epoch, Op, Report, Survey, Timeouts};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::first_table;
use raftdeck_shared::{task, wire::GroupStatus};
use raftdeck_types::Millis;
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::context::{GroupContext, NodeContext};

const SURVEY_EVERY: Duration = Duration::from_millis(200);

/// Runs the controller whenever we are the leader, until the node stops. `context` must be group 1's.
pub(crate) async fn run(context: Arc<GroupContext>) {
    let mut leadership = context.handle.leadership();
    while let Ok(term) = leadership.wait_for(|leadership| leadership.leads).await.map(|leadership| leadership.term) {
        tokio::select! {
            _ = leadership.wait_for(|leadership| !leadership.leads || leadership.term != term) => {}
            () = lead(&context) => return,
        }
    }
}

/// Repeatedly takes a *survey* (the state of the nodes and their replicas), and proposes the change that it calls for.
/// Returns when the node stops.
async fn lead(context: &GroupContext) {
    let timing = context.cluster.timing;
    let mut leading_since = Instant::now();
    // The last survey that required no action. Planning is expensive, so we skip it while the survey is unchanged.
    let mut settled = None;
    loop {
        let dead_after_ms = u64::from(context.effective_file().groups.replace_after_s) * Millis::SECOND;
        let timeouts = Timeouts {
            tick_ms: Millis(timing.tick_ms),
            silent_after_ms: Millis(2 * timing.election_max_ms),
            dead_after_ms,
        };
        let led_ms = Millis::from(leading_since.elapsed());
        let cluster = Arc::clone(&context.cluster);
        // If there is no placement table yet, the query returns the operation that creates it instead of a survey.
        let query = context.handle.query(move |replica, _| {
            let (raft, placement) = (replica.raft(), &replica.machine().service().placement);
            let creation = || placement.creation(first_table::first_table(&cluster).ok()?, raft.membership());
            placement.table().map(|table| Survey::start(raft, table, led_ms, timeouts)).ok_or_else(creation)
        });
        let op = match query.await {
            Err(_) => return,
            Ok(Err(creation)) => creation,
            Ok(Ok(None)) => None,
            Ok(Ok(Some(mut survey))) => {
                add_node_reports(context, &mut survey).await;
                decide(survey, &mut settled).await
            }
        };
        if let Some(op) = op {
            info!("controller: {op}");
            // If refused, the next survey retries.
            let _ = context.handle.request(crate::handle::Proposal::of(op)).await;
        }
        let started = Instant::now();
        sleep(SURVEY_EVERY).await;
        if started.elapsed() >= SURVEY_EVERY + Duration::from_millis(timing.election_min_ms) {
            // We were suspended, so the other nodes' silence does not mean that they are down.
            leading_since = Instant::now();
        }
    }
}

/// Returns the operation that the survey calls for, if any. `settled` is the last survey that needed none.
async fn decide(survey: Survey, settled: &mut Option<Survey>) -> Option<Op> {
    if settled.as_ref() == Some(&survey) {
        return None;
    }
    let (op, survey) = task::spawn_blocking(move || (survey.decide(), survey)).await.ok()?;
    *settled = op.is_none().then_some(survey);
    op
}

/// Adds the nodes' zones and their reports about their replicas to the survey.
async fn add_node_reports(context: &NodeContext, survey: &mut Survey) {
    let answers = join_all(survey.to_ask().into_iter().map(|node| context.status_of(node))).await;
    for status in answers.into_iter().flatten() {
        survey.add(NodeId(status.node), first_table::zone(&status.zone), status.groups.iter().filter_map(report));
    }
}

fn report(status: &GroupStatus) -> Option<(GroupId, Report)> {
    let report = Report { epoch: Epoch(status.settled_epoch?), has_moved: status.has_moved };
    Some((GroupId(status.id), report))
}
