//! Bulk actions on all jobs that match a query. We send a single request, and a node does the work.

use std::{collections::BTreeMap, time::Instant};

use raftdeck_shared::{
    client::{BulkAction, Client, ClientError},
    query::Query,
    wire::{BulkReply, BulkRequest},
};
use raftdeck_text::{format_span_ms, ms};
use serde::Serialize;

use super::text::count_jobs;
use crate::{
    command::{Context, Outcome},
    connect::CALL_TIMEOUT,
    failure::Failure,
    progress::ProgressLine,
};

/// An action, and the query that selects the jobs to apply it to.
#[derive(Debug)]
pub(crate) struct Bulk {
    pub(crate) action: BulkAction,
    pub(crate) query: Query,
    /// The value of `--as-of`: a token from an earlier count, which restricts the action to the jobs counted then.
    pub(crate) as_of: Option<String>,
    pub(crate) count: Option<Count>,
}

/// The number of matching jobs that the preview shows, and the `as_of` token of that count.
#[derive(Debug)]
pub(crate) struct Count {
    pub(crate) jobs: u64,
    pub(crate) as_of: String,
}

#[derive(Serialize)]
struct BulkReport {
    /// The number of changed jobs, in a field that is named after the action, such as `cancelled`.
    #[serde(flatten)]
    done: BTreeMap<&'static str, u64>,
    skipped: u64,
}

impl Bulk {
    pub(crate) fn request(&self, context: &Context) -> BulkRequest {
        let as_of = match (&self.as_of, &self.count) {
            (Some(given), _) => given.clone(),
            // If the user confirmed a count, act only on those jobs. Without a confirmation, act on all that match.
            (None, Some(count)) if context.is_confirmed() => count.as_of.clone(),
            (None, _) => String::new(),
        };
        BulkRequest { as_of, ..self.action.on(&self.query) }
    }

    /// Sends the request and shows progress. Returns the reply, and a sentence that summarises its counts.
    pub(crate) async fn send(
        &self,
        request: BulkRequest,
        client: &Client,
        context: &Context,
    ) -> Result<(BulkReply, String), ClientError> {
        let started = Instant::now();
        let participle = self.action.participle();
        let is_limited_to_count = !request.as_of.is_empty();
        let total = self.count.as_ref().map(|count| count.jobs);
        let progress = ProgressLine::new(&context.out.caller);
        let show = |so_far: &BulkReply| progress.count(&format!("jobs {participle}"), so_far.done, total);
        let reply = client.bulk(request, CALL_TIMEOUT, show).await?;

        let mut text = format!("{participle} {} in {}", count_jobs(reply.done), format_span_ms(ms(started.elapsed())));
        // `skipped` includes the refused and the expired jobs, which the caller reports. The rest have changed.
        match reply.skipped.saturating_sub(reply.refused + reply.expired) {
            0 => {}
            changed if is_limited_to_count => text += &format!("; left {changed} that came or changed after the count"),
            changed => text += &format!("; {changed} had changed meanwhile"),
        }
        Ok((reply, text))
    }

    /// Runs an action that has no options of its own.
    pub(crate) async fn run(&self, client: &Client, context: &Context) -> Result<Outcome, Failure> {
        let (reply, text) = self.send(self.request(context), client, context).await?;
        let done = BTreeMap::from([(self.action.participle(), reply.done)]);
        Ok(Outcome::new(&BulkReport { done, skipped: reply.skipped }, text))
    }
}
