//! `faults`: active and past faults, with their measured effect.

use clap::Args;
use raftdeck_cluster::faults::{describe, effect, kind, location};
use raftdeck_shared::{
    describe::fault_end,
    faults::{self, UNTIL_HEALED},
    ids::NodeId,
    plain::plain,
    wire::{Fault, FaultEffect},
};
use raftdeck_text::tone::Tone;
use serde::Serialize;

use crate::{
    command::{ANYBODY, Roles},
    failure::Failure,
    list::{Columns, NameOf, ObjectId, Partial, Reader, Resource, Row, column, table},
};

#[derive(Debug, Args)]
pub struct Faults {}

#[derive(Debug, Serialize)]
pub struct Report {
    faults: Vec<Listed>,
    unreachable: Vec<String>,
}

impl Resource for Faults {
    const ROLES: Roles = ANYBODY;
    const COLUMNS: Columns = &[
        column("id", 0),
        column("what", 0).titled("FAULT"),
        column("where", 0),
        column("ended", 0).titled("LEFT"),
        column("effect", 0),
    ];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let snapshot = reader.snapshot().await?;
        let mut faults = Vec::new();
        // List the active faults of all nodes first, and then the faults that have ended.
        for has_ended in [false, true] {
            for status in snapshot.statuses() {
                let reported = if has_ended { &status.ended_faults } else { &status.faults };
                // Skip faults from newer releases, for which we have no kind to report to scripts.
                let known = reported.iter().filter(|fault| fault.spec.is_some_and(|spec| spec.fault.is_some()));
                faults.extend(
                    known.map(|fault| Listed::of(NodeId(status.node), fault, has_ended, &|id| snapshot.name(id))),
                );
            }
        }
        let down = snapshot.nodes.iter().filter(|row| !row.answers());
        let unreachable: Vec<String> = down.map(|node| node.name.clone()).collect();
        Ok(Partial::complete(Report { faults, unreachable }))
    }

    fn rows(report: &Report) -> Vec<Row> {
        let row = |fault: &Listed| {
            let left = match fault.ended {
                Some(how) => how.to_owned(),
                None if fault.lasts_until_healed => "until healed".to_owned(),
                None => format!("{} s", fault.left_ms.div_ceil(1000)),
            };
            fault.row().field("what", &*fault.what).field("where", &*fault.place).field("ended", left)
        };
        report.faults.iter().map(row).collect()
    }

    fn text(report: &Report, _: Option<usize>) -> String {
        let rows = Self::rows(report);
        let mut lines = vec![if rows.is_empty() { "no faults".to_owned() } else { table(Self::COLUMNS, None, &rows) }];
        lines.extend(report.unreachable.iter().map(|node| format!("{node}: not reachable")));
        lines.join("\n")
    }
}

/// An active or past fault of one node.
#[derive(Debug, Serialize)]
pub struct Listed {
    id: String,
    node: String,
    kind: &'static str,
    what: String,
    #[serde(rename = "where")]
    place: String,
    left_ms: u64,
    #[serde(skip)]
    lasts_until_healed: bool,
    ended: Option<&'static str>,
    label: String,
    effect: String,
    measured: FaultEffect,
    #[serde(skip)]
    pub object: ObjectId,
}

impl Listed {
    pub fn of(node: NodeId, fault: &Fault, has_ended: bool, name: NameOf<'_>) -> Listed {
        let measured = fault.effect.unwrap_or_default();
        let lasts_until_healed = fault.left_ms == UNTIL_HEALED;
        Listed {
            id: format!("{}:{}", name(node), fault.id),
            node: name(node),
            kind: kind(fault).map_or("unknown", faults::kind),
            what: describe(fault),
            place: kind(fault).map_or_else(|| name(node), |kind| location(&name(node), kind, name)),
            left_ms: if has_ended || lasts_until_healed { 0 } else { fault.left_ms },
            lasts_until_healed,
            ended: has_ended.then(|| fault_end(fault.end())),
            label: plain(&fault.label),
            effect: if has_ended && measured == FaultEffect::default() { "nothing".into() } else { effect(fault) },
            measured,
            object: ObjectId::Fault { node, number: fault.id },
        }
    }

    pub fn row(&self) -> Row {
        let what = if self.kind == "cut" {
            format!("link {} is cut", self.place)
        } else {
            format!("{}: {}", self.place, self.what)
        };
        Row::new(&self.id)
            .with_object(self.object.clone())
            .toned("fault", what, Tone::Bad)
            .field("id", &*self.id)
            .field("effect", &*self.effect)
            .toned("by", &*self.label, Tone::Dim)
    }
}
