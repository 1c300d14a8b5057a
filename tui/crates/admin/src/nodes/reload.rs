//! `reload`: makes nodes reread their cluster files and certificates.

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::snapshot::{Node, Snapshot};
use raftdeck_shared::{plain::plain, wire::ReloadReply};
use serde::Serialize;

use crate::{
    command::{ActionKind, Change, Context, Impact, Outcome, Preview, Roles, Statuses, roles},
    connect::one_node,
    failure::Failure,
};

#[derive(Clone, Debug, Args)]
pub struct Reload {
    /// Names of the nodes [default: all]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

#[derive(Serialize)]
struct Reloaded<'a> {
    node: &'a str,
    added: Vec<String>,
    changed: Vec<String>,
    removed: Vec<String>,
    needs_restart: Vec<String>,
    needs_majority: Vec<String>,
    needs_apply: Vec<String>,
}

impl Change for Reload {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Snapshot;
    /// The name and the address of each node.
    type Plan = Vec<(String, String)>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.target()?.snapshot().await
    }

    fn plan(&self, _: &Snapshot, snapshot: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let selected = self.select(snapshot)?;
        let names = Vec::from_iter(selected.iter().map(|node| node.name.clone()));
        let unreachable = Vec::from_iter(selected.iter().filter(|node| !node.answers()).map(|node| node.name.clone()));
        let nodes = if self.nodes.is_empty() { "all nodes".to_owned() } else { names.join(", ") };
        let now = format!("{} of {} answer", selected.len() - unreachable.len(), selected.len());
        let after = "each has the handlers and certificates of its own files";
        let mut preview = Preview::new(format!("Reload {nodes}?"), now, after);
        preview.note =
            "Until the first `config apply`, a lower retention in a majority of the files deletes finished jobs."
                .into();
        if !unreachable.is_empty() {
            preview.partial_failure = Some(format!("not reachable: {}", unreachable.join(", ")));
        }
        Ok((selected.iter().map(|node| (node.name.clone(), node.api.clone())).collect(), preview))
    }

    async fn apply(&self, members: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = context.target()?;
        let replies = join_all(members.iter().map(|(_, api)| one_node::reload(&target.credentials, api))).await;
        let mut nodes = Vec::new();
        let mut lines = Vec::new();
        let mut errors = Vec::new();
        for ((name, _), reply) in members.iter().zip(replies) {
            match reply {
                Ok(reply) => {
                    lines.push(format!("{name}: {}", reply.summary()));
                    let ReloadReply { added, changed, removed, needs_restart, needs_majority, needs_apply } = reply;
                    nodes.push(Reloaded {
                        node: name,
                        added,
                        changed,
                        removed,
                        needs_restart,
                        needs_majority,
                        needs_apply,
                    });
                }
                Err(status) => errors.push(format!("{name}: {}", plain(&one_node::describe_status(&status)))),
            }
        }
        let failed = (!errors.is_empty()).then(|| errors.join("; "));
        // If at least one node reloaded, report those results along with the errors.
        match failed {
            Some(why) if nodes.is_empty() => Err(why.into()),
            failed => Ok(Outcome { failed, ..Outcome::reported_by_nodes(&nodes, lines.join("\n")) }),
        }
    }
}

impl Reload {
    fn select<'a>(&self, snapshot: &'a Snapshot) -> Result<Vec<&'a Node>, String> {
        if !self.nodes.is_empty() {
            return self.nodes.iter().map(|name| snapshot.node(name)).collect();
        }
        // The cluster file may still list a node that was removed.
        Ok(snapshot.present().collect())
    }
}
