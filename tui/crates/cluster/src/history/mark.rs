//! Which facts an operator stops at.

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::wire::{Role, observation::What};

use crate::world::{
    events::event_text::{Weight, weigh},
    fact::{Fact, NodeMsg},
};

/// How much a record matters to an operator who goes through time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    Nothing,
    /// An observation that has no line of its own in the events pane.
    Seen,
    Event,
    /// A fault, a command of the operator, or a role that changed.
    Turn,
    /// An invariant was broken.
    Broken,
}

pub(super) fn mark(fact: &Fact) -> Mark {
    match fact {
        Fact::Broken(_) => Mark::Broken,
        Fact::Script { action: ActionKind::Comment | ActionKind::Request | ActionKind::Check, .. } => Mark::Event,
        Fact::Script { .. } | Fact::Did { .. } => Mark::Turn,
        Fact::Own(_, _) | Fact::Refused(_) | Fact::Node(_, NodeMsg::Dropped(_)) => Mark::Event,
        Fact::Node(_, NodeMsg::Observed(o)) => match &o.what {
            Some(What::DiskDamaged(_) | What::DiskRepaired(_) | What::FaultStarted(_) | What::FaultEnded(_)) => {
                Mark::Turn
            }
            // A pre-candidate does not count: a node that is cut off asks for pre-votes twice a second.
            Some(What::RoleChanged(new)) if matches!(new.role(), Role::Candidate | Role::Leader) => Mark::Turn,
            _ => match weigh(o, false).1 {
                Weight::Headline | Weight::Echo => Mark::Event,
                Weight::Work | Weight::Detail => Mark::Seen,
            },
        },
        _ => Mark::Nothing,
    }
}
