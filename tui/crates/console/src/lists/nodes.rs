//! The nodes, seen as processes on machines. Their Raft state is in the cluster view.

use raftdeck_admin::nodes;
use raftdeck_cluster::world::{World, node::Node};

use super::{
    declaration::{Arity, List, ListAction, Operation, bind},
    row::Row,
    source::LocalData,
};

// The operations on nodes. The cluster view's key bindings use them too.
pub(crate) const KILL: Operation = Operation::new("kill", Arity::Together);
pub(crate) const CUT: Operation = Operation::new("cut", Arity::Together);
pub(crate) const RESTART: Operation = Operation::new("restart", Arity::Each);
pub(crate) const TIMEOUT: Operation = Operation::new("timeout", Arity::Together);
pub(crate) const TRANSFER: Operation = Operation::new("transfer", Arity::One);
pub(crate) const REMOVE: Operation = Operation::new("remove", Arity::One);

pub(crate) const LIST: List = List {
    name: "nodes",
    about: "nodes with their addresses, versions, memory and disks",
    local_rows: Some(|LocalData { world, .. }| {
        let findings = world.problems();
        let snapshot = world.snapshot();
        snapshot.nodes.iter().map(|node| nodes::list::row(snapshot, node, &findings)).collect()
    }),
    open: Some(ListAction::Node),
    actions: &[
        bind(&["K"], "kill", "kill the marked nodes, or the one under the cursor", ListAction::Apply(KILL)),
        bind(&["r"], "restart", "restart the marked nodes, or the one under the cursor", ListAction::Apply(RESTART)),
        bind(
            &["d"],
            "drain",
            "move all replicas off the node, or use it again",
            ListAction::Apply(Operation::new("drain", Arity::One)),
        ),
        bind(
            &["x"],
            "cut",
            "cut the marked nodes, or the one under the cursor, from the others",
            ListAction::Apply(CUT),
        ),
        bind(&["T"], "transfer", "make the node under the cursor the leader", ListAction::Apply(TRANSFER)),
    ],
    ..List::for_resource::<nodes::list::Nodes>()
};

pub(crate) fn row(world: &World, node: &Node) -> Row {
    nodes::list::row(world.snapshot(), &node.report(world.now), &world.problems())
}
