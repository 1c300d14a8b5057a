//! `queues`: the jobs of each queue by state, and which queues are paused.

use std::collections::BTreeMap;

use clap::Args;
use raftdeck_control::{
    cluster::{Row, Target, View, one_node},
    commands::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    failure::Failure,
    text::{Table, span_ms},
};
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    groups::GroupSet,
    ids::GroupId,
    plain::plain,
    wire::{HandlerFigures, QueueStatus},
};
use serde_json::{Value, json};

use crate::Out;

/// On a narrow terminal, the columns of finished jobs are left out first.
const TABLE: Table<9> = Table {
    columns: [
        ("QUEUE", "name"),
        ("AVAILABLE", "available"),
        ("RUNNING", "running"),
        ("SCHEDULED", "scheduled"),
        ("RETRYABLE", "retryable"),
        ("COMPLETED", "completed"),
        ("CANCELLED", "cancelled"),
        ("DISCARDED", "discarded"),
        ("PAUSED", "paused"),
    ],
    short: Some(["QUEUE", "AVAIL", "RUN", "SCHED", "RETRY", "DONE", "CANC", "DISC", "PAUSED"]),
    optional: &[6, 5, 7, 3],
};

/// What happened lately, for each queue and handler.
const HANDLERS: Table<9> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("HANDLER", "handler"),
        ("OLDEST WAITS", "oldest_waits_ms"),
        ("JOBS/S", "completed_per_s"),
        ("FAILED", "failed"),
        ("WAIT P50", "wait_p50_ms"),
        ("WAIT P99", "wait_p99_ms"),
        ("RUN P50", "run_p50_ms"),
        ("RUN P99", "run_p99_ms"),
    ],
    short: Some(["QUEUE", "HANDLER", "OLDEST", "JOBS/S", "FAILED", "WAIT50", "WAIT99", "RUN50", "RUN99"]),
    optional: &[5, 7, 3],
};

/// The status of a queue in each group that has a part of it.
type Partitions = BTreeMap<GroupId, QueueStatus>;

#[derive(Debug, Args)]
pub struct Queues {}

impl Execute for Queues {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        list(&context.target()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

/// Formats groups to follow the name of a queue: ` (g2,g3)`. Many groups are only counted.
fn in_groups(ids: &[Value]) -> String {
    match ids.len() {
        0 => String::new(),
        1..=4 => format!(" ({})", ids.iter().map(|id| format!("g{id}")).collect::<Vec<_>>().join(",")),
        many => format!(" ({many} groups)"),
    }
}

fn handler_to_json(figures: &HandlerFigures, now_ms: u64) -> Value {
    json!({
        "handler": figures.handler,
        "oldest_waits_ms": figures.waiting_since_ms.map(|since_ms| now_ms.saturating_sub(since_ms)),
        "completed_per_s": figures.completed_per_s(now_ms),
        "completed": figures.completed,
        "failed": figures.failed,
        "wait_p50_ms": figures.wait_p50_ms,
        "wait_p99_ms": figures.wait_p99_ms,
        "run_p50_ms": figures.run_p50_ms,
        "run_p99_ms": figures.run_p99_ms,
    })
}

/// The handlers of all queues; nothing if none is known.
fn handlers(queues: &[Value], columns: Option<usize>) -> String {
    let mut rows = Vec::new();
    for queue in queues {
        for handler in queue["handlers"].as_array().into_iter().flatten() {
            let mut row = HANDLERS.row(handler);
            let name = plain(queue["name"].as_str().unwrap_or_default());
            row.set("queue", name + &in_groups(handler.get("group").cloned().as_slice()));
            for field in ["oldest_waits_ms", "wait_p50_ms", "wait_p99_ms", "run_p50_ms", "run_p99_ms"] {
                row.set(field, handler[field].as_u64().map_or_else(|| "-".into(), span_ms));
            }
            rows.push(row);
        }
    }
    if rows.is_empty() { String::new() } else { format!("\n\n{}", HANDLERS.text(columns, &rows)) }
}

pub fn to_json(queue: &QueueStatus) -> Value {
    json!({
        "name": queue.name,
        "available": queue.available,
        "running": queue.running,
        "scheduled": queue.scheduled,
        "retryable": queue.retryable,
        "blocked": queue.count(JobState::Blocked),
        "suspended": queue.count(JobState::Suspended),
        "completed": queue.completed,
        "cancelled": queue.cancelled,
        "discarded": queue.discarded,
        "paused": queue.paused,
    })
}

/// The table, and below it the blocked and suspended jobs, which most queues do not have.
pub fn table(queues: &[Value], columns: Option<usize>) -> String {
    let row = |queue: &Value| {
        let mut row = TABLE.row(queue);
        if let Some(groups) = queue["groups"].as_array() {
            row.set("name", row.cell("name") + &in_groups(groups));
        }
        row
    };
    let mut text = TABLE.text(columns, &queues.iter().map(row).collect::<Vec<_>>());
    for queue in queues {
        for state in ["blocked", "suspended"].into_iter().filter(|state| queue[state].as_u64() > Some(0)) {
            text += &format!("\n{}: {} {state}", plain(queue["name"].as_str().unwrap_or_default()), queue[state]);
        }
    }
    text
}

/// Reads the queues of a group from its leader, or else from the replica that is furthest.
async fn of_group(target: &Target, view: &View, group: GroupId) -> Result<BTreeMap<String, QueueStatus>, Failure> {
    let rank = |row: &Row| {
        let status = row.status.as_ref()?;
        match status.groups.get(group.position()) {
            Some(own) => own.voters.contains(&status.node).then_some((own.term, own.leader == status.node, own.commit)),
            None => (status.node == view.most_applied()?.node).then(Default::default),
        }
    };
    let row = view.rows.iter().filter(|row| rank(row).is_some()).max_by_key(|row| rank(row));
    let row = row.ok_or_else(|| format!("no replica of group {} answers", group.0))?;
    let queues = one_node::queues(&target.credentials, &row.member.api, group).await;
    let queues = queues.map_err(|error| format!("{}: {}", row.name(), one_node::why(&error)))?;
    Ok(queues.into_iter().map(|queue| (queue.name.clone(), queue)).collect())
}

/// Reads the queues of all groups.
pub(crate) async fn all(target: &Target, view: &View) -> Result<BTreeMap<String, Partitions>, Failure> {
    let mut queues: BTreeMap<String, Partitions> = BTreeMap::new();
    for group in GroupSet::all(view.statuses().map(|status| status.groups.len()).fold(1, usize::max)).iter() {
        for (name, part) in of_group(target, view, group).await? {
            queues.entry(name).or_default().insert(group, part);
        }
    }
    Ok(queues)
}

/// Adds up the counts of the partitions of a queue.
pub(crate) fn sum(name: &str, parts: &Partitions) -> Value {
    let paused = parts.values().any(|part| part.paused);
    to_json(&QueueStatus::new(name.to_owned(), paused, |state| parts.values().map(|part| part.count(state)).sum()))
}

/// Describes a queue with its handlers. Percentiles do not add up, so each partition keeps its rows of handlers.
fn details(name: &str, parts: &Partitions, has_groups: bool, now_ms: u64) -> Value {
    let (mut queue, mut handlers) = (sum(name, parts), Vec::new());
    for (group, part) in parts {
        for figures in &part.handlers {
            let mut handler = handler_to_json(figures, now_ms);
            if has_groups {
                handler["group"] = json!(group.0);
            }
            handlers.push(handler);
        }
    }
    queue["handlers"] = Value::Array(handlers);
    if has_groups {
        queue["groups"] = parts.keys().map(|group| group.0).collect();
    }
    queue
}

async fn list(target: &Target, out: &Out) -> Result<(), Failure> {
    let view = View::gather(target).await.reached()?;
    let queues = all(target, &view).await?;
    let now_ms = view.most_applied().map_or(0, |status| status.at_ms);
    let has_groups = !view.groups().is_empty();
    let queues: Vec<Value> = queues.iter().map(|(name, parts)| details(name, parts, has_groups, now_ms)).collect();
    out.print(&json!({ "queues": queues }), || table(&queues, out.columns) + &handlers(&queues, out.columns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partitioned_queue_names_its_groups() {
        let part = QueueStatus { handlers: vec![HandlerFigures::default()], ..QueueStatus::default() };
        let parts = Partitions::from([(GroupId(2), part.clone()), (GroupId(3), part)]);
        let queues = [details("hot", &parts, true, 0)];
        assert_eq!(queues[0]["groups"], json!([2, 3]));
        let text = table(&queues, None) + &handlers(&queues, None);
        assert!(["hot (g2,g3)", "hot (g2)", "hot (g3)"].into_iter().all(|label| text.contains(label)), "{text}");
        assert!(!details("hot", &parts, false, 0).to_string().contains("group"));
    }
}
