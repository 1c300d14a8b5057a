//! `reload`: nodes read their own cluster files and certificates again.

use clap::Args;
use futures_util::future::join_all;
use raftdeck_control::{
    cluster::{Row, View, one_node},
    commands::{ActionKind, Cluster, Context, Execute, Impact, LivePreview, Outcome, Preview, Roles, roles},
    failure::Failure,
};
use raftdeck_shared::plain::plain;
use serde_json::json;
use tonic::Code;

#[derive(Debug, Args)]
pub struct Reload {
    /// Names of the nodes [default: all]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

impl Execute for Reload {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = context.target()?;
        let view = View::gather(&target).await.reached()?;
        let rows = self.select(&view)?;
        let replies = join_all(rows.iter().map(|row| one_node::reload(&target.credentials, &row.member.api))).await;
        let mut nodes = Vec::new();
        let mut lines = Vec::new();
        let mut errors = Vec::new();
        for (row, reply) in rows.iter().zip(replies) {
            let name = row.name();
            match reply {
                Ok(reply) => {
                    lines.push(format!("{name}: {}", reply.summary()));
                    nodes.push(json!({
                        "node": name, "added": reply.added, "changed": reply.changed, "removed": reply.removed,
                        "needs_restart": reply.needs_restart,
                        "needs_majority": reply.needs_majority,
                        "needs_apply": reply.needs_apply,
                    }));
                }
                Err(status) if status.code() == Code::Unimplemented => {
                    errors.push(format!("{name}: its release cannot reload, so restart it"));
                }
                Err(status) => errors.push(format!("{name}: {}", plain(&one_node::why(&status)))),
            }
        }
        if !nodes.is_empty() {
            context.out.print(&json!({ "nodes": nodes }), || lines.join("\n"))?;
        }
        if errors.is_empty() { Ok(Outcome::PRINTED) } else { Err(errors.join("; ").into()) }
    }
}

impl LivePreview for Reload {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let named = self.nodes.iter().map(|name| cluster.id(name)).collect::<Result<Vec<_>, _>>()?;
        let nodes = if named.is_empty() { "all nodes".to_owned() } else { cluster.names(&named, ", ") };
        Ok(Preview {
            note: "Until the first `config apply`, a lower retention in most nodes' files deletes finished jobs."
                .into(),
            ..Preview::new(
                format!("Reload {nodes}?"),
                cluster.describe(&cluster.network),
                "each has the handlers and certificates of its own files",
            )
        })
    }
}

impl Reload {
    fn select<'a>(&self, view: &'a View) -> Result<Vec<&'a Row>, String> {
        if !self.nodes.is_empty() {
            return self.nodes.iter().map(|name| view.row(name)).collect();
        }
        // The cluster file may still list a node that was removed.
        let is_gone = |row: &Row| row.status.is_none() && row.id().and_then(|id| view.has_member(id)) == Some(false);
        Ok(view.rows.iter().filter(|row| !is_gone(row)).collect())
    }
}
