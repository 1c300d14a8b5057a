//! Scripted tests of cross-group requests, called stories. Each has its own users and queues. It sets them up without
//! faults, so that it knows exactly which jobs exist.

mod bulk;
mod certificates;
mod claims;
mod pipeline;
mod retention;
mod rights;
mod schedule_names;
mod size_bound;
mod submit_bulk;

use super::client::{Client, REST_MS};
use crate::violation::Violation;

/// Runs all stories in turn. Each story's entry point is called `tell`.
pub(super) async fn tell_all(client: Client) -> Result<(), Violation> {
    client.runtime.sleep(REST_MS).await;
    claims::tell(&client).await?;
    schedule_names::tell(&client).await?;
    rights::tell(&client).await?;
    bulk::tell(&client).await?;
    pipeline::tell(&client).await?;
    retention::tell(&client).await?;
    certificates::tell(&client).await?;
    size_bound::tell(&client).await?;
    submit_bulk::tell(&client).await
}
