//! The writes and reads of `x` in the slow demo, and the sentence about each.

use raftdeck_control::register::{Answer, KEY};
use raftdeck_shared::client::ClientError;

use crate::{
    style::{text::fit, theme::Tone},
    world::{followed::Phrase, node::Node},
};

/// A longer value can only come from another client.
const VALUE_CELLS_MAX: usize = 4;

#[derive(Clone, Debug, Default)]
pub(crate) struct Register {
    /// The value of the last write.
    pub(crate) written: u64,
    /// The requests that still wait for an answer, each with its number.
    pub(crate) open: Vec<(u64, Request)>,
    /// The newest request with its number, until a job takes its place below the logs.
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

    pub(crate) fn sentence(&self) -> Vec<Phrase> {
        match self {
            Request::Write { value, receiver, answer } => {
                let outcome = match answer {
                    None => (Tone::You, "waiting for a majority.".to_owned()),
                    Some(Ok(_)) => (Tone::Good, "committed.".to_owned()),
                    Some(Err(ClientError::Unknown(_))) => (Tone::Warn, "no answer, the outcome is unknown.".to_owned()),
                    Some(Err(error)) => (Tone::Bad, refusal(error)),
                };
                vec![(Tone::Plain, format!("Write {KEY}={value} to {receiver}:")), outcome]
            }
            Request::Read { node, local, linearizable } => {
                let local = match local {
                    None => format!("{node} has not answered yet."),
                    Some(Ok(value)) => format!("{node} has {} locally.", equation(value.as_deref())),
                    Some(Err(_)) => return vec![(Tone::Bad, format!("{node} does not answer a read."))],
                };
                let outcome = match linearizable {
                    None => (Tone::You, "waiting for a majority.".to_owned()),
                    Some(Ok(value)) => (Tone::Good, format!("{}.", equation(value.as_deref()))),
                    Some(Err(ClientError::Unknown(_))) => (Tone::Bad, "no answer.".to_owned()),
                    Some(Err(error)) => (Tone::Bad, refusal(error)),
                };
                vec![(Tone::Plain, format!("{local} Linearizable read:")), outcome]
            }
        }
    }
}

fn refusal(error: &ClientError) -> String {
    match error {
        ClientError::NotDone(why) | ClientError::Unknown(why) | ClientError::Refused { message: why, .. } => {
            format!("refused, {why}.")
        }
    }
}

fn equation(value: Option<&str>) -> String {
    value
        .map_or_else(|| format!("no {KEY}"), |value| format!("{KEY}={}", fit(value, VALUE_CELLS_MAX, false).trim_end()))
}

/// Returns `x=3` for a running node that has applied a write.
pub(crate) fn applied(node: &Node) -> Option<String> {
    let summary = node.keys.as_ref()?.as_ref().ok()?;
    let row = summary.keys.iter().find(|row| row.key == KEY)?;
    node.live().then(|| equation(Some(&raftdeck_shared::plain::plain(&row.value))))
}
