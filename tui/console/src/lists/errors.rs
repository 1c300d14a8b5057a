//! The jobs that have failed, in groups by state, handler and the pattern of their error.

use std::sync::Arc;

use raftdeck_control::commands::jobs::filter::describe_unavailable;
use raftdeck_shared::{
    operations::roles::READERS_OF_JOBS,
    query::Query,
    states,
    wire::{JobGroup, JobSummary, ListRequest},
};
use raftdeck_types::JobState;

use super::{
    call::Call,
    declaration::{Does, List, on},
    jobs::search,
    row::{Row, Table},
    source::{Answer, Api, Request},
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "errors",
    about: "failed jobs, grouped by their errors",
    view: "problems",
    columns: &[("jobs", 0), ("state", 0), ("handler", 0), ("newest job", 1), ("error", 0)],
    read: Some(|api, request| Box::pin(read(api, request))),
    has_query: true,
    is_costly: true,
    roles: READERS_OF_JOBS,
    empty: "no job has failed",
    open: Some(Does::Show("jobs", |row| row.given("query").map(str::to_owned))),
    actions: &[
        on(&["r"], "retry-group", "retry the jobs with this error now", Does::One("retry", |row| call("retry", row))),
        on(
            &["c"],
            "cancel-group",
            "cancel the retryable jobs with this error",
            Does::One("cancel", |row| call("cancel", row)),
        ),
        on(
            &["D"],
            "purge-group",
            "delete the discarded jobs with this error",
            Does::One("purge", |row| call("purge", row)),
        ),
    ],
    ..List::PLAIN
};

async fn read(api: Arc<Api>, mut request: Request) -> Answer {
    let filter: Query = request.query.filter.text.parse()?;
    request.query.filter.text = filter.clone().in_states(&[JobState::Retryable, JobState::Discarded]).to_string();
    let (reply, is_unfinished) =
        search(&api, &request, ListRequest { summary: true, ..ListRequest::default() }).await?;
    let table = table(reply.summary.as_ref().ok_or("the node cannot count jobs")?, &filter)
        .noting(Tone::Bad, describe_unavailable(&reply));
    Ok(Table { so_far: is_unfinished.then(|| Arc::new(reply)), ..table })
}

fn table(summary: &JobSummary, filter: &Query) -> Table {
    let others = summary.jobs_beyond(usize::MAX);
    let table: Table = summary.groups.iter().filter_map(|group| row(group, filter)).collect();
    table.noting(Tone::Plain, (others > 0).then(|| format!("{others} more jobs are in smaller groups")))
}

/// The actions of a row affect only the jobs that it counts, so its query includes the filter.
fn row(group: &JobGroup, filter: &Query) -> Option<Row> {
    let state = states::from_number(group.state)?;
    let query = filter.clone().in_states(&[state]).of_handler(&group.handler).with_cause(&group.pattern);
    let row = Row::new(&query)
        .field("jobs", group.jobs)
        .field("state", state.as_str())
        .name("handler", &group.handler)
        .field("newest job", group.newest)
        .field("error", &*group.pattern)
        .field("example", &*group.error);
    // Without a pattern, the query would also match the other groups of this handler.
    Some(row.argument("query", (!group.pattern.is_empty()).then_some(query)))
}

fn call(verb: &'static str, row: &Row) -> Option<Call> {
    Some(Call::new(verb).option(format!("--query={}", row.given("query")?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_actions_of_a_group_stay_within_the_filter() {
        let state = JobState::Discarded.number().into();
        let group = JobGroup { state, handler: "send".into(), pattern: "HTTP 503".into(), ..JobGroup::default() };
        let row = row(&group, &"queue:mail handler:send".parse().unwrap()).unwrap();
        assert_eq!(row.given("query").unwrap().matches("handler:").count(), 1);
        assert_eq!(row.given("query").unwrap().parse::<Query>().unwrap().queues(), ["mail"]);
    }
}
