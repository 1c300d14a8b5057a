//! Serves key-value operations that another node has forwarded to us as the leader.

use prost::Message as _;
use raftdeck_shared::wire::{self, answer::Outcome};
use raftdeck_state_machine::{SessionCall, decode, encode};
use tonic::Status;

use super::leader::execute;
use crate::{
    access::Caller,
    api::call::{WRITE_TIMEOUT, refusal::session_refused, with_timeout},
    context::GroupContext,
};

/// Executes a forwarded operation. The forwarding node has already restricted it to the caller's keys, charged the
/// caller's quota and prepared the audit entry.
pub(crate) async fn serve_forwarded(
    context: &GroupContext,
    node: &Caller,
    request: &wire::KeysRequest,
    session: Option<SessionCall>,
) -> Result<Outcome, Status> {
    // `origin` identifies the original caller. Check that this caller's credentials are still valid.
    let origin =
        wire::Origin::decode(&request.origin[..]).map_err(|error| Status::invalid_argument(error.to_string()))?;
    node.on_behalf_of(&origin, &context.book)?.check_current()?;
    let op = decode(&request.operation).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let audit = if request.audit.is_empty() { Ok(None) } else { decode(&request.audit).map(Some) };
    let audit = audit.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let reply = with_timeout(context, WRITE_TIMEOUT, execute(&context.handle, op, session, audit))
        .await?
        .map_err(session_refused)?;
    // The forwarding node needs our applied index for linearizable reads (see `Store::catch_up`).
    let applied = context.handle.replica_state().borrow().applied;
    Ok(Outcome::Keys(wire::KeysReply { reply: encode(&reply, 256).into(), applied }))
}
