//! Selects the jobs that a command acts on, either by id or by filter.

use clap::Args;
use raftdeck_shared::{client::BulkAction, query::Query};
use raftdeck_text::ms;

use super::filter::JobFilter;
use crate::{command::verb::DRY_RUN, failure::Failure, list::object::ObjectId};

/// The clap ids of all filter options. A command needs either job ids or a filter, and cannot take both.
const FILTERS: [&str; 9] =
    ["query", "states", "queue", "handler", "batch", "error", "payload", "older_than", "newer_than"];

/// Some jobs by id, or all that match.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct Selection {
    /// Ids of the jobs
    #[arg(value_name = "ID", required_unless_present_any = FILTERS, conflicts_with_all = FILTERS)]
    pub ids: Vec<u64>,
    #[command(flatten)]
    pub filter: JobFilter,
    /// Affect only the jobs counted by a dry run with the same filter; take `as_of` from its --json output
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["ids", DRY_RUN])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub as_of: Option<String>,
}

impl Selection {
    /// Selects the jobs behind the rows chosen in the console. A query is narrowed to the jobs that the action applies
    /// to.
    pub fn of_objects(action: BulkAction, objects: &[ObjectId]) -> Result<Selection, Failure> {
        let query = match objects {
            [] => return Err(format!("{action} needs at least one job").into()),
            [ObjectId::Jobs(query)] => query.clone(),
            [ObjectId::Queue(name)] => Query::default().in_queues([name.as_str()]),
            _ => return Selection::of_jobs(action, objects),
        };
        let filter = JobFilter { query: Some(action.among(query)?), ..JobFilter::default() };
        Ok(Selection { filter, ..Selection::default() })
    }

    fn of_jobs(action: BulkAction, objects: &[ObjectId]) -> Result<Selection, Failure> {
        let mut ids = Vec::new();
        for object in objects {
            let ObjectId::Job(id) = object else {
                return Err(format!("{action} takes jobs, one queue or one error group").into());
            };
            ids.push(*id);
        }
        Ok(Selection { ids, ..Selection::default() })
    }

    /// Returns the shell arguments equivalent to a result of [`Selection::of_objects`]. They are for display only.
    pub fn words(&self) -> Vec<String> {
        match &self.filter.query {
            Some(query) => vec!["--query".to_owned(), query.to_string()],
            None => self.ids.iter().map(u64::to_string).collect(),
        }
    }

    pub(crate) fn is_by_id(&self) -> bool {
        !self.ids.is_empty()
    }

    /// Returns the query for an action. Fails if the filter selects jobs that the action does not apply to.
    pub(crate) fn query(&self, action: BulkAction) -> Result<Query, Failure> {
        let mut query = self.filter.request().conditions().map_err(|error| Failure::Usage(error.to_string()))?;
        // Options such as `--older-than 0s` exclude no job and leave the query empty. Spell out "all jobs" in that
        // case.
        if query.is_empty() {
            query = "queue:*".parse().expect("it is a query");
        }
        action.selection(query).map_err(|error| Failure::Usage(error.to_string()))
    }

    /// Returns true for `--older-than 0s`, which excludes no job. Scripts use it to select all jobs.
    pub(crate) fn has_zero_age_filter(&self) -> bool {
        self.filter.older_than.is_some_and(|age| ms(age) == 0)
    }
}

#[cfg(test)]
mod tests;
