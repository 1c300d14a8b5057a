//! Lets a preview refuse what the client or the leader would refuse during an upgrade.

use raftdeck_shared::{client::check_fields, wire::call};

use super::Target;
use crate::failure::Failure;

/// Fails if a member runs a release that lacks a field of the request.
pub async fn check(target: &Target, request: call::Request) -> Result<(), Failure> {
    let snapshot = target.ask().await.snapshot();
    for status in snapshot.statuses().filter(|status| !snapshot.is_removed(Some(status.id()))) {
        check_fields(&request, status)?;
    }
    Ok(())
}
