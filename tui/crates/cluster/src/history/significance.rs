//! Ranks the history's facts (node reports and operator actions) by significance. This decides where playback stops
//! when the user steps through time.

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::wire::{MessageKind, Role, observation::What};

use crate::world::{
    events::event_text::{Prominence, tone_and_prominence},
    fact::{Fact, NodeMsg},
    messages::traffic::is_slow,
};

/// How much a record matters to an operator who is stepping through time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Significance {
    Nothing,
    /// An observation that has no line of its own in the events pane.
    Detail,
    Event,
    /// A fault, an operator's command, or a node becoming a candidate or the leader.
    TurningPoint,
    /// An invariant was broken.
    Broken,
}

pub(super) fn significance_of(fact: &Fact) -> Significance {
    match fact {
        Fact::Broken(_) => Significance::Broken,
        Fact::Script { action: ActionKind::Comment | ActionKind::Request | ActionKind::Check, .. } => {
            Significance::Event
        }
        Fact::Script { .. } | Fact::Did { .. } => Significance::TurningPoint,
        Fact::Own(_, _) | Fact::Refused(_) | Fact::Call(..) | Fact::Node(_, NodeMsg::Dropped(_)) => Significance::Event,
        // A failed check has no observation of its own.
        Fact::Node(_, NodeMsg::Sent(message)) if message.kind() == MessageKind::AppendRejected && is_slow(message) => {
            Significance::Event
        }
        Fact::Node(_, NodeMsg::Observed(o)) => match &o.what {
            Some(What::DiskDamaged(_) | What::DiskRepaired(_) | What::FaultStarted(_) | What::FaultEnded(_)) => {
                Significance::TurningPoint
            }
            // A pre-candidate does not count: a node that is cut off asks for pre-votes twice a second.
            Some(What::RoleChanged(new)) if matches!(new.role(), Role::Candidate | Role::Leader) => {
                Significance::TurningPoint
            }
            _ => match tone_and_prominence(o, false).1 {
                Prominence::Headline | Prominence::Echo => Significance::Event,
                Prominence::Work | Prominence::Detail => Significance::Detail,
            },
        },
        _ => Significance::Nothing,
    }
}
