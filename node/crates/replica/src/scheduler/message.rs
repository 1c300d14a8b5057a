//! Messages between the schedulers of a group. Like Raft messages, they may be lost, delayed or duplicated.

use bytes::Bytes;
use raftdeck_types::Uptime;
use serde::{Deserialize, Serialize};

use crate::storage::Record;

/// A variant's position is its number on the wire, so add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Message {
    /// Asks for a copy of a record that is corrupt at the sender. A peer without a good copy does not answer.
    CopyWanted(Record),
    Copy(Record, Bytes),
    /// A follower asks whether it may discard its replica. `asked_ms` is on the follower's clock.
    ResyncWanted {
        asked_ms: Uptime,
    },
    ResyncGranted {
        asked_ms: Uptime,
    },
    /// A follower reports that it should not lead. It repeats the message for as long as it is unfit.
    Unfit,
    /// Measures the round trip on the sender's clock. With `wants_comparison`, the receiver pings the voters too.
    Ping {
        sent_ms: Uptime,
        wants_comparison: bool,
    },
    /// Answers a ping, and says whether the responder has fast links to a majority.
    Pong {
        sent_ms: Uptime,
        is_near_majority: bool,
    },
    /// A follower has no room for the next entries, and asks how large a snapshot would be.
    SizeWanted,
    Size {
        snapshot_bytes: u64,
    },
    /// A follower hears its leader, but could not reach the leader's api port.
    ForwardFailed,
}

impl Message {
    pub(super) fn encode(&self) -> Bytes {
        raftdeck_state_machine::encode(self, 64).into()
    }

    /// Decodes a message. Returns `None` for a message from a newer release.
    pub(super) fn decode(bytes: &[u8]) -> Option<Message> {
        raftdeck_state_machine::decode(bytes).ok()
    }
}
