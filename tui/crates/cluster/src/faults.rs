//! Reads and describes the faults that a status lists.

use raftdeck_shared::{
    faults,
    ids::NodeId,
    wire::{Fault, fault_spec},
};
use raftdeck_text::cells::clean;

pub fn kind(fault: &Fault) -> Option<&fault_spec::Fault> {
    fault.spec.as_ref()?.fault.as_ref()
}

/// Returns the other end of the link, for a link fault or a cut.
pub fn peer(fault: &Fault) -> Option<NodeId> {
    kind(fault).and_then(faults::peer).map(NodeId)
}

/// Returns the other end of the link, if the fault is a two-way cut.
pub fn cut(fault: &Fault) -> Option<NodeId> {
    peer(fault).filter(|_| matches!(kind(fault), Some(fault_spec::Fault::Cut(_))))
}

/// Returns true if the fault stops the node from processing messages.
pub fn freezes(fault: &Fault) -> bool {
    matches!(kind(fault), Some(fault_spec::Fault::Pause(_)))
}

/// Describes a fault. Uses its label if we have no text for it, as for simulated faults or those of newer releases.
pub fn describe(fault: &Fault) -> String {
    let words = kind(fault).map(faults::words).filter(|words| !words.is_empty());
    words.unwrap_or_else(|| if fault.label.is_empty() { format!("fault {}", fault.id) } else { clean(&fault.label) })
}

pub fn effect(fault: &Fault) -> String {
    kind(fault).map(|kind| faults::effect(kind, &fault.effect.unwrap_or_default())).unwrap_or_default()
}

/// Describes a fault, prefixed with the node or link that it affects.
pub fn name(node: &str, fault: &Fault, names: &dyn Fn(NodeId) -> String) -> String {
    let peer = peer(fault).map(|peer| format!(" -> {}", names(peer))).unwrap_or_default();
    format!("{node}{peer}: {}", describe(fault))
}

/// Formats a fault's location: `n1` for a node, `n1 -> n2` for one direction of a link, or `n1 - n2` for both.
pub fn location(node: &str, fault: &fault_spec::Fault, name: impl Fn(NodeId) -> String) -> String {
    let arrow = if matches!(fault, fault_spec::Fault::Cut(_)) { "-" } else { "->" };
    faults::peer(fault).map_or_else(|| node.to_owned(), |peer| format!("{node} {arrow} {}", name(NodeId(peer))))
}
