//! Jobs as the console shows them: a page of those that match a filter, or one with all details.
//!
//! The console asks for them once a second while a view shows them. The answers are facts, so they are part of the history and of
//! recordings.

use raftdeck_control::text::job_state;
use raftdeck_shared::wire::{Job, JobSummary, ListReply, ListRequest};
use raftdeck_types::JobState;

use super::filter::{Fields, Filter, Takes};
use crate::style::text::clean;

pub const PAGE_MAX: u32 = 200;

/// Most steps kept of the history of a job.
const HISTORY_MAX: usize = 200;

/// Most bytes kept of a payload and of a result.
const BYTES_MAX: usize = 4096;

/// Makes the texts of a page safe to draw.
pub fn clean_page(mut page: ListReply) -> ListReply {
    page.jobs.truncate(PAGE_MAX as usize + 1); // A page may begin with one more.
    page.jobs = page.jobs.into_iter().map(clean_job).collect();
    page
}

/// Makes the texts of a summary safe to draw.
pub fn clean_summary(mut summary: JobSummary) -> JobSummary {
    for group in &mut summary.groups {
        (group.handler, group.error) = (clean(&group.handler), clean(&group.error));
    }
    summary
}

/// Makes the texts of a job safe to draw.
pub fn clean_job(mut job: Job) -> Job {
    for text in [&mut job.queue, &mut job.handler, &mut job.worker, &mut job.error] {
        *text = clean(text);
    }
    job.payload.truncate(BYTES_MAX);
    job.result.truncate(BYTES_MAX);
    job.history.truncate(HISTORY_MAX);
    for step in &mut job.history {
        (step.what, step.note) = (clean(&step.what), clean(&step.note));
    }
    job
}

pub fn state(job: &Job) -> &'static str {
    job_state(job.state)
}

/// The fields of a job that a filter can name.
pub const FIELDS: Fields = &[
    ("id", Takes::Number),
    ("state", Takes::State),
    ("queue", Takes::Text),
    ("handler", Takes::Text),
    ("priority", Takes::Number),
    ("attempt", Takes::Number),
    ("worker", Takes::Text),
    ("node", Takes::Text),
    ("error", Takes::Text),
];

/// The query for the list of jobs. It goes to the leader, which has all jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wanted {
    pub request: ListRequest,
    /// A word of the filter that only this console applies, to the page that it has.
    pub local: Option<String>,
}

/// Translates a filter. `queues` and `handlers` are the known names: the leader compares whole names, in their case.
pub fn wanted<'a>(
    filter: Option<&Filter>,
    queues: &(impl Iterator<Item = &'a str> + Clone),
    handlers: &(impl Iterator<Item = &'a str> + Clone),
) -> Wanted {
    let mut wanted = Wanted::default();
    let typed = filter.map_or("", |filter| &filter.text).split_whitespace();
    for (part, typed) in filter.into_iter().flat_map(Filter::parts).zip(typed) {
        let request = &mut wanted.request;
        let whole = match part {
            Some(("state", value)) if request.states.is_empty() => {
                let states = JobState::ALL.into_iter().filter(|state| state.as_str().contains(value));
                request.states = states.map(|state| state.number().into()).collect();
                true
            }
            Some(("queue", _)) if request.queue.is_empty() => {
                request.queue = named(queues.clone(), typed);
                !request.queue.is_empty()
            }
            Some(("handler", _)) if request.handler.is_empty() => {
                request.handler = named(handlers.clone(), typed);
                !request.handler.is_empty()
            }
            Some(("error", value)) if request.error.is_empty() => {
                request.error = value.to_owned();
                true
            }
            _ => false,
        };
        if !whole {
            // Each of these fields is part of the text that the leader searches.
            let text = part.filter(|(name, _)| !matches!(*name, "id" | "priority" | "attempt"));
            request.words.extend(text.map(|(_, value)| value.to_owned()));
            wanted.local.get_or_insert(typed.to_owned());
        }
    }
    wanted
}

/// The name after the colon of a word: as it is typed, or else the only one that differs in case. Empty if none is known.
fn named<'a>(known: impl Iterator<Item = &'a str>, word: &str) -> String {
    let typed = word.split_once(':').unwrap_or_default().1;
    let alike = Vec::from_iter(known.filter(|name| name.to_lowercase() == typed.to_lowercase()));
    match alike[..] {
        [only] => only.to_owned(),
        _ if alike.contains(&typed) => typed.to_owned(),
        _ => String::new(),
    }
}

/// The words of a command for all jobs that match. Fails if the command line has no such filter.
pub fn selection(wanted: &Wanted) -> Result<Vec<String>, String> {
    let Wanted { request, local } = wanted;
    if let Some(word) = local {
        return Err(format!(
            "{word} cannot select all jobs: use state:, error:, and whole names after queue: and handler:"
        ));
    }
    let states = request.states.iter().map(|state| ("--state", job_state(*state)));
    let names = [("--queue", &*request.queue), ("--handler", &*request.handler), ("--error", &*request.error)];
    let options: Vec<(&str, &str)> = states.chain(names.into_iter().filter(|(_, name)| !name.is_empty())).collect();
    match options.is_empty() {
        true => Err("filter the jobs first: press / or f".into()),
        false => Ok(options.into_iter().flat_map(|(option, value)| [option.to_owned(), value.to_owned()]).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_gets_the_filter_and_a_command_only_what_the_leader_can_check() {
        let wanted = |text: &str| {
            let filter = Filter::new(text, FIELDS).unwrap();
            wanted(Some(&filter), &["Mail"].into_iter(), &["send"].into_iter())
        };
        let whole = wanted("state:disc queue:mail handler:send error:refused");
        let expected = "--state discarded --queue Mail --handler send --error refused";
        assert_eq!(selection(&whole).unwrap().join(" "), expected);
        for (text, words) in [("queue:ma", &["ma"][..]), ("refused", &["refused"]), ("attempt>3", &[]), ("!x", &[])] {
            let wanted = wanted(&format!("state:disc {text}"));
            assert_eq!(wanted.request.words, words, "{text}");
            assert!(selection(&wanted).unwrap_err().starts_with(&format!("{text} cannot select")), "{text}");
        }
        assert_eq!(selection(&wanted("")).unwrap_err(), "filter the jobs first: press / or f");
    }
}
