//! The nodes as processes on machines. The cluster view has their part in Raft.

use raftdeck_admin::nodes;
use raftdeck_cluster::{
    diagnosis::Finding,
    world::{World, node::Node},
};

use super::{
    declaration::{Arity, Does, List, Operation, on},
    row::Row,
    source::Known,
};

// The cluster view has these actions too.
pub(crate) const KILL: Operation = Operation::new("kill", Arity::Together);
pub(crate) const CUT: Operation = Operation::new("cut", Arity::Together);
pub(crate) const RESTART: Operation = Operation::new("restart", Arity::Each);
pub(crate) const TIMEOUT: Operation = Operation::new("timeout", Arity::Together);
pub(crate) const TRANSFER: Operation = Operation::new("transfer", Arity::One);
pub(crate) const REMOVE: Operation = Operation::new("remove", Arity::One);

pub(crate) const LIST: List = List {
    name: "nodes",
    about: "nodes with their addresses, versions, memory and disks",
    columns: nodes::rows::COLUMNS,
    known: Some(|Known { world, .. }| {
        let findings = world.problems();
        world.nodes.iter().map(|node| row_with(world, node, &findings)).collect()
    }),
    open: Some(Does::Node),
    actions: &[
        on(&["K"], "kill", "kill the marked nodes, or the one under the cursor", Does::Apply(KILL)),
        on(&["r"], "restart", "restart the marked nodes, or the one under the cursor", Does::Apply(RESTART)),
        on(
            &["d"],
            "drain",
            "move all replicas off the node, or use it again",
            Does::Apply(Operation::new("drain", Arity::One)),
        ),
        on(&["x"], "cut", "cut the marked nodes, or the one under the cursor, from the others", Does::Apply(CUT)),
        on(&["T"], "transfer", "make the node under the cursor the leader", Does::Apply(TRANSFER)),
    ],
    ..List::PLAIN
};

pub(crate) fn row(world: &World, node: &Node) -> Row {
    row_with(world, node, &world.problems())
}

fn row_with(world: &World, node: &Node, findings: &[Finding]) -> Row {
    let listed = nodes::rows::Node {
        id: node.id,
        name: node.name.clone(),
        api: &node.api,
        peer: Some(&node.peer),
        version: &node.version,
        status: node.live_status().map(|status| &**status),
        is_gone: world.gone(node),
    };
    listed.row(findings, &|id| world.name(id))
}
