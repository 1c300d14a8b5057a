//! The queues of all groups: their jobs in each state, and for how long the oldest has waited.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use raftdeck_control::text::{now_ms, span_ms};
use raftdeck_shared::{
    ids::GroupId,
    wire::{HandlerFigures, QueueStatus, StatusRequest},
};
use raftdeck_types::JobState;

use super::{
    call::Call,
    declaration::{Does, List, on},
    row::{Row, Table, Value},
    source::{Answer, Api, Known, Request},
};
use crate::style::{text::fit, theme::Tone};

pub(crate) const LIST: List = List {
    name: "queues",
    about: "queues with job counts",
    view: "queues",
    columns: &[
        ("queue", 0),
        ("group", 2),
        ("waiting", 0),
        ("oldest", 0),
        ("running", 0),
        ("scheduled", 3),
        ("retryable", 4),
        ("blocked", 5),
        ("suspended", 5),
        ("completed", 6),
        ("cancelled", 8),
        ("discarded", 1),
        ("jobs/s", 7),
        ("paused", 1),
    ],
    read: Some(|api, request| Box::pin(read(api, request))),
    known: Some(known),
    preview: "handlers",
    empty: "no queues (a queue starts with its first job)",
    open: Some(Does::Show("jobs", |row| Some(format!("queue:{}", row.given("queue")?)))),
    actions: &[
        on(&["P"], "pause-queue", "pause the queue, or resume it", Does::Each("pause", toggle_pause)),
        on(
            &["D"],
            "purge-queue",
            "delete the finished jobs of the queue",
            Does::Each("purge", |row| Some(Call::new("purge").option(format!("--queue={}", row.given("queue")?)))),
        ),
    ],
    ..List::PLAIN
};

/// Of a group with more queues, the busiest are shown, and those that come first by name.
const PAGES_MAX: usize = 10;

/// The part of a queue that each group has.
type Parts = BTreeMap<GroupId, QueueStatus>;

async fn read(api: Arc<Api>, request: Request) -> Answer {
    let groups = Vec::from_iter(GroupId::all(request.servers.len()));
    let (mut queues, mut notes) = (BTreeMap::<String, Parts>::new(), Vec::new());
    for (group, read) in groups.iter().zip(join_all(groups.iter().map(|group| of_group(&api, &request, *group))).await)
    {
        match read {
            Ok((parts, more)) => {
                parts
                    .into_iter()
                    .for_each(|part| drop(queues.entry(part.name.clone()).or_default().insert(*group, part)));
                notes
                    .extend(more.then(|| (Tone::Warn, format!("{group} has more queues: `:queues --json` lists all"))));
            }
            Err(why) => notes.push((Tone::Bad, format!("the queues of {group} are missing: {why}"))),
        }
    }
    if queues.is_empty() && notes.len() == groups.len() {
        return Err(notes.pop().map_or("no node answers".into(), |(_, why)| why).into());
    }
    let rows = queues.iter().map(|(name, parts)| row(name, parts, groups.len() > 1, now_ms())).collect();
    Ok(Table { rows, notes, queues: queues.iter().map(|(name, parts)| sum(name, parts)).collect(), ..Table::default() })
}

async fn of_group(api: &Api, request: &Request, group: GroupId) -> Result<(Vec<QueueStatus>, bool), String> {
    let to = (request.server(group)?, Some(group));
    let status = |queues_after| {
        api.admin(to, StatusRequest { queues_after }, |mut admin, request| async move { admin.status(request).await })
    };
    let first = status(None).await?;
    let (mut queues, mut after) = (first.queues, (first.other_queue_count > 0).then(String::new));
    for _ in 0..PAGES_MAX {
        let Some(name) = after.take() else { break };
        let page = status(Some(name)).await?.queues;
        after = page.last().map(|queue| queue.name.clone());
        queues.extend(page);
    }
    Ok((queues, after.is_some()))
}

/// A status has the queues of the selected group only.
fn known(Known { world, .. }: &Known<'_>) -> Table {
    let row = |queue: &QueueStatus| {
        row(&queue.name, &[(world.group(), queue.clone())].into(), world.has_groups(), world.now.unix_ms)
    };
    let only = world.has_groups().then(|| format!("only those of {}", world.group()));
    world.queues().iter().map(row).collect::<Table>().noting(Tone::Warn, only)
}

fn sum(name: &str, parts: &Parts) -> QueueStatus {
    let count = |state| parts.values().fold(0, |sum: u64, part| sum.saturating_add(part.count(state)));
    QueueStatus::new(name.to_owned(), parts.values().any(|part| part.paused), count)
}

fn row(name: &str, parts: &Parts, has_groups: bool, now_ms: u64) -> Row {
    let all = sum(name, parts);
    let count = |state| all.count(state);
    let handlers = || parts.values().flat_map(|part| &part.handlers);
    let paused = all.paused.then_some(name);
    let groups = Vec::from_iter(parts.keys().filter(|_| has_groups).map(GroupId::to_string));
    let mut row = Row::new(&name).name("queue", name).field("group", groups.join(","));
    for (title, state, tone) in [
        ("waiting", JobState::Available, Tone::Title),
        ("running", JobState::Running, Tone::Focus),
        ("scheduled", JobState::Scheduled, Tone::Plain),
        ("retryable", JobState::Retryable, Tone::Warn),
        ("blocked", JobState::Blocked, Tone::Plain),
        ("suspended", JobState::Suspended, Tone::Warn),
        ("completed", JobState::Completed, Tone::Good),
        ("cancelled", JobState::Cancelled, Tone::Plain),
        ("discarded", JobState::Discarded, Tone::Bad),
    ] {
        let is_shown = count(state) > 0 || !matches!(state, JobState::Blocked | JobState::Suspended);
        row = row.toned(title, is_shown.then_some(count(state)), if count(state) == 0 { Tone::Dim } else { tone });
    }
    let head = "last 1 to 2 min    oldest  jobs/s  failed  wait p50     p99  run p50     p99".to_owned();
    let lines = Vec::from_iter([head].into_iter().chain(handlers().map(|figures| handler(figures, now_ms))));
    row.toned("oldest", handlers().filter_map(|figures| figures.waiting_since_ms).min().map(Value::Age), Tone::Plain)
        .field("jobs/s", handlers().map(|figures| figures.completed_per_s(now_ms)).sum::<f64>().round() as u64)
        .toned("paused", paused.map(|_| "paused"), Tone::Bad)
        .field("handlers", (lines.len() > 1).then(|| lines.join("\n")))
        .argument("paused", paused)
        .argument("handler", Some(Vec::from_iter(handlers().map(|figures| &*figures.handler)).join(" ")))
}

fn handler(figures: &HandlerFigures, now_ms: u64) -> String {
    let oldest = figures.waiting_since_ms.map(|since_ms| span_ms(now_ms.saturating_sub(since_ms))).unwrap_or_default();
    let [a, b, c, d] = [figures.wait_p50_ms, figures.wait_p99_ms, figures.run_p50_ms, figures.run_p99_ms].map(span_ms);
    let (name, rate, failed) = (fit(&figures.handler, 17, false), figures.completed_per_s(now_ms), figures.failed);
    format!("{name}{oldest:>8}{rate:>8}{failed:>8}{a:>10}{b:>8}{c:>9}{d:>8}")
}

fn toggle_pause(row: &Row) -> Option<Call> {
    let verb = if row.given("paused").is_some() { "resume" } else { "pause" };
    Some(Call::new(verb).value(row.given("queue")?))
}
