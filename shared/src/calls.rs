//! The limits of `Jobs.Calls`, and the encoding of a failed call, for both ends of the stream.
//!
//! A separate gRPC request for each operation would cost more than the operation itself: headers, flow control, a task.
//! On this stream, a call is a few bytes in a frame, and calls that are ready at the same time share a frame, in both
//! directions. Limits, deadlines and errors are the same as for a separate request.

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

/// The header in which a node that is not the leader names the api address of the leader.
pub const LEADER_HEADER: &str = "raftdeck-leader";

/// The header in which such a node names the api addresses of all members, separated by commas.
pub const MEMBERS_HEADER: &str = "raftdeck-members";

/// The header in which a client names the cluster that it expects, and a node of another cluster names its own as it refuses.
pub const CLUSTER_HEADER: &str = "raftdeck-cluster";

/// The header in which a node says why a session does not allow a call.
pub const SESSION_HEADER: &str = "raftdeck-session";

/// The header in which a node names the value for which it refuses a request, such as `queue name`.
pub const INVALID_HEADER: &str = "raftdeck-invalid";

/// Most calls without an answer on one stream, and most calls in one frame.
pub const CALLS_MAX: usize = 1024;

/// Most answers in one frame: they may carry payloads.
pub const FRAME_ANSWERS_MAX: usize = 256;

/// Most frames of answers that wait for the connection.
pub const FRAMES_WAITING_MAX: usize = 4;

/// Maximum length of the text of an error. gRPC sends it in a header, where a byte may take three, and some clients accept only 8 KiB of headers.
pub const ERROR_TEXT_BYTES_MAX: usize = 2000;

/// Cuts the middle out of a longer error. Its start names the thing, and its end the limit.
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

/// The refusal of a request because of the value with this name.
#[must_use]
pub fn invalid_value(what: &'static str, message: String) -> Status {
    let mut status = Status::invalid_argument(message);
    status.metadata_mut().insert(INVALID_HEADER, AsciiMetadataValue::from_static(what));
    status
}

/// The refusal of a call for the cluster `expected` by a node of the cluster `own`.
#[doc(hidden)]
#[must_use]
pub fn other_cluster(own: &str, expected: &str) -> Status {
    let message = plain(&format!("the node belongs to cluster {own:.64}, not to cluster {expected:.64}"));
    let mut status = Status::failed_precondition(message);
    status.metadata_mut().insert(CLUSTER_HEADER, own.parse().unwrap_or(AsciiMetadataValue::from_static("")));
    status
}

/// Writes a status into an answer.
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

/// Reads the status that a request of its own would have got.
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
