//! `faults`: active and past faults, with their measured effect.

use clap::Args;
use raftdeck_shared::ids::NodeId;
use serde_json::json;

use super::rows::Listed;
use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    connect::Target,
    failure::Failure,
    list::Table,
    out::Out,
};

const TABLE: Table<5> = Table {
    columns: [("ID", "id"), ("FAULT", "what"), ("WHERE", "where"), ("LEFT", "ended"), ("EFFECT", "effect")],
    short: None,
    optional: &[],
};

#[derive(Debug, Args)]
pub struct Faults {}

impl Execute for Faults {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        list(&context.target()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn list(target: &Target, out: &Out) -> Result<(), Failure> {
    let snapshot = target.snapshot().await?;
    let mut faults = Vec::new();
    for has_ended in [false, true] {
        for status in snapshot.statuses() {
            // A fault of a newer release has no kind that a script could know.
            let known = if has_ended { &status.ended_faults } else { &status.faults }
                .iter()
                .filter(|fault| fault.spec.is_some_and(|spec| spec.fault.is_some()));
            faults
                .extend(known.map(|fault| Listed::of(NodeId(status.node), fault, has_ended, &|id| snapshot.name(id))));
        }
    }
    let silent = snapshot.nodes.iter().filter(|row| !row.answers());
    let unreachable: Vec<String> = silent.map(|node| node.name.clone()).collect();
    out.print(&json!({ "faults": faults, "unreachable": unreachable }), || {
        let row = |fault: &Listed| {
            let left = fault.ended.map_or_else(|| format!("{} s", fault.left_ms.div_ceil(1000)), str::to_owned);
            fault.row().field("what", &*fault.what).field("where", &*fault.place).field("ended", left)
        };
        let rows: Vec<_> = faults.iter().map(row).collect();
        let table = if rows.is_empty() { "no faults".to_owned() } else { TABLE.text(None, &rows) };
        let silent = unreachable.iter().map(|node| format!("{node}: not reachable"));
        std::iter::once(table).chain(silent).collect::<Vec<_>>().join("\n")
    })
}
