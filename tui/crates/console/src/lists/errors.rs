//! Failed jobs, grouped by state, handler and error pattern.

use std::sync::Arc;

use raftdeck_admin::jobs::{
    errors::{self, Errors, row},
    filter::describe_unavailable,
};
use raftdeck_shared::{
    query::Query,
    wire::{JobSummary, ListRequest},
};
use raftdeck_text::tone::Tone;

use super::{
    declaration::{Arity, List, ListAction, Operation, bind},
    jobs::search,
    row::Table,
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "errors",
    about: "failed jobs, grouped by their errors",
    view: "problems",
    read: Some(|reader, request| Box::pin(read(reader, request))),
    has_query: true,
    is_expensive: true,
    empty: "no job has failed",
    open: Some(ListAction::JobsOfRow),
    actions: &[
        bind(
            &["r"],
            "retry-group",
            "retry the jobs with this error now",
            ListAction::Apply(Operation::new("retry", Arity::Each)),
        ),
        bind(
            &["c"],
            "cancel-group",
            "cancel the retryable jobs with this error",
            ListAction::Apply(Operation::new("cancel", Arity::Each)),
        ),
        bind(
            &["D"],
            "purge-group",
            "delete the discarded jobs with this error",
            ListAction::Apply(Operation::new("purge", Arity::Each)),
        ),
    ],
    ..List::for_resource::<Errors>()
};

async fn read(reader: Reader, mut request: Request) -> Answer {
    // Search only the failed states, but keep the user's own filter for building the rows.
    let filter = request.query.filter.query.clone();
    request.query.filter.query = filter.clone().in_states(errors::STATES);
    let (reply, is_unfinished) =
        search(&reader, &request, ListRequest { summary: true, ..ListRequest::default() }).await?;
    let table = table(reply.summary.as_ref().ok_or("the node cannot count jobs")?, &filter)
        .with_omission_note(Tone::Bad, describe_unavailable(&reply));
    Ok(Table { partial_reply: is_unfinished.then(|| Arc::new(reply)), ..table })
}

/// Builds one row per group of similar failures, with a note for the jobs that the summary left out.
pub(crate) fn table(summary: &JobSummary, filter: &Query) -> Table {
    let others = summary.jobs_beyond(usize::MAX);
    let table: Table = summary.groups.iter().filter_map(|group| row(group, filter)).collect();
    table.with_omission_note(Tone::Plain, (others > 0).then(|| format!("{others} more jobs are in smaller groups")))
}
