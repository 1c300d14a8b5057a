//! Tracks this console's writes and reads of the key `x`, and describes each in a sentence. In slow motion, a presenter
//! uses this single key as a *register*, to show replication and linearizable reads.

use raftdeck_admin::keys::register::Answer;
use raftdeck_cluster::world::{log::followed::Phrase, node::Node};
use raftdeck_shared::{client::ClientError, etcd::REGISTER_KEY};
use raftdeck_text::tone::Tone;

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
                vec![(Tone::Plain, format!("Write {REGISTER_KEY}={value} to {receiver}:")), outcome]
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
    value.map_or_else(|| format!("no {REGISTER_KEY}"), assignment)
}

/// Formats a value as `x=3`.
pub(crate) fn assignment(value: &str) -> String {
    format!("{REGISTER_KEY}={}", shortened(value))
}

fn shortened(value: &str) -> String {
    fit(value, VALUE_CELLS_MAX, false).trim_end().to_owned()
}

/// Returns the value of `x` that the node has applied, or `None` if there is none or the node is not running.
pub(crate) fn applied_value(node: &Node) -> Option<String> {
    node.live_status()?.x.as_deref().map(shortened)
}
