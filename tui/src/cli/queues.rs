//! `queues`: the jobs of each queue by state, and which queues are paused.

use std::collections::BTreeMap;

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    groups::GroupSet,
    ids::GroupId,
    wire::{HandlerFigures, QueueStatus},
};
use serde_json::{Value, json};

use super::Out;
use crate::{
    cluster::{Row, Target, View, ask},
    failure::Failure,
    plain::plain,
    text::{Table, span_ms},
};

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
            row[0] = plain(queue["name"].as_str().unwrap_or_default());
            for (column, field) in [2, 5, 6, 7, 8].map(|column| (column, HANDLERS.columns[column].1)) {
                row[column] = handler[field].as_u64().map_or_else(|| "-".into(), span_ms);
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
    let mut text = TABLE.of(columns, queues);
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
    let queues = ask::queues(&target.credentials, &row.member.api, group).await.map_err(|error| ask::why(&error))?;
    Ok(queues.into_iter().map(|queue| (queue.name.clone(), queue)).collect())
}

/// Reads the queues of all groups.
pub(super) async fn all(target: &Target, view: &View) -> Result<BTreeMap<String, QueueStatus>, Failure> {
    let mut queues: BTreeMap<String, QueueStatus> = BTreeMap::new();
    for group in GroupSet::all(view.statuses().map(|status| status.groups.len()).fold(1, usize::max)).iter() {
        for (name, part) in of_group(target, view, group).await? {
            // The counts of partitions add up. Their percentiles do not, so each keeps its rows of handlers.
            let known = queues.remove(&name).unwrap_or_default();
            let sum = QueueStatus::new(name.clone(), known.paused || part.paused, |state| {
                known.count(state) + part.count(state)
            });
            queues.insert(name, QueueStatus { handlers: [known.handlers, part.handlers].concat(), ..sum });
        }
    }
    Ok(queues)
}

pub async fn list(target: &Target, out: Out) -> Result<(), Failure> {
    let view = View::gather(target).await.reached()?;
    let queues = all(target, &view).await?;
    let now_ms = view.most_applied().map_or(0, |status| status.at_ms);
    let with_handlers = |queue: &QueueStatus| {
        let mut json = to_json(queue);
        json["handlers"] = queue.handlers.iter().map(|figures| handler_to_json(figures, now_ms)).collect();
        json
    };
    let queues: Vec<Value> = queues.values().map(with_handlers).collect();
    out.print(&json!({ "queues": queues }), || table(&queues, out.columns) + &handlers(&queues, out.columns))
}
