//! Whatever its value, a filter option is either applied or refused. It is never silently ignored.

use clap::FromArgMatches as _;
use proptest::{prelude::*, sample::select, test_runner::RngSeed};
use raftdeck_jobs::JobState;
use raftdeck_shared::query::JobFields;

use super::*;

const NOW_MS: u64 = 100_000;
const VALUES: &[&str] = &[
    "",
    " ",
    "0",
    "0s",
    "0ms",
    "30s",
    "a",
    "b",
    "A",
    "*",
    "a,b",
    "a b",
    "!a",
    "\"",
    "é",
    "completed",
    "available",
    "queue:a",
    "!queue:a",
    "queue:a,age>30s",
    "queue:a,handler:b",
    "!queue:$UNSET",
    "queue:",
    "age>30s",
];

fn jobs() -> Vec<JobFields<'static>> {
    let job = |id: u64| {
        let text = |bit: u64| if id >> bit & 1 == 0 { "a" } else { "b" };
        let at_ms = if id & 32 == 0 { 0 } else { NOW_MS - 1 };
        let state =
            [JobState::Available, JobState::Suspended, JobState::Completed, JobState::Discarded][id as usize / 64];
        // The key doubles as the payload.
        JobFields {
            has_failed: false,
            id,
            state,
            queue: text(0),
            handler: text(1),
            batch: text(2),
            error: text(3),
            key: text(4),
            unique: "",
            schedule: "",
            worker: "",
            priority: 5,
            attempt: 1,
            submitted_at_ms: at_ms,
            run_at_ms: 0,
            started_at_ms: None,
            ended_at_ms: None,
            finished_at_ms: state.is_final().then_some(at_ms),
        }
    };
    (0..256).map(job).collect()
}

fn parser() -> clap::Command {
    JobFilter::augment_args(clap::Command::new("filter")).no_binary_name(true)
}

/// Returns the jobs that a node would select, unless the command line or the node refuses the filter.
fn selected(action: BulkAction, options: &[(String, &str)]) -> Option<Vec<u64>> {
    let given = parser().try_get_matches_from(options.iter().map(|(name, value)| format!("--{name}={value}"))).ok()?;
    let selection = Selection { filter: JobFilter::from_arg_matches(&given).unwrap(), ..Selection::default() };
    let query = action.selection(selection.query(action).ok()?.to_string().parse().ok()?).ok()?;
    let matches =
        |job: &JobFields<'_>| query.matches_fields(job, NOW_MS) && query.matches_payload(job, job.key.as_bytes());
    Some(jobs().into_iter().filter(matches).map(|job| job.id).collect())
}

/// Returns true if a user who typed this option means this job. An empty or mistyped value means no job.
fn is_meant(name: &str, value: &str, job: &JobFields<'_>) -> bool {
    let contains = |text: &str| !value.is_empty() && text.contains(&value.to_lowercase());
    let is_old = job.submitted_at_ms == 0;
    match (name, value) {
        ("queue", _) => job.queue == value,
        ("handler", _) => job.handler == value,
        ("batch", _) => job.batch == value,
        ("state", _) => job.state.as_str().starts_with(&value.to_lowercase()),
        ("error", _) => contains(job.error),
        ("payload", _) => contains(job.key),
        ("older-than", "30s") | ("query", "age>30s") => is_old,
        ("older-than", _) => true,
        ("newer-than", _) => value == "30s" && !is_old,
        ("query", "queue:a") => job.queue == "a",
        ("query", "!queue:a") => job.queue != "a",
        ("query", _) if value.contains(':') || value.trim().is_empty() => false,
        ("query", words) => {
            let row = [&job.id.to_string(), job.state.as_str(), job.queue, job.handler, job.error, job.key].join(" ");
            words
                .split(' ')
                .all(|word| row.contains(&word.trim_start_matches('!').to_lowercase()) != word.starts_with('!'))
        }
        _ => panic!("say here what --{name} means"),
    }
}

#[test]
fn marked_jobs_are_selected_if_and_only_if_the_action_applies_to_them() {
    use BulkAction::*;
    for action in [Purge, Cancel, Terminate, Retry, Suspend, Unsuspend] {
        for filter in ["error:a", "state:finished queue:a", "!state:failed", "state:running", "state:run state:fail"] {
            let marked: Query = filter.parse().unwrap();
            let selection = Selection::of_objects(action, &[ObjectId::Jobs(marked.clone())]);
            // The node parses the query, and applies the default state of the action to it.
            let sent = selection.map(|selection| selection.query(action).unwrap().to_string());
            let at_node = sent.map(|text| action.selection(text.parse().unwrap()).unwrap());
            for job in jobs().into_iter().flat_map(|job| {
                JobState::ALL.map(|state| JobFields { state, has_failed: state == JobState::Discarded, ..job })
            }) {
                let is_meant = marked.matches_fields(&job, NOW_MS) && action.states().contains(&job.state);
                let is_selected = at_node.as_ref().is_ok_and(|query| query.matches_fields(&job, NOW_MS));
                assert_eq!(is_selected, is_meant, "{action} {filter}: {job:?}");
            }
        }
        assert!(Selection::of_objects(action, &[ObjectId::Jobs(Query::default())]).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(65), ..ProptestConfig::with_cases(1500) })]

    #[test]
    fn a_further_option_never_selects_more_jobs_and_is_never_ignored(
        action in select(vec![
            BulkAction::Purge, BulkAction::Cancel, BulkAction::Terminate,
            BulkAction::Retry, BulkAction::Suspend, BulkAction::Unsuspend,
        ]),
        names in Just(Vec::from_iter(parser().get_arguments().map(|option| option.get_long().unwrap().to_owned())))
            .prop_shuffle(),
        values in prop::collection::vec(select(VALUES), 1..4),
    ) {
        let mut options = Vec::new();
        let mut before = selected(action, &[("query".to_owned(), "queue:*")]).unwrap();
        for (name, value) in names.into_iter().zip(values) {
            options.push((name.clone(), value));
            let Some(after) = selected(action, &options) else {
                options.pop();
                continue;
            };
            let jobs = jobs();
            before.retain(|id| is_meant(&name, value, &jobs[*id as usize]));
            prop_assert_eq!(&after, &before, "{} {:?}", action, options);
        }
    }
}
