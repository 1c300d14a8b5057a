//! `snapshot`: a node saves its state and drops the log entries that it no longer needs.

use clap::Args;
use serde_json::json;

use crate::{
    cluster::{InGroup, one_node},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Snapshot {
    /// Name of the node
    node: String,
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Snapshot {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &self.group.select(context.target()?).await?;
        let cluster = Cluster::gather(target).await?;
        let node = cluster.node(&self.node)?;
        node.check_reachable()?;
        let reply = one_node::snapshot(&target.credentials, &node.api, target.group).await;
        let reply = reply.map_err(|status| format!("{}: {}", node.name, one_node::why(&status)))?;
        let (name, first) = (&node.name, reply.first);
        let text = match reply.cut {
            0 => format!("{name}: nothing to compact; log starts at {first}"),
            1 => format!("{name}: compacted 1 entry; log now starts at {first}"),
            cut => format!("{name}: compacted {cut} entries; log now starts at {first}"),
        };
        Ok(Outcome::new(&json!({ "node": name, "first": first, "cut": reply.cut }), text))
    }
}

impl LivePreview for Snapshot {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        cluster.node(&self.node)?;
        let quorum = cluster.describe(&cluster.network);
        Ok(Preview {
            note: "A follower that needs a dropped entry gets the snapshot instead.".into(),
            undo: "none".into(),
            ..Preview::new(format!("Snapshot the state of {} and compact its log?", self.node), quorum.clone(), quorum)
        })
    }
}
