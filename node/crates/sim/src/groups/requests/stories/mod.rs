//! Scripted tests of cross-group requests, called stories. Each has its own users and queues. It sets them up without
//! faults, so that it knows exactly which jobs exist.

mod bulk;
mod certificates;
mod claims;
mod inputs;
mod outcomes;
mod pipeline;
mod retention;
mod rights;
mod schedule_names;
mod size_bound;
mod submit_bulk;

use super::client::{Client, SETTLE_MS};
use crate::violation::Violation;

pub(super) async fn run_all(client: Client) -> Result<(), Violation> {
    client.runtime.sleep(SETTLE_MS).await;
    claims::run(&client).await?;
    schedule_names::run(&client).await?;
    rights::run(&client).await?;
    bulk::run(&client).await?;
    pipeline::run(&client).await?;
    outcomes::run(&client).await?;
    retention::run(&client).await?;
    certificates::run(&client).await?;
    size_bound::run(&client).await?;
    submit_bulk::run(&client).await?;
    inputs::run(&client).await
}
