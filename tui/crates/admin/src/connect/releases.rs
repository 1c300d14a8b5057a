//! Lets a preview refuse what the client or the leader would refuse during an upgrade.

use raftdeck_shared::{client::check_fields, wire::call};

use super::{Target, View};
use crate::failure::Failure;

/// Fails if a member runs a release that lacks a field of the request.
pub async fn check(target: &Target, request: call::Request) -> Result<(), Failure> {
    let view = View::gather(target).await;
    for status in view.statuses().filter(|status| view.has_member(status.node) != Some(false)) {
        check_fields(&request, status)?;
    }
    Ok(())
}
