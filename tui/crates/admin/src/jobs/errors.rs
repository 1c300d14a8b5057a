//! `errors`: lists failed jobs, grouped by state, handler and error pattern.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    ids::GroupId,
    query::Query,
    states,
    wire::{JobGroup, ListRequest},
};
use serde::Serialize;

use super::filter::{self, JobFilter, Summary};
use crate::{
    command::{Context, Roles, roles},
    failure::Failure,
    list::{Columns, Missing, ObjectId, Partial, Reader, Resource, Row, column},
};

/// The states of the jobs that have an error of their own.
pub const STATES: &[JobState] = &[JobState::Retryable, JobState::Discarded];

#[derive(Debug, Args)]
pub struct Errors {
    #[command(flatten)]
    filter: JobFilter,
}

#[derive(Debug, Serialize)]
pub struct Report {
    #[serde(flatten)]
    summary: Summary,
    #[serde(skip)]
    rows: Vec<Row>,
}

impl Resource for Errors {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns =
        &[column("jobs", 0), column("state", 0), column("handler", 0), column("newest job", 1), column("error", 0)];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let query = self.filter.request().conditions()?.in_states(STATES);
        let request = ListRequest { query: query.to_string(), summary: true, ..ListRequest::default() };
        let reply = filter::search(&reader.client, request, &reader.target.caller).await?;
        let summary = reply.summary.unwrap_or_default();
        self.filter.warn_of_mistakes(summary.jobs, &Context::of_target(&reader.target, false)).await;
        // The node returns only the largest error groups. Tell the user how many jobs are in none of those.
        let others = summary.jobs_beyond(usize::MAX);
        if others > 0 {
            reader.target.caller.notify(&format!("{others} more jobs are in smaller groups"));
        }
        let rows = summary.groups.iter().filter_map(|group| row(group, &query)).collect();
        let missing = reply.unavailable_groups.iter().map(|group| Missing::new(&GroupId(*group), "it does not answer"));
        Ok(Partial { found: Report { summary: Summary::of(&summary), rows }, missing: missing.collect() })
    }

    fn rows(report: &Report) -> Vec<Row> {
        report.rows.clone()
    }
}

/// Builds the row for an error group. Its query includes `filter`, so that actions affect only the jobs that the row
/// counts.
pub fn row(group: &JobGroup, filter: &Query) -> Option<Row> {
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
    if group.pattern.is_empty() {
        return Some(row);
    }
    Some(row.leading_to(query.clone()).with_object(ObjectId::Jobs(query)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_actions_of_a_group_stay_within_the_filter() {
        let state = JobState::Discarded.number().into();
        let group = JobGroup { state, handler: "send".into(), pattern: "HTTP 503".into(), ..JobGroup::default() };
        let row = row(&group, &"queue:mail handler:send".parse().unwrap()).unwrap();
        let query: Query = r#"queue:mail handler:send state:discarded cause:"HTTP 503""#.parse().unwrap();
        assert_eq!(row.jobs.as_ref(), Some(&query));
        assert_eq!(row.objects, [ObjectId::Jobs(query)]);
    }
}
