//! `recover --group`: recovers groups that have lost their quorum, while the surviving nodes keep running.
//!
//! We choose one node's data as the *source*, and restart the group from it as a new *generation*. Replicas of older
//! generations then set their data aside. A trial run first shows what would be lost.

use std::time::Duration;

use raftdeck_admin::{
    caller::Caller,
    command::Outcome,
    connect::{
        CALL_TIMEOUT, Target, one_node,
        poll::{self, PollResult},
    },
    failure::{Failure, print_to_stderr},
    out::Out,
};
use raftdeck_cluster::{
    health::{
        groups::{Group, State},
        reports,
    },
    snapshot::{Snapshot, Status},
};
use raftdeck_replica::storage::rescue::salvage::Losses;
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{GroupStatus, RecoverReply, RecoverRequest, RecoverySource, groups_client::GroupsClient},
};
use raftdeck_text::count;
use serde::Serialize;

use super::Recover;
use crate::backups::{
    backup::with_progress,
    salvage::{CorruptRecords, IDS_SHOWN, has_data, longer_log, loss_lines, rank},
};

/// Timeout for a node's status. It is longer than for the `status` command, since a busy node may have the newest log.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for each step, such as a node learning of the new generation, or the group electing that node.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

struct Plan {
    request: RecoverRequest,
    name: String,
    api: String,
    /// The chosen node's current replica.
    replica: GroupStatus,
    /// The nodes whose replicas may have data that the source lacks.
    lost: Vec<String>,
    /// The running replica with the newest log, if we are recovering from a different source.
    passed_over: Option<(String, GroupStatus)>,
    /// The name and last index of a replica that has lost its state, but has a longer log than the source.
    other_log: Option<(String, u64)>,
}

/// The plan for each group, and what its trial run was able to keep.
pub(super) struct TrialRuns(Vec<(Plan, RecoverReply)>);

/// Plans the recovery of each named group and does a trial run, without changing anything.
pub(super) async fn plan_and_try_all(target: &Target, args: &Recover) -> Result<TrialRuns, Failure> {
    let mut ids: Vec<GroupId> = args.group.iter().copied().map(GroupId).collect();
    ids.sort_unstable();
    ids.dedup();
    let snapshot = fetch_snapshot(target).await?;
    let mut plans =
        ids.iter().map(|id| plan(&snapshot, *id, args, args.node.as_deref())).collect::<Result<Vec<_>, _>>()?;
    if ids[0] != GroupId::FIRST && !snapshot.health.first().state.can_commit() {
        return Err("group 1 cannot commit, and must record the recovery: add it, as in --group 1,N".into());
    }
    // Announcing a recovery can't be undone, so do a trial run for every group first.
    let mut trials = Vec::new();
    for plan in &mut plans {
        trials.push(best_trial(target, &snapshot, args, plan).await?);
    }
    Ok(TrialRuns(plans.into_iter().zip(trials).collect()))
}

impl TrialRuns {
    pub(super) fn report(&self) -> Outcome {
        Outcome::of_each(self.0.iter().map(|(plan, result)| Ok(report(plan, result, false))).collect())
    }

    pub(super) async fn recover(&self, target: &Target, out: &Out) -> Result<Outcome, Failure> {
        for (plan, _) in &self.0 {
            let group = plan.request.group;
            let halted = |why: Failure| format!("{}; group {group} may be halted until it is recovered", why.message());
            let result = execute(target, plan).await.map_err(halted)?;
            // Report each group at once, because the recovery of the next one may fail.
            report(plan, &result, true).print(out)?;
        }
        Ok(Outcome::PRINTED)
    }
}

async fn fetch_snapshot(target: &Target) -> Result<Snapshot, Failure> {
    let snapshot = target.ask_with_timeout(STATUS_TIMEOUT).await.require_snapshot();
    Ok(snapshot.map_err(|why| format!("{}; start the nodes that are left first", why.message()))?)
}

/// Does a trial run of a plan, which changes nothing. If the trial fails or would drop corrupt jobs, tries the other
/// replicas with an equal log, and replaces `chosen` with the one that loses least.
async fn best_trial(
    target: &Target,
    snapshot: &Snapshot,
    args: &Recover,
    chosen: &mut Plan,
) -> Result<RecoverReply, Failure> {
    let first = trial(target, chosen).await?;
    let id = GroupId(chosen.request.group);
    if args.node.is_some() || chosen.request.source() != RecoverySource::Replica {
        return first;
    }
    let others = snapshot.nodes.iter().filter_map(|row| plan(snapshot, id, args, Some(&row.name)).ok());
    let equals = others.filter(|other| {
        other.name != chosen.name && !other.replica.second_copy && rank(&other.replica) == rank(&chosen.replica)
    });
    // `result` is the best trial so far.
    let (mut result, mut errors) = first.map_or_else(|why| (None, vec![why]), |result| (Some(result), Vec::new()));
    for other in Vec::from_iter(equals) {
        let losses = result.as_ref().map(losses_of);
        // Stop if nothing is lost. Also stop if we chose a leader that can't commit, as its followers would refuse.
        if losses.as_ref().is_some_and(Losses::is_empty) || is_stuck_leader(chosen, &chosen.replica) {
            break;
        }
        match trial(target, &other).await? {
            Ok(other_replica) if losses.is_none_or(|losses| losses_of(&other_replica).weight() < losses.weight()) => {
                (*chosen, result) = (other, Some(other_replica));
            }
            Ok(_) => {}
            Err(why) => errors.push(why),
        }
    }
    let name = &chosen.name;
    let group = id.0;
    let failed = Vec::from_iter(errors.iter().map(Failure::message)).join("; ");
    let result = result.ok_or_else(|| format!("group {group}: {failed}"))?;
    if errors.is_empty() {
        return Ok(result);
    }
    // A failed replica only matters if our best result loses data, since that replica might have had the data.
    if losses_of(&result).is_empty() {
        print_to_stderr(&format!("group {group}: not used: {failed}"));
        return Ok(result);
    }
    let jobs = match result.corrupt_jobs {
        0 => "corrupt tables".to_owned(),
        jobs => count(jobs as usize, "corrupt job"),
    };
    let how = format!("try again, or recover this group alone from {name}: `raftdeck recover {name} --group {group}`");
    Err(format!("group {group}: {name} has {jobs}, and an equal replica failed: {failed}; {how}").into())
}

/// Does a trial run on one replica. An inner error means that this replica failed. An outer error means that the group
/// may still have a leader, in which case no replica may be used.
async fn trial(target: &Target, plan: &Plan) -> Result<Result<RecoverReply, Failure>, Failure> {
    let has_no_leader = || {
        wait_for_replica(target, plan, "still hears a leader", |replica| {
            !replica.in_touch || is_stuck_leader(plan, replica)
        })
    };
    has_no_leader().await?;
    let tried = ask_node(target, plan, true).await;
    if tried.is_err() {
        has_no_leader().await?;
    }
    Ok(tried)
}

/// Returns true if the chosen node is a leader that can't commit. This only ends our wait; the node itself decides
/// whether to allow the recovery.
fn is_stuck_leader(plan: &Plan, replica: &GroupStatus) -> bool {
    replica.leader == plan.request.node && replica.commit_stalled_ms > 0
}

/// Plans the recovery of a group from `node`, or from the best replica if no node is named.
fn plan(snapshot: &Snapshot, id: GroupId, args: &Recover, node: Option<&str>) -> Result<Plan, Failure> {
    let health = &snapshot.health;
    let groups = health.groups();
    let number = id.0;
    let group = groups.get(id.position()).ok_or_else(|| format!("--group {number}: expected 1 to {}", groups.len()))?;
    if group.state < State::NoQuorum {
        return Err(format!("group {number} has a quorum, and needs no recovery").into());
    }
    let reported =
        Vec::from_iter(snapshot.statuses().filter_map(|status| Some((status, reports::replica(status, id)?))));
    let replicas = || reported.iter().map(|(status, replica)| (*status, &**replica));
    let (status, replica) = match node {
        Some(name) => {
            let node = snapshot.node(name)?.id;
            replicas().find(|(status, _)| Some(status.id()) == node).ok_or_else(|| format!("{name} does not answer"))?
        }
        None => {
            replicas().max_by_key(|(status, replica)| preference(group, status, replica)).ok_or("no node answers")?
        }
    };
    let name = snapshot.name(status.id());
    // A user who adds --empty for a group without a survivor does not mean to discard the other listed groups.
    let has_survivor = |group: u64| {
        let mut replicas = snapshot.statuses().filter_map(|status| reports::replica(status, GroupId(group)));
        replicas.any(|replica| has_data(&replica))
    };
    if args.empty
        && has_survivor(number)
        && let Some(without_data) = args.group.iter().find(|group| !has_survivor(**group))
    {
        let how = format!("recover it without --empty, and then run `raftdeck recover --group {without_data} --empty`");
        return Err(format!("--empty would discard the data that is left of group {number}: {how}").into());
    }
    let source = match () {
        () if args.set_aside => RecoverySource::SetAside,
        () if group.state == State::Lost && id == GroupId::FIRST && !args.empty => {
            let how = format!(
                "`raftdeck recover {name} --set-aside --group 1` reads the files that it has set aside; otherwise restore a backup"
            );
            return Err(format!("group 1 has no replica, and cannot begin empty: {how}").into());
        }
        () if args.empty || group.state == State::Lost => RecoverySource::Empty,
        () if has_data(replica) => RecoverySource::Replica,
        () if replicas().any(|(_, other_replica)| other_replica.lacks_state)
            && !replicas().any(|(_, other_replica)| has_data(other_replica)) =>
        {
            let how = "start one that has, or stop them and run `raftdeck recover NODE --merge`";
            return Err(format!("no node that answers has the state of group {number}: {how}").into());
        }
        () if node.is_some() => return Err(format!("{name} has no entries of group {number}").into()),
        () => {
            let last_resort =
                if number == 1 { "restore a backup" } else { "recover this group separately with --empty" };
            let how = format!("start one that has, name a node with --set-aside, or {last_resort}");
            return Err(format!("no node that answers has entries of group {number}: {how}").into());
        }
    };
    // Use a generation above any that a node has or has been told to expect.
    let generation =
        replicas().map(|(_, replica)| replica.generation.max(replica.wanted_generation)).max().unwrap_or(0) + 1;
    let longer = match source {
        RecoverySource::Replica => {
            longer_log(replica, replicas().map(|(status, other_replica)| (status.node, other_replica)))
        }
        RecoverySource::SetAside | RecoverySource::Empty => None,
    };
    let other_log = longer.map(|(node, other_replica)| (snapshot.name(NodeId(node)), other_replica.last));
    let answering = snapshot.statuses().map(|status| status.node).collect();
    let request = RecoverRequest {
        group: number,
        node: status.node,
        generation,
        source: source.into(),
        answering,
        trial: false,
        log_node: longer.map(|(node, _)| node),
    };
    // Nothing is lost with a replica that is reachable, undamaged, and no further ahead than the source.
    let is_covered = |node: u64| {
        let has_no_more = |other_replica: &GroupStatus| {
            has_data(other_replica) && !other_replica.damaged && rank(other_replica) <= rank(replica)
        };
        source == RecoverySource::Replica
            && replicas().any(|(status, other_replica)| status.node == node && has_no_more(other_replica))
    };
    let lost = group.replicas.iter().filter(|node| !is_covered(node.0)).map(|node| snapshot.name(*node)).collect();
    let api = snapshot.node(&name)?.api.clone();
    let passed_over = replicas()
        .filter(|(_, other_replica)| {
            has_data(other_replica)
                && !other_replica.second_copy
                && (source != RecoverySource::Replica || rank(other_replica) > rank(replica))
        })
        .max_by_key(|(status, other_replica)| preference(group, status, other_replica))
        .map(|(status, other_replica)| (snapshot.name(status.id()), other_replica.clone()));
    Ok(Plan { request, name, api, replica: replica.clone(), lost, passed_over, other_log })
}

/// Ranks a replica as a source. Between equal logs, prefers the replica that the group would keep anyway.
fn preference(group: &Group, status: &Status, replica: &GroupStatus) -> impl Ord + use<> {
    let is_placed = group.replicas.iter().any(|node| node.0 == status.node);
    (rank(replica), replica.leader == status.node, is_placed, !status.draining.contains(&status.node))
}

async fn ask_node(target: &Target, plan: &Plan, trial: bool) -> Result<RecoverReply, Failure> {
    let Plan { name, api, .. } = plan;
    let request = RecoverRequest { trial, ..plan.request.clone() };
    let mut groups = GroupsClient::new(target.credentials.channel(api)?);
    let reply = with_progress(&Caller::CommandLine, &format!("{name} copies its state"), groups.recover(request)).await;
    Ok(reply.map_err(|status| format!("{name}: {}", one_node::describe_status(&status)))?.into_inner())
}

/// Recovers the group, and waits until it can commit again.
async fn execute(target: &Target, plan: &Plan) -> Result<RecoverReply, Failure> {
    let request = &plan.request;
    if GroupId(request.group) != GroupId::FIRST {
        target.interactive_client()?.announce_recovery(request.clone(), CALL_TIMEOUT).await?;
        wait_for_replica(target, plan, "has not learned of the recovery", |replica| {
            replica.wanted_generation >= request.generation
        })
        .await?;
    }
    let result = ask_node(target, plan, false).await?;
    wait_for_replica(target, plan, "does not lead the new generation yet", |replica| {
        replica.in_touch && replica.commit == replica.last
    })
    .await?;
    Ok(result)
}

/// Waits until the replica on the chosen node satisfies `condition`.
async fn wait_for_replica(
    target: &Target,
    plan: &Plan,
    not_yet: &str,
    condition: impl Fn(&GroupStatus) -> bool,
) -> Result<(), Failure> {
    let id = GroupId(plan.request.group);
    poll::until(STEP_TIMEOUT, async || {
        let status = one_node::status(&target.credentials, &plan.api, STATUS_TIMEOUT).await.ok();
        let replica = status.as_ref().and_then(|status| reports::replica(status, id));
        Ok(match replica {
            Some(replica) if condition(&replica) => PollResult::Done(()),
            _ => PollResult::NotYet(format!("group {}: {} {not_yet}", id.0, plan.name)),
        })
    })
    .await
}

#[derive(Serialize)]
struct RecoveryReport<'a> {
    group: u64,
    node: &'a str,
    generation: u32,
    last: u64,
    lost_members: Vec<&'a str>,
    recovered: bool,
    #[serde(flatten)]
    corrupt: CorruptRecords,
    passed_over: Option<PassedOver<'a>>,
    source: &'static str,
}

#[derive(Serialize)]
struct PassedOver<'a> {
    node: &'a str,
    last: u64,
}

/// Reports which data the recovered group keeps, and what may be missing.
fn report(plan: &Plan, result: &RecoverReply, is_done: bool) -> Outcome {
    let RecoverReply { last, corrupt_jobs, corrupt_ids, corrupt_tables } = result.clone();
    let Plan { request, name, replica, passed_over, other_log, .. } = plan;
    let losses = losses_of(result);
    // The other replica's log was used if the recovered log ends where that log does.
    let used_log = other_log.as_ref().filter(|(_, other_last)| *other_last == last).map(|(node, _)| node);
    let lost = Vec::from_iter(plan.lost.iter().filter(|node| Some(*node) != used_log).map(String::as_str));
    let group = request.group;
    let source = request.source();
    let holds_jobs = group > 1 || replica.replicas.is_empty(); // A lone group has no placement table.
    let continues = if is_done { "continues" } else { "would continue" };
    let up_to = format!(" up to index {last}");
    let jobs = |other_replica: &GroupStatus| {
        if holds_jobs {
            format!(" (about {})", count(other_replica.live_jobs as usize, "unfinished job"))
        } else {
            String::new()
        }
    };
    let (kept_data, missing) = match source {
        RecoverySource::Replica => {
            let kept_data = match used_log {
                Some(node) => format!("with its state and the log of {node}{up_to}"),
                None => format!("with its log{up_to}{}", jobs(replica)),
            };
            (kept_data, format!("what only {} had", lost.join(", ")))
        }
        RecoverySource::SetAside => (format!("with the files that it set aside{up_to}"), "all that came later".into()),
        RecoverySource::Empty => ("empty".to_owned(), "everything that the group had".into()),
    };
    let what = if holds_jobs { "jobs, results, schedules and keys" } else { "keys, locks and users" };
    let mut lines = vec![
        format!("group {group} {continues} on {name}, {kept_data}"),
        format!("  may be missing: {missing} ({what}); a job whose end is missing runs again"),
        "  job ids and tokens continue far higher; a lost replica that returns sets its data aside".to_owned(),
    ];
    if source == RecoverySource::Empty && !is_done {
        let command = format!("raftdeck recover NODE --set-aside --group {group}");
        lines.push(format!("  if a node still has *.damaged files of this group, `{command}` keeps their data"));
    }
    if replica.damaged && source == RecoverySource::Replica {
        lines.push(format!("  the disk of {name} has lost entries, too"));
    }
    let ids_max = if is_done { usize::MAX } else { IDS_SHOWN };
    lines.extend(loss_lines(&losses, ids_max).iter().map(|line| format!("  {line}")));
    if let (Some((node, other_last)), None) = (other_log, used_log) {
        let how = if is_done {
            format!("`raftdeck recover {node} --set-aside` reads it")
        } else {
            format!("to keep it, stop the nodes and run `raftdeck recover {node} --merge` instead")
        };
        lines.push(format!("  not used: the log of {node} up to index {other_last}; {how}"));
    }
    if has_data(replica) && (source != RecoverySource::Replica || !losses.is_empty()) {
        lines.push(format!("  the replica of {name} is set aside, and replaces older such data of this group"));
    }
    if let Some((node, other_replica)) = passed_over {
        let how = if is_done {
            format!("`raftdeck recover {node} --set-aside` reads it once {node} has set it aside")
        } else {
            format!("to use it, name {node} as the node, and give no other source")
        };
        lines.push(format!(
            "  not used: the log of {node} up to index {}{}; {how}",
            other_replica.last,
            jobs(other_replica)
        ));
    }
    if is_done {
        lines.push("  make a new backup now".into());
    }
    let report = RecoveryReport {
        group,
        node: name,
        generation: request.generation,
        last,
        lost_members: lost,
        recovered: is_done,
        corrupt: CorruptRecords { corrupt_jobs, corrupt_ids, corrupt_tables },
        passed_over: passed_over.as_ref().map(|(node, other_replica)| PassedOver { node, last: other_replica.last }),
        source: match source {
            RecoverySource::Replica => "replica",
            RecoverySource::SetAside => "set aside",
            RecoverySource::Empty => "empty",
        },
    };
    Outcome::new(&report, lines.join("\n"))
}

fn losses_of(reply: &RecoverReply) -> Losses {
    Losses::from_wire(reply.corrupt_jobs, &reply.corrupt_ids, &reply.corrupt_tables)
}
