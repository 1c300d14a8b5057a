//! Checks up front for requests that the client or the leader would refuse during an upgrade, so previews fail too.

use raftdeck_shared::{client::check_fields, wire::call};

use super::Target;
use crate::failure::Failure;

/// Fails if any member runs a release that doesn't support all fields of the request.
pub async fn check(target: &Target, request: call::Request) -> Result<(), Failure> {
    let snapshot = target.query_nodes().await.snapshot();
    for status in snapshot.statuses().filter(|status| !snapshot.is_removed(Some(status.id()))) {
        check_fields(&request, status)?;
    }
    Ok(())
}
