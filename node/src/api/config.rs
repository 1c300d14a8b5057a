//! The `Configuration` service, which reads and changes the cluster's settings and its members' addresses.

use std::sync::Arc;

use raftdeck_placement::{ConfigChange, Op};
use raftdeck_raft::NodeId;
use raftdeck_replica::codec::membership::address_bytes;
use raftdeck_shared::{
    cluster::{ALLOWS_REMOTE, Address, ClusterSettings},
    wire::{self, MemberAddress, configuration_server::Configuration},
};
use raftdeck_state_machine::Feature;
use tonic::{Request, Response, Status};

use super::call::{self, AuditRecord};
use crate::{
    access::Caller,
    context::{GroupContext, NodeContext},
};

/// Maximum size of the settings. Even with the maximum number of queues, they need less than half of this.
const SETTINGS_BYTES_MAX: usize = 64 << 10;

type Answer<T> = Result<Response<T>, Status>;

/// The service, which holds group 1's context.
#[derive(Debug)]
pub(super) struct ConfigService(pub(super) Arc<GroupContext>);

#[tonic::async_trait]
impl Configuration for ConfigService {
    async fn get_config(&self, _: Request<wire::GetConfigRequest>) -> Answer<wire::GetConfigReply> {
        let context = &self.0;
        call::read_barrier(context, 0).await?;
        let config = context.config.borrow().clone();
        let own = config.report();
        let member = |known: MemberAddress| {
            let node = NodeId(known.node);
            let file = if node == context.node { Some(own.clone()) } else { config.report_of(node) };
            wire::MemberConfig { address: Some(context.book.moved(node).unwrap_or(known)), file }
        };
        let members = context.book.members().into_iter().map(member).collect();
        // Clusters created before the size limit on finished jobs existed do not get a default for it.
        let has_default = context.handle.query(|replica, _| {
            let machine = replica.machine();
            machine.is_unused() || machine.began_with(Feature::RetentionBytes)
        });
        let has_default = has_default.await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(wire::GetConfigReply {
            settings: config.settings().to_toml(),
            version: own.version,
            members,
            default_finished_bytes: if has_default { config.default_finished_bytes().unwrap_or(0) } else { 0 },
            finished_parts: context.budget.replicas_with_jobs(),
        }))
    }

    async fn apply_config(&self, request: Request<wire::ApplyConfigRequest>) -> Answer<wire::ChangeReply> {
        let context = &self.0;
        let caller = Caller::from_request(&request);
        let mut settings = read_settings(context, request.get_ref()).map_err(Status::invalid_argument)?;
        call::read_barrier(context, 0).await?;
        let before = context.config.borrow().settings();
        // If the new settings do not say whether retention is per group or cluster-wide, keep the current scope.
        settings.jobs.keep_finished_per.get_or_insert(before.retention_scope());
        let arguments =
            Vec::from_iter(before.differences(&settings).iter().map(|one| format!("{}={}", one.setting, one.file)));
        let index = propose(context, &caller, ConfigChange::Settings(settings.to_toml()), arguments).await?;
        Ok(Response::new(wire::ChangeReply { index }))
    }

    async fn set_addresses(&self, request: Request<wire::SetAddressesRequest>) -> Answer<MemberAddress> {
        let context = &self.0;
        let caller = Caller::from_request(&request);
        call::read_barrier(context, 0).await?;
        let member = changed_member(context, request.into_inner()).map_err(Status::invalid_argument)?;
        let arguments = Vec::from_iter(member.ports().map(|(port, address)| format!("{port}={address}")));
        let change = ConfigChange::Addresses(NodeId(member.node), address_bytes(&member).to_vec());
        propose(context, &caller, change, arguments).await?;
        Ok(Response::new(member))
    }
}

fn read_settings(context: &NodeContext, request: &wire::ApplyConfigRequest) -> Result<ClusterSettings, String> {
    let wire::ApplyConfigRequest { cluster_id, settings } = request;
    if *cluster_id != context.cluster.cluster_id {
        return Err(format!(
            "the settings are for cluster {cluster_id:.64}, and this is {}",
            context.cluster.cluster_id
        ));
    }
    if settings.len() > SETTINGS_BYTES_MAX {
        return Err(format!("the settings are {} bytes, the limit is {SETTINGS_BYTES_MAX}", settings.len()));
    }
    ClusterSettings::parse(settings)
}

/// Returns a member's addresses with the requested changes applied, after validating them.
fn changed_member(context: &NodeContext, request: wire::SetAddressesRequest) -> Result<MemberAddress, String> {
    let wire::SetAddressesRequest { node, peer, api, etcd, http } = request;
    let members = context.book.members();
    let known =
        members.iter().find(|known| known.node == node).ok_or_else(|| format!("node id {node} is no member"))?;
    let old = context.book.moved(NodeId(node)).unwrap_or_else(|| known.clone());
    let new = MemberAddress {
        node,
        name: old.name,
        peer: peer.unwrap_or(old.peer),
        api: api.unwrap_or(old.api),
        etcd: etcd.unwrap_or(old.etcd),
        http: http.unwrap_or(old.http),
        moved: true,
    };
    check_addresses(&new, &members)?;
    for (_, address) in new.ports() {
        let is_remote = address.parse::<std::net::SocketAddr>().is_ok_and(|socket| !socket.ip().is_loopback());
        if is_remote && !context.book.is_remote_allowed() {
            return Err(format!("address {address} is not loopback; {ALLOWS_REMOTE}"));
        }
    }
    Ok(new)
}

/// Checks that each of a node's addresses is valid, and is not used twice by this node or by another member.
pub(super) fn check_addresses(node: &MemberAddress, members: &[MemberAddress]) -> Result<(), String> {
    for (_, address) in node.ports() {
        Address::try_from(address.to_owned())?;
        let uses = |member: &MemberAddress| member.ports().filter(|(_, other)| *other == address).count();
        if uses(node) > 1 {
            return Err(format!("address {address} is used twice"));
        }
        if let Some(owner) = members.iter().find(|member| member.node != node.node && uses(member) > 0) {
            return Err(format!("address {address} belongs to {}", owner.name));
        }
    }
    Ok(())
}

/// Proposes a configuration change and returns its log index.
async fn propose(
    context: &GroupContext,
    caller: &Caller,
    change: ConfigChange,
    arguments: Vec<String>,
) -> Result<u64, Status> {
    let details = wire::OperatorRequest { config_change: change.to_string(), arguments, ..Default::default() };
    let record = AuditRecord::new(context, caller, details);
    let applied = call::propose_recorded(context, caller, Op::Configure(change).into(), record).await?;
    Ok(applied.index.0)
}
