//! The jobs that have failed, in groups by state, handler and the pattern of their error.

use raftdeck_jobs::JobState;
use raftdeck_shared::{query::Query, states, wire::JobGroup};

use crate::list::{object::ObjectId, row::Row, table::Columns};

pub const COLUMNS: Columns = &[("jobs", 0), ("state", 0), ("handler", 0), ("newest job", 1), ("error", 0)];

pub const STATES: &[JobState] = &[JobState::Retryable, JobState::Discarded];

/// The actions of a row affect only the jobs that it counts, so its query includes the filter.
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
    Some(row.leading_to(query.clone()).of(ObjectId::Jobs(query)))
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
