//! The plan of a bulk action: one request, which a node works off.

use std::time::Instant;

use raftdeck_shared::{
    client::{BulkAction, Client, ClientError},
    query::Query,
    wire::{BulkReply, BulkRequest},
};
use serde_json::json;

use crate::{
    cluster::CALL_TIMEOUT,
    commands::{Context, Outcome},
    failure::Failure,
    progress::ProgressLine,
    text::{count_jobs, ms, span_ms},
};

#[derive(Debug)]
pub(super) struct Bulk {
    pub(super) action: BulkAction,
    pub(super) query: Query,
    /// The value of `--as-of`.
    pub(super) as_of: Option<String>,
    pub(super) count: Option<Count>,
}

/// The count that the preview shows.
#[derive(Debug)]
pub(super) struct Count {
    pub(super) jobs: u64,
    pub(super) as_of: String,
}

impl Bulk {
    pub(super) fn request(&self, context: &Context) -> BulkRequest {
        let as_of = match (&self.as_of, &self.count) {
            (Some(given), _) => given.clone(),
            // A person has said yes to the counted jobs. A script means all that match.
            (None, Some(count)) if context.is_confirmed() => count.as_of.clone(),
            (None, _) => String::new(),
        };
        BulkRequest { as_of, ..self.action.on(&self.query) }
    }

    /// Sends the request, and shows how far the node is. Returns the reply, and a sentence with its counts.
    pub(super) async fn send(
        &self,
        request: BulkRequest,
        client: &Client,
        context: &Context,
    ) -> Result<(BulkReply, String), ClientError> {
        let started = Instant::now();
        let participle = self.action.participle();
        let is_bound = !request.as_of.is_empty();
        let total = self.count.as_ref().map(|count| count.jobs);
        let progress = ProgressLine::new(&context.out.caller);
        let show = |so_far: &BulkReply| progress.count(&format!("jobs {participle}"), so_far.done, total);
        let reply = client.bulk(request, CALL_TIMEOUT, show).await?;

        let mut text = format!("{participle} {} in {}", count_jobs(reply.done), span_ms(ms(started.elapsed())));
        match reply.skipped.saturating_sub(reply.refused) {
            0 => {}
            changed if is_bound => text += &format!("; left {changed} that came or changed after the count"),
            changed => text += &format!("; {changed} had changed meanwhile"),
        }
        Ok((reply, text))
    }

    /// Runs an action that has no options of its own.
    pub(super) async fn run(&self, client: &Client, context: &Context) -> Result<Outcome, Failure> {
        let (reply, text) = self.send(self.request(context), client, context).await?;
        Ok(Outcome::new(&json!({ self.action.participle(): reply.done, "skipped": reply.skipped }), text))
    }
}
