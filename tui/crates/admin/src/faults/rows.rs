//! The faults that a status lists.

use raftdeck_cluster::faults::{describe, effect, kind, place};
use raftdeck_shared::{
    describe::fault_end,
    faults,
    ids::NodeId,
    plain::plain,
    wire::{Fault, FaultEffect},
};
use raftdeck_text::tone::Tone;
use serde::Serialize;

use crate::{
    legacy,
    list::{object::ObjectId, reader::NameOf, row::Row},
};

/// An active or past fault of one node.
#[derive(Debug, Serialize)]
pub struct Listed {
    id: String,
    node: String,
    kind: &'static str,
    pub what: String,
    #[serde(rename = "where")]
    pub place: String,
    pub left_ms: u64,
    pub ended: Option<&'static str>,
    label: String,
    effect: String,
    measured: serde_json::Value,
    #[serde(skip)]
    pub object: ObjectId,
}

impl Listed {
    pub fn of(node: NodeId, fault: &Fault, has_ended: bool, name: NameOf<'_>) -> Listed {
        let measured = fault.effect.unwrap_or_default();
        Listed {
            id: format!("{}:{}", name(node), fault.id),
            node: name(node),
            kind: kind(fault).map_or("unknown", faults::kind),
            what: describe(fault),
            place: kind(fault).map_or_else(|| name(node), |kind| place(&name(node), kind, name)),
            left_ms: if has_ended { 0 } else { fault.left_ms },
            ended: has_ended.then(|| fault_end(fault.end())),
            label: plain(&fault.label),
            effect: if has_ended && measured == FaultEffect::default() { "nothing".into() } else { effect(fault) },
            measured: legacy::measured(measured),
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
            .of(self.object.clone())
            .toned("fault", what, Tone::Bad)
            .field("id", &*self.id)
            .field("effect", &*self.effect)
            .toned("by", &*self.label, Tone::Dim)
    }
}
