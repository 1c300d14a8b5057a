//! Client-side membership checks for leaders of release 0.5.0 or earlier, which lack the check RPCs. We apply the
//! node's own rules for quorums and spare nodes to the statuses that we have gathered.

use std::collections::BTreeSet;

use raftdeck_cluster::{
    health::{groups::Group, quorum::Nodes},
    snapshot::{Snapshot, Status},
};
use raftdeck_diagnosis::links::largest_reach;
use raftdeck_placement::{Blocker, GroupMembers, Op, RollCall, check_majority};
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::{ClusterSettings, SettingDifference},
    ids::{GroupId, NodeId},
    plain::plain,
    wire::{CheckMemberChangeReply, CheckPlaceReply, MemberRole, MembersReply, ReplicaMove, place_request::Change},
};
use tonic::Code;

use crate::{connect::CALL_TIMEOUT, failure::Failure};

/// Checks that the remaining voters still have a quorum after `leaving` is removed. Any other change passes, as does
/// any change in a cluster with several groups.
pub(super) fn member_change(
    snapshot: &Snapshot,
    members: &MembersReply,
    leaving: Option<u64>,
) -> Result<CheckMemberChangeReply, Failure> {
    let health = snapshot.health.after(&[]);
    // Take the voters from the leader's list, which is more recent than the nodes' statuses.
    let voters = members.members.iter().filter(|member| member.role() == MemberRole::Voter);
    let mut voters = voters.map(|member| NodeId(member.node)).collect::<BTreeSet<_>>();
    let removes_voter = match leaving {
        Some(node) => voters.remove(&NodeId(node)),
        None => false,
    };
    if !removes_voter || health.has_several_groups() {
        return Ok(CheckMemberChangeReply::default());
    }
    if voters.is_empty() {
        return Err("no voter would be left".into());
    }
    let damaged = members.members.iter().filter(|member| member.damaged).map(|member| NodeId(member.node));
    let healthy = &healthy_nodes(health.first()) - &damaged.collect::<BTreeSet<_>>();
    // The remaining voters only have a quorum if a majority of them are healthy and connected.
    let connected = largest_reach(&(&voters & &healthy), &Vec::from_iter(snapshot.statuses().map(Status::message)));
    let shortfall = check_majority(&voters, &connected).err();
    let no_quorum = shortfall.map(|shortfall| shortfall.describe(|node| snapshot.name(node)));
    Ok(CheckMemberChangeReply { no_quorum, keeps_settings: false })
}

/// Checks a change to the placement table. For a drain, also checks that other nodes can take over the replicas.
pub(super) fn placement_change(snapshot: &Snapshot, change: Change) -> Result<CheckPlaceReply, Failure> {
    let roll_call = roll_call(snapshot);
    let describe = |blocker: Blocker| blocker.describe(|node| snapshot.name(node));
    match change {
        Change::Drain(node) => {
            let node = NodeId(node);
            roll_call.check(&Op::Drain(node)).map_err(describe)?;
            let no_spare = roll_call.check_spare(node).err().map(describe);
            Ok(CheckPlaceReply { no_spare, node_responds: roll_call.responding.contains(&node) })
        }
        Change::Replica(ReplicaMove { group, from, to }) => {
            roll_call
                .check(&Op::MoveReplica { group: GroupId(group), from: NodeId(from), to: NodeId(to) })
                .map_err(describe)?;
            Ok(CheckPlaceReply::default())
        }
        Change::Undrain(_) | Change::Leader(_) => Ok(CheckPlaceReply::default()),
    }
}

/// Builds the input for the placement checks: which nodes respond, which are draining, and each group's members.
fn roll_call(snapshot: &Snapshot) -> RollCall {
    let health = &snapshot.health;
    let groups = health.groups().iter().map(|group| {
        let voters = group.network.voters.current.clone();
        (group.id, GroupMembers { replicas: group.replicas.clone(), voters, healthy: healthy_nodes(group) })
    });
    let running = health.first().network.up.iter().copied();
    RollCall {
        responding: running.filter(|node| snapshot.is_in(GroupId::FIRST, Some(*node)) == Some(true)).collect(),
        draining: snapshot.draining().iter().copied().map(NodeId).collect(),
        groups: groups.collect(),
    }
}

/// Returns the voters that the group's best-connected voter reaches, except those that are resyncing or stalled.
fn healthy_nodes(group: &Group) -> Nodes {
    let network = &group.network;
    let unable = &network.resyncing | &network.stalled;
    &network.best_connected_voters() - &unable
}

/// Fails if a remaining member's cluster file has different retention settings than the cluster. Until all nodes are
/// upgraded, a membership change could give those settings a majority, which could delete finished jobs.
pub(super) async fn check_files(client: &Client, leaving: Option<u64>) -> Result<(), Failure> {
    let config = match client.config(CALL_TIMEOUT).await {
        Err(ClientError::Refused { code: Code::Unimplemented, .. }) => return Ok(()),
        // After the first `config apply`, the files no longer affect the settings.
        Ok(config) if config.version > 0 => return Ok(()),
        config => config?,
    };
    let Ok(logged) = ClusterSettings::parse(&config.settings) else { return Ok(()) };
    for member in config.members {
        let address = member.address.unwrap_or_default();
        if Some(address.node) == leaving {
            continue;
        }
        let Ok(settings) = ClusterSettings::parse(&member.file.unwrap_or_default().settings) else { continue };
        let difference = logged.differences(&settings).into_iter().find(|found| found.setting.starts_with("jobs."));
        if let Some(SettingDifference { setting, cluster, file, .. }) = difference {
            let name = plain(&address.name);
            return Err(format!(
                "until all nodes are upgraded, the file of {name} could change {setting} from {cluster} to {file}; \
                 first correct it and reload, or run `raftdeck config apply`"
            )
            .into());
        }
    }
    Ok(())
}
