//! The messages between the schedulers of a group. Like those of Raft, they may be lost, late or duplicated.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::storage::Record;

/// The place of a variant is its number on the wire, so new ones go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Message {
    /// The sender's copy of this record is corrupt. A peer without a good one does not answer.
    CopyWanted(Record),
    Copy(Record, Bytes),
    /// A follower asks whether it may give up its replica. The time is by its own clock.
    ResyncWanted {
        asked_ms: u64,
    },
    ResyncGranted {
        asked_ms: u64,
    },
    /// A follower should not lead. It repeats this for as long as that lasts.
    Unfit,
    /// The sender measures the round trip by its own clock. If it wants a comparison, the receiver pings the voters too.
    Ping {
        sent_ms: u64,
        wants_comparison: bool,
    },
    /// The answer to a ping also says whether the links from its sender to a majority are fast.
    Pong {
        sent_ms: u64,
        is_near_majority: bool,
    },
    /// A follower has no room for the next entries, and asks how large a snapshot would be.
    SizeWanted,
    Size {
        snapshot_bytes: u64,
    },
    /// A follower hears its leader, but has not reached that node's api port.
    ForwardFailed,
}

impl Message {
    pub(super) fn encode(&self) -> Bytes {
        raftdeck_state_machine::encode(self, 64).into()
    }

    /// `None` for a message of a newer release.
    pub(super) fn decode(bytes: &[u8]) -> Option<Message> {
        raftdeck_state_machine::decode(bytes).ok()
    }
}
