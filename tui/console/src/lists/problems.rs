//! The problems of the cluster. Each leads to the list that has its object and its actions.

pub(crate) use raftdeck_control::read::problems::{row_id, tone};
use raftdeck_control::{
    cluster::diagnosis::{Finding, Kind, Object},
    read::problems,
};
use raftdeck_shared::query::Query;
use raftdeck_types::JobState;

use super::{
    declaration::{Does, List, on},
    row::Row,
    source::Known,
};

pub(crate) const LIST: List = List {
    name: "problems",
    about: "what is wrong, since when, and what to do",
    view: "problems",
    columns: problems::COLUMNS,
    known: Some(|Known { world, .. }| {
        world.problems().iter().map(|finding| with_destination(&problems::row(finding), finding)).collect()
    }),
    details: &["remedy", "problem", "effects"],
    empty: "no problems",
    open: Some(Does::Follow),
    actions: &[on(&["f"], "fix", "run the command of the remedy, after its preview", Does::Remedy)],
    ..List::PLAIN
};

/// Adds the arguments of [`Does::Follow`].
fn with_destination(row: &Row, finding: &Finding) -> Row {
    let to = |list: &str| row.clone().argument("list", Some(list));
    let jobs = |state: JobState| {
        let query = Query::default().in_states(&[state]).in_queues([&*finding.queue]).of_handler(&finding.handler);
        to("jobs").argument("filter", Some(query))
    };
    match (finding.kind, &finding.object) {
        (Kind::FaultInjected, _) => to("faults"),
        (Kind::HandlerFailing | Kind::JobsDiscarded | Kind::PoisonJob, _) => to("errors")
            .argument("filter", Some(Query::default().in_queues([&*finding.queue]).of_handler(&finding.handler))),
        (Kind::HeldByKeys, _) => to("throttled").argument("filter", Some(format!("queue:{}", finding.queue))),
        (Kind::JobStuck, _) => jobs(JobState::Running),
        (Kind::NoWorker | Kind::Backlog, _) => jobs(JobState::Available),
        (Kind::WorkerLost, _) => to("workers"),
        (Kind::Throttled | Kind::QueueFull, _) => to("limits").argument("row", Some(&finding.queue)),
        (_, Object::Queue(name)) => to("queues").argument("row", Some(name)),
        (_, Object::Schedule(name)) => to("schedules").argument("row", Some(name)),
        (_, Object::Worker(name)) => to("workers").argument("row", Some(name)),
        (_, Object::User(name)) => to("users").argument("row", Some(name)),
        (_, Object::Node(name)) => to("nodes").argument("row", Some(name)),
        (_, Object::Cluster) if finding.groups.is_empty() => to("nodes"),
        (_, Object::Cluster) => to("groups"),
    }
}
