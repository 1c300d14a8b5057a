//! `faults`: active and past faults, with their measured effect.

use clap::Args;
use raftdeck_control::{
    cluster::{Row, Target, View},
    commands::{ANYBODY, Context, Execute, Impact, Outcome, Roles, faults::timed::place},
    failure::Failure,
    text::Table,
};
use raftdeck_shared::{
    describe::fault_end,
    faults::{effect, kind, words},
    plain::plain,
    wire::{Fault, FaultEffect, NodeStatus},
};
use serde_json::{Value, json};

use crate::Out;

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
    let view = View::gather(target).await.reached()?;
    let mut faults = Vec::new();
    for has_ended in [false, true] {
        for (row, status) in view.rows.iter().filter_map(|row| Some((row, row.status.as_ref()?))) {
            let NodeStatus { faults: active, ended_faults: ended, .. } = status;
            let known = if has_ended { ended } else { active };
            faults.extend(known.iter().filter_map(|fault| to_json(&view, &row.name(), fault, has_ended)));
        }
    }
    let silent = view.rows.iter().filter(|row| row.status.is_none());
    let unreachable: Vec<String> = silent.map(Row::name).collect();
    out.print(&json!({ "faults": faults, "unreachable": unreachable }), || {
        let row = |fault: &Value| {
            let mut row = TABLE.row(fault);
            if fault["ended"].is_null() {
                row.set("ended", format!("{} s", fault["left_ms"].as_u64().unwrap_or_default().div_ceil(1000)));
            }
            row
        };
        let rows: Vec<_> = faults.iter().map(row).collect();
        let table = if rows.is_empty() { "no faults".to_owned() } else { TABLE.text(None, &rows) };
        let silent = unreachable.iter().map(|node| format!("{node}: not reachable"));
        std::iter::once(table).chain(silent).collect::<Vec<_>>().join("\n")
    })
}

/// None for a fault of a kind that this program does not know.
fn to_json(view: &View, node: &str, fault: &Fault, has_ended: bool) -> Option<Value> {
    let what = fault.spec?.fault?;
    let measured = fault.effect.unwrap_or_default();
    let effect = match has_ended && measured == FaultEffect::default() {
        true => "nothing".into(),
        false => effect(&what, &measured),
    };
    Some(json!({
        "id": format!("{node}:{}", fault.id),
        "node": node,
        "kind": kind(&what),
        "what": words(&what),
        "where": place(node, &what, |id| view.name_of(id.0)),
        "left_ms": if has_ended { 0 } else { fault.left_ms },
        "ended": has_ended.then(|| fault_end(fault.end())),
        "label": plain(&fault.label),
        "effect": effect,
        "measured": raftdeck_control::legacy::measured(measured),
    }))
}
