//! The limits of the `Jobs.Calls` stream and the encoding of failed calls, shared by client and server.
//!
//! A separate gRPC request per operation would cost more in headers, flow control and tasks than the operation itself.
//! On this stream a call is only a few bytes, and calls or answers that are ready together share a frame. Limits,
//! deadlines and errors are the same as for a separate request.

use std::borrow::Cow;

use tonic::{
    Code, Status,
    metadata::{AsciiMetadataValue, MetadataMap},
};

use crate::{
    groups::{EPOCH_HEADER, GROUP_HEADER, GROUPS_HEADER},
    plain::plain,
    wire,
};

/// The header in which a non-leader returns the leader's api address.
pub const LEADER_HEADER: &str = "raftdeck-leader";

/// The header in which a non-leader returns all members' api addresses, separated by commas.
pub const MEMBERS_HEADER: &str = "raftdeck-members";

/// The header in which a client sends the cluster id that it expects. A node of another cluster refuses the call and
/// returns its own id in this header.
pub const CLUSTER_HEADER: &str = "raftdeck-cluster";

/// The header in which a node gives its id when it calls another node.
pub const NODE_HEADER: &str = "raftdeck-node";

/// The header in which a node says why a call is not valid for its session.
pub const SESSION_HEADER: &str = "raftdeck-session";

/// The header in which a node names the invalid value in a refused request, such as `queue name`.
pub const INVALID_HEADER: &str = "raftdeck-invalid";

/// Maximum number of calls in flight on a stream, and in a single frame.
pub const CALLS_MAX: usize = 1024;

/// Maximum number of answers in a frame. This is lower than for calls, because answers may carry payloads.
pub const FRAME_ANSWERS_MAX: usize = 256;

/// Maximum number of answer frames queued for the connection.
pub const FRAMES_WAITING_MAX: usize = 4;

/// Maximum length of an error message. gRPC sends it in a header, where escaping can triple its size, and some clients
/// accept only 8 KiB of headers.
pub const ERROR_TEXT_BYTES_MAX: usize = 2000;

/// Shortens an overlong error by cutting out the middle. The start says what is wrong, and the end gives the limit.
#[must_use]
pub fn cut_error(text: &str) -> Cow<'_, str> {
    const GAP: &str = " [...] ";
    const KEPT_BYTES: usize = (ERROR_TEXT_BYTES_MAX - GAP.len()) / 2;
    if text.len() <= ERROR_TEXT_BYTES_MAX {
        return text.into();
    }
    let start = &text[..text.floor_char_boundary(KEPT_BYTES)];
    let end = &text[text.ceil_char_boundary(text.len() - KEPT_BYTES)..];
    format!("{start}{GAP}{end}").into()
}

/// Builds the refusal of a request with an invalid value. `what` names the value.
#[must_use]
pub fn invalid_value(what: &'static str, message: String) -> Status {
    let mut status = Status::invalid_argument(message);
    status.metadata_mut().insert(INVALID_HEADER, AsciiMetadataValue::from_static(what));
    status
}

/// Builds the refusal that a node of cluster `own` returns for a call meant for cluster `expected`.
#[doc(hidden)]
#[must_use]
pub fn other_cluster(own: &str, expected: &str) -> Status {
    let message = plain(&format!("the node belongs to cluster {own:.64}, not to cluster {expected:.64}"));
    let mut status = Status::failed_precondition(message);
    status.metadata_mut().insert(CLUSTER_HEADER, own.parse().unwrap_or(AsciiMetadataValue::from_static("")));
    status
}

/// Encodes a status as an answer on the stream.
#[must_use]
pub fn failure(status: &Status) -> wire::CallFailure {
    let header = |name| status.metadata().get(name).and_then(|v| v.to_str().ok()).unwrap_or_default().to_owned();
    wire::CallFailure {
        code: status.code().into(),
        message: cut_error(status.message()).into_owned(),
        leader: header(LEADER_HEADER),
        members: header(MEMBERS_HEADER),
        session: header(SESSION_HEADER),
        group: header(GROUP_HEADER),
        groups: header(GROUPS_HEADER),
        epoch: header(EPOCH_HEADER),
        invalid: header(INVALID_HEADER),
    }
}

/// Decodes a failed call into the status that a separate request would have returned.
#[must_use]
pub fn status(failure: wire::CallFailure) -> Status {
    let wire::CallFailure { code, message, leader, members, session, group, groups, epoch, invalid } = failure;
    let mut headers = MetadataMap::new();
    for (name, value) in [
        (LEADER_HEADER, leader),
        (MEMBERS_HEADER, members),
        (SESSION_HEADER, session),
        (GROUP_HEADER, group),
        (GROUPS_HEADER, groups),
        (EPOCH_HEADER, epoch),
        (INVALID_HEADER, invalid),
    ] {
        if !value.is_empty()
            && let Ok(value) = value.parse::<AsciiMetadataValue>()
        {
            headers.insert(name, value);
        }
    }
    Status::with_metadata(Code::from(code), message, headers)
}
