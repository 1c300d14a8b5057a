//! Tracks the writes and reads of the key `x` in `raftdeck demo --slow`, and describes each in a sentence. The demo
//! uses this single key as a *register*, to show replication and linearizable reads.

use raftdeck_admin::keys::register::{Answer, KEY};
use raftdeck_cluster::world::{
    log::{
        entries::{Entries, EntryId},
        followed::Phrase,
    },
    node::Node,
};
use raftdeck_shared::{client::ClientError, ids::Index};
use raftdeck_text::{cells::clean, tone::Tone};

use crate::style::text::fit;

/// Maximum width of a displayed value. Only another client could write a longer one.
const VALUE_CELLS_MAX: usize = 4;

#[derive(Clone, Debug, Default)]
pub(crate) struct Register {
    /// The value of the last write.
    pub(crate) written: u64,
    /// The requests that are waiting for an answer, each with its id.
    pub(crate) pending: Vec<(u64, Request)>,
    /// The latest request and its id. It is shown below the logs until a submitted job replaces it.
    pub(crate) shown: Option<(u64, Request)>,
    /// The writes that went to a leader and were not refused, oldest first.
    pub(crate) sent: Vec<SentWrite>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SentWrite {
    pub(crate) value: u64,
    /// The leader's term and last log index at the time we sent the write.
    pub(crate) after: EntryId,
}

impl Register {
    /// Returns a label such as `x=3` if the entry is one of our writes. Nodes only report that an entry changes keys,
    /// not the value. But we are the demo's only writer, so the leader's key-changing entries match our writes, in
    /// order.
    pub(crate) fn name_of(&self, entries: &Entries, entry: EntryId) -> Option<String> {
        // Find the last log position before `entry`, in the same term, at which we sent a write.
        let earlier =
            self.sent.iter().map(|write| write.after).filter(|after| after.term == entry.term && *after < entry);
        let after = earlier.max()?;
        if !entries.has_write(entry) {
            return None;
        }
        // We may have sent several writes at that position. Count the writes in the log between there and `entry` to
        // tell which of them this is.
        let between = (after.index.0 + 1..entry.index.0).map(|index| EntryId { index: Index(index), ..entry });
        let position = between.filter(|other| entries.has_write(*other)).count();
        let write = self.sent.iter().filter(|write| write.after == after).nth(position)?;
        Some(format!("{KEY}={}", write.value))
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Write { value: u64, receiver: String, answer: Option<Answer> },
    Read { node: String, local: Option<Answer>, linearizable: Option<Answer> },
}

impl Request {
    pub(crate) fn is_answered(&self) -> bool {
        match self {
            Request::Write { answer, .. } => answer.is_some(),
            Request::Read { local, linearizable, .. } => local.is_some() && linearizable.is_some(),
        }
    }

    /// Describes the request and its outcome so far.
    pub(crate) fn sentence(&self) -> Vec<Phrase> {
        match self {
            Request::Write { value, receiver, answer } => {
                let outcome = match answer {
                    None => (Tone::You, "waiting for a majority.".to_owned()),
                    Some(Ok(_)) => (Tone::Good, "committed.".to_owned()),
                    Some(Err(ClientError::Unknown(_))) => (Tone::Warn, "no answer, the outcome is unknown.".to_owned()),
                    Some(Err(error)) => (Tone::Bad, describe_refusal(error)),
                };
                vec![(Tone::Plain, format!("Write {KEY}={value} to {receiver}:")), outcome]
            }
            Request::Read { node, local, linearizable } => {
                let local = match local {
                    None => format!("{node} has not answered yet."),
                    Some(Ok(value)) => format!("{node} has {} locally.", format_value(value.as_deref())),
                    Some(Err(_)) => return vec![(Tone::Bad, format!("{node} does not answer a read."))],
                };
                let outcome = match linearizable {
                    None => (Tone::You, "waiting for a majority.".to_owned()),
                    Some(Ok(value)) => (Tone::Good, format!("{}.", format_value(value.as_deref()))),
                    Some(Err(ClientError::Unknown(_))) => (Tone::Bad, "no answer.".to_owned()),
                    Some(Err(error)) => (Tone::Bad, describe_refusal(error)),
                };
                vec![(Tone::Plain, format!("{local} Linearizable read:")), outcome]
            }
        }
    }
}

fn describe_refusal(error: &ClientError) -> String {
    match error {
        ClientError::NotDone(why) | ClientError::Unknown(why) | ClientError::Refused { message: why, .. } => {
            format!("refused, {why}.")
        }
    }
}

/// Formats a value as `x=3`, or as `no x` if the key does not exist.
fn format_value(value: Option<&str>) -> String {
    value
        .map_or_else(|| format!("no {KEY}"), |value| format!("{KEY}={}", fit(value, VALUE_CELLS_MAX, false).trim_end()))
}

/// Returns the value of `x` that the node has applied, or `None` if it is unknown or the node is not running.
pub(crate) fn applied_value(node: &Node) -> Option<String> {
    let summary = node.keys.as_ref()?.as_ref().ok()?;
    let row = summary.keys.iter().find(|row| row.key == KEY)?;
    node.live().then(|| fit(&clean(&row.value), VALUE_CELLS_MAX, false).trim_end().to_owned())
}
