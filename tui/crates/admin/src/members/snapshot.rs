//! `snapshot`: makes a node snapshot its state and compact its log.

use clap::Args;
use raftdeck_cluster::snapshot::{Node, Snapshot};
use serde::Serialize;

use crate::{
    command::{
        Adjustable,
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
    },
    connect::{InGroup, one_node},
    failure::Failure,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct TakeSnapshot {
    /// Name of the node
    node: String,
    #[command(flatten)]
    group: InGroup,
}

#[derive(Serialize)]
struct Compacted<'a> {
    node: &'a str,
    first: u64,
    cut: u64,
}

impl Change for TakeSnapshot {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Required;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = ();
    type Plan = Node;

    async fn read(&self, _: &Context) -> Result<(), Failure> {
        Ok(())
    }

    fn plan(&self, cluster: &Snapshot, (): &()) -> Result<(Self::Plan, Preview), Failure> {
        cluster.health.find_group(self.group.id())?;
        let node = cluster.node(&self.node)?;
        node.check_reachable()?;
        let prompt = format!("Snapshot the state of {} and compact its log?", node.name);
        let preview = Preview {
            note: "A follower that needs a dropped entry gets the snapshot instead.".into(),
            ..Preview::new(prompt, cluster.quorum(), cluster.quorum())
        };
        Ok((node.clone(), preview))
    }

    async fn apply(&self, node: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let reply = one_node::snapshot(&context.target()?.credentials, &node.api, Some(self.group.id())).await;
        let reply = reply.map_err(|status| format!("{}: {}", node.name, one_node::describe_status(&status)))?;
        let name = &node.name;
        let first = reply.first;
        let text = match reply.cut {
            0 => format!("{name}: nothing to compact; log starts at {first}"),
            1 => format!("{name}: compacted 1 entry; log now starts at {first}"),
            cut => format!("{name}: compacted {cut} entries; log now starts at {first}"),
        };
        Ok(Outcome::new(&Compacted { node: name, first, cut: reply.cut }, text))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { group: Some(&mut self.group), ..Adjustable::default() }
    }
}
