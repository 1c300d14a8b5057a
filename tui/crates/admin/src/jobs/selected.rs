//! The read and plan steps shared by all commands that take a [`Selection`].

use std::collections::BTreeMap;

use raftdeck_shared::{
    client::BulkAction,
    query::Query,
    wire::{JobSummary, ListRequest},
};
use raftdeck_text::now_ms;

use super::{
    bulk::{Bulk, Count},
    by_id::{self, JobLookup},
    dependents::{self, Dependents},
    filter, names,
    selection::Selection,
    text::{count_jobs, job_state},
};
use crate::{
    command::{Context, Preview},
    failure::Failure,
};

/// What we have read about the selected jobs, for use in the plan and its preview.
#[derive(Debug)]
pub struct Selected {
    action: BulkAction,
    pub(crate) jobs: Jobs,
    pub(crate) dependents: Dependents,
    /// Warnings about names in the filter that match nothing.
    unknown_names: Vec<String>,
}

/// The selected jobs: either looked up by id, or counted by a filter.
#[derive(Debug)]
pub(crate) enum Jobs {
    /// The jobs were not read, either because no preview is shown or because the read failed.
    Unread,
    ById {
        found: Vec<JobLookup>,
        read_at_ms: u64,
    },
    Counted {
        summary: JobSummary,
        /// A message naming the groups that did not answer.
        unavailable_groups: Option<String>,
    },
}

#[derive(Debug)]
pub struct JobsPlan {
    pub(crate) scope: Scope,
    pub(crate) dependents: Dependents,
}

/// The jobs that a plan acts on.
#[derive(Debug)]
pub(crate) enum Scope {
    Ids(Vec<u64>),
    Matching(Bulk),
}

impl Selected {
    pub(crate) async fn read(
        selection: &Selection,
        action: BulkAction,
        context: &Context,
    ) -> Result<Selected, Failure> {
        // Check the filter first, so that an invalid one is a usage error even if the cluster is down.
        let query = if selection.is_by_id() { Query::default() } else { selection.query(action)? };
        let target = context.target()?;
        let jobs = async {
            let read = Box::pin(read_jobs(selection, &query, context));
            // The preview of a retry or of `--older-than 0s` may contain warnings, so we also read the jobs when no
            // preview is shown.
            let may_warn = action == BulkAction::Retry || selection.has_zero_age_filter();
            if may_warn { context.for_warning(read).await } else { context.for_preview(read).await }
        };
        let dependents = Box::pin(dependents::count(selection, action, &target));
        let (jobs, dependents, unknown_names) = tokio::join!(jobs, dependents, names::unknown_in(&query, context));
        Ok(Selected { action, jobs: jobs?.unwrap_or(Jobs::Unread), dependents, unknown_names })
    }

    /// Builds the plan and its preview. `after` describes the jobs after the action. For jobs selected by id, `refusal`
    /// predicts why the node would refuse the action.
    pub(crate) fn plan(
        &self,
        selection: &Selection,
        after: &str,
        refusal: impl Fn(&JobLookup) -> Option<String>,
    ) -> Result<(JobsPlan, Preview), Failure> {
        let (scope, mut preview) = if selection.is_by_id() {
            (Scope::Ids(selection.ids.clone()), self.preview_ids(&selection.ids, after, refusal))
        } else {
            let (bulk, preview) = self.plan_bulk(selection, after)?;
            (Scope::Matching(bulk), preview)
        };
        if selection.has_zero_age_filter() {
            preview.warnings.push("--older-than is zero, so it excludes no job".to_owned());
        }
        preview.hints.extend_from_slice(&self.unknown_names);
        Ok((JobsPlan { scope, dependents: self.dependents }, preview))
    }

    fn preview_ids(&self, ids: &[u64], after: &str, refusal: impl Fn(&JobLookup) -> Option<String>) -> Preview {
        let Jobs::ById { found, .. } = &self.jobs else { return Preview::default() };
        let refusals = Vec::from_iter(found.iter().filter_map(refusal));
        let noun = if ids.len() == 1 { "job" } else { "jobs" };
        let ids = Vec::from_iter(ids.iter().map(u64::to_string)).join(", ");
        let mut preview = Preview::new(format!("{} {noun} {ids}?", self.verb()), by_id::describe(found), after);
        // Jobs that we expect to be refused stay in the plan: the node decides, and records its refusals in the audit
        // log.
        if let Some(first) = refusals.first() {
            if refusals.len() == found.len() {
                preview.after = format!("unchanged: {first}");
            } else {
                preview.after += &format!("; {} refused, such as: {first}", refusals.len());
            }
            preview.partial_failure = Some(refusals.join("; "));
        }
        preview
    }

    fn plan_bulk(&self, selection: &Selection, after: &str) -> Result<(Bulk, Preview), Failure> {
        let query = selection.query(self.action)?;
        let mut bulk = Bulk { action: self.action, query, as_of: selection.as_of.clone(), count: None };
        let Jobs::Counted { summary, unavailable_groups } = &self.jobs else { return Ok((bulk, Preview::default())) };
        bulk.count = Some(Count { jobs: summary.jobs, as_of: summary.as_of.clone() });

        let prompt = format!("{} {} with {}?", self.verb(), count_jobs(summary.jobs), bulk.query);
        let mut preview = Preview::new(prompt, describe(summary), after);
        if let Some(groups) = unavailable_groups {
            preview.now += &format!("; {groups}");
        }
        // Record the count's `as_of` token, so that an equivalent command can be restricted to the jobs counted here.
        if selection.as_of.is_none() {
            preview.restricting_options = vec!["--as-of".to_owned(), summary.as_of.clone()];
        }
        preview.summary = Some(summary.clone());
        Ok((bulk, preview))
    }

    /// Returns the first word of the confirmation prompt.
    fn verb(&self) -> String {
        let word = if self.action == BulkAction::Purge { "delete".to_owned() } else { self.action.to_string() };
        word[..1].to_uppercase() + &word[1..]
    }
}

async fn read_jobs(selection: &Selection, query: &Query, context: &Context) -> Result<Jobs, Failure> {
    let target = context.target()?;
    let client = target.interactive_client()?;
    if selection.is_by_id() {
        return Ok(Jobs::ById { found: by_id::look_up(&client, &selection.ids).await?, read_at_ms: now_ms() });
    }
    let request = ListRequest { query: query.to_string(), summary: true, ..Default::default() };
    let reply = filter::search(&client, request, &target.caller).await?;
    let unavailable_groups = filter::describe_unavailable(&reply);
    Ok(Jobs::Counted { summary: reply.summary.unwrap_or_default(), unavailable_groups })
}

/// Describes the largest error group, and counts the remaining jobs.
fn describe(summary: &JobSummary) -> String {
    let Some((largest, others)) = summary.groups.split_first() else { return "no job matches".to_owned() };
    let mut text = format!("{} {}", largest.jobs, filter::describe_group(largest));
    let more = summary.jobs_beyond(1);
    if more > 0 {
        text += &format!(", and {more} more");
    }
    // If the remaining groups include other states, break their jobs down by state.
    if others.iter().any(|group| group.state != largest.state) {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for group in others {
            *counts.entry(job_state(group.state)).or_default() += group.jobs;
        }
        let counts = Vec::from_iter(counts.iter().map(|(state, jobs)| format!("{jobs} {state}")));
        text += &format!(" ({})", counts.join(", "));
    }
    text
}
