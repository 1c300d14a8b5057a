//! Looks for problems of this node that an operator should mend, for its log and its status. Those of links are in `transport`.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use raftdeck_raft::{NodeId, RoleKind};
use raftdeck_shared::{
    cluster::Address,
    wire::{MB, ProblemCause},
};
use tokio::{net::lookup_host, task::spawn_blocking, time::sleep};

use crate::context::NodeContext;

const LOOKED_FOR_EVERY: Duration = Duration::from_secs(2);

/// From here on, a group is near its memory limit.
const NEAR_PERCENT: u64 = 90;

/// Ends with the node.
pub(crate) async fn watch(context: Arc<NodeContext>, data: PathBuf) {
    loop {
        let folder = data.clone();
        let Ok(set_aside) = spawn_blocking(move || set_aside(&folder)).await else { return };
        context.problems.set(ProblemCause::SetAside, set_aside.map(|detail| (context.node, detail)));
        context.problems.set(ProblemCause::Memory, near_memory_limit(&context).await);
        context.problems.set(ProblemCause::Unspecified, storage_problem(&context));
        sleep(LOOKED_FOR_EVERY).await;
    }
}

/// A name that resolves to loopback is a mistake only if other nodes are on other machines.
pub(crate) async fn check_loopback_name(context: Arc<NodeContext>, (name, bound): (Address, SocketAddr)) {
    let found = join_all(context.book.known().into_iter().map(|other| lookup_host(other.peer))).await;
    if found.into_iter().flatten().flatten().any(|address| !address.ip().is_loopback()) {
        let detail = format!("{} resolves to loopback on its own machine, so it listens on {bound} only", name.host());
        context.problems.set(ProblemCause::LoopbackName, Some((context.node, detail)));
    }
}

fn set_aside(data: &Path) -> Option<String> {
    let files =
        fs::read_dir(data).ok()?.flatten().filter(|file| file.file_name().to_string_lossy().contains(".damaged"));
    let bytes = files
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .reduce(|sum, bytes| sum + bytes)
        .filter(|bytes| *bytes > 0)?;
    Some(format!("its data directory has {} MB in files *.damaged that it has set aside", bytes.div_ceil(MB)))
}

/// The first replica with corruption, or that cannot be refilled.
fn storage_problem(context: &NodeContext) -> Option<(NodeId, String)> {
    (1..).zip(&*context.handles).find_map(|(group, handle)| {
        let health = handle.replica_state().borrow().health;
        let (node, detail) = if health.is_corrupt {
            (
                context.node,
                "its state database is corrupt, and is refilled when the other nodes are a healthy majority".to_owned(),
            )
        } else if let Some(bytes) = health.lacks_room_for {
            (context.node, format!("it is behind, and has no disk space for a snapshot of {} MB", bytes.div_ceil(MB)))
        } else if health.corrupt_records > 0 {
            (
                context.node,
                format!("corrupt records wait for a good copy from another node: {}", health.corrupt_records),
            )
        } else {
            let follower = health.stuck_follower?;
            let name = context.book.name_of(follower);
            (follower, format!("{name} answers but does not catch up: its disk hangs, or is full or too slow"))
        };
        Some((node, in_group(context, group) + &detail))
    })
}

fn in_group(context: &NodeContext, group: u64) -> String {
    if context.handles.len() > 1 { format!("in group {group}, ") } else { String::new() }
}

async fn near_memory_limit(context: &NodeContext) -> Option<(NodeId, String)> {
    for (group, handle) in (1..).zip(&*context.handles).filter(|(_, handle)| handle.replica_state().borrow().leads) {
        let used = handle.query(|replica, _| (replica.raft().role() == RoleKind::Leader).then(|| replica.memory_use()));
        if let Some(used) = used.await.ok().flatten().filter(|used| used.reaches_percent(NEAR_PERCENT)) {
            return Some((used.node, in_group(context, group) + &used.describe(context.book.name_of(used.node))));
        }
    }
    None
}
