//! The problems of the cluster. Each leads to the list that has its object and its actions.

use raftdeck_control::cluster::diagnosis::{Finding, Kind, Object, Severity};
use raftdeck_shared::query::Query;
use raftdeck_types::JobState;

use super::{
    declaration::{Does, List},
    row::{Row, Value},
    source::Known,
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "problems",
    about: "what is wrong, since when, and what to do",
    view: "problems",
    columns: &[("object", 0), ("severity", 2), ("for", 0), ("cause", 1), ("problem", 0)],
    known: Some(|Known { world, .. }| world.problems().iter().map(row).collect()),
    empty: "no problems",
    open: Some(Does::Follow),
    ..List::PLAIN
};

pub(crate) fn tone(finding: &Finding) -> Tone {
    match finding.severity() {
        Severity::Warning => Tone::Warn,
        Severity::Critical => Tone::Bad,
    }
}

pub(crate) fn row_id(finding: &Finding) -> String {
    format!("{} {} {}", finding.kind.name(), finding.object, finding.handler)
}

fn row(finding: &Finding) -> Row {
    let effects = Vec::from_iter(finding.effects.iter().map(|effect| format!("{}: {}", effect.object, effect.detail)));
    let groups = Vec::from_iter(finding.groups.iter().map(|group| format!("g{group}")));
    let row = Row::new(&row_id(finding))
        .toned("object", finding.object.to_string(), tone(finding))
        .toned("severity", finding.severity().name(), tone(finding))
        .field("for", finding.since_ms.map(Value::Age))
        .field("since", finding.since_ms.map(Value::Time))
        .field("cause", finding.kind.name())
        .field("problem", &*finding.detail)
        .toned("remedy", finding.remedy(), Tone::Key)
        .field("effects", effects.join("\n"))
        .field("groups", groups.join(" "))
        .field("seen from", finding.seen_from.join(" "));
    with_destination(&row, finding)
}

/// Adds the arguments of [`Does::Follow`].
fn with_destination(row: &Row, finding: &Finding) -> Row {
    let to = |list: &str| row.clone().argument("list", Some(list));
    let jobs = |state: JobState| {
        let query = Query::default().in_states(&[state]).in_queues([&*finding.queue]).of_handler(&finding.handler);
        to("jobs").argument("filter", Some(query))
    };
    match (finding.kind, &finding.object) {
        (Kind::FaultInjected, _) => to("faults"),
        (Kind::HandlerFailing, _) => to("errors")
            .argument("filter", Some(Query::default().in_queues([&*finding.queue]).of_handler(&finding.handler))),
        (Kind::HeldByKeys, _) => to("waits").argument("filter", Some(format!("queue:{}", finding.queue))),
        (Kind::JobStuck, _) => jobs(JobState::Running),
        (Kind::NoWorker | Kind::Backlog, _) => jobs(JobState::Available),
        (Kind::WorkerLost, _) => to("workers"),
        (Kind::Throttled | Kind::QueueFull, _) => to("limits").argument("row", Some(&finding.queue)),
        (_, Object::Queue(name)) => to("queues").argument("row", Some(name)),
        (_, Object::Schedule(name)) => to("schedules").argument("row", Some(name)),
        (_, Object::Node(name)) => to("nodes").argument("row", Some(name)),
        (_, Object::Cluster) if finding.groups.is_empty() => to("nodes"),
        (_, Object::Cluster) => to("groups"),
    }
}
