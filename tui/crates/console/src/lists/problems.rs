//! The cluster's problems. Each row links to the list where the user can see and act on the affected object.

use raftdeck_admin::problems;
pub(crate) use raftdeck_admin::problems::list::{row_id, tone};
use raftdeck_cluster::{
    diagnosis::{Finding, Kind, Object},
    world::events::filter::{FieldType, Fields, Filter},
};
use raftdeck_shared::query::Query;
use raftdeck_types::JobState;

use super::{
    declaration::{List, ListAction, bind, column},
    errors, faults, groups, jobs, limits, nodes, queues, schedules,
    source::LocalData,
    throttled, users, workers,
};

/// Lets filters use the `cause` field. It has no column, because cause names are meant for scripts.
const CAUSE: Fields = &[("cause", FieldType::Any)];

pub(crate) const LIST: List = List {
    name: "problems",
    about: "what is wrong, since when, and what to do",
    view: "problems",
    columns: &[column("object", 0), column("severity", 2), column("for", 0), column("problem", 0)],
    fields: CAUSE,
    local_rows: Some(|LocalData { world, .. }| world.problems().iter().map(problems::list::row).collect()),
    details: &["remedy", "problem", "effects"],
    empty: "no problems",
    open: Some(ListAction::Follow),
    actions: &[bind(&["f"], "fix", "run the command of the remedy, after its preview", ListAction::Remedy)],
    ..List::DEFAULT
};

/// The target of a jump to another list.
#[derive(Debug)]
pub(crate) struct Destination {
    pub(crate) list: &'static List,
    pub(crate) filter: Filter,
    /// The id of the row to put the cursor on.
    pub(crate) row: Option<String>,
}

impl Destination {
    pub(crate) fn filtered(list: &'static List, filter: Filter) -> Destination {
        Destination { list, filter, row: None }
    }

    fn unfiltered(list: &'static List) -> Destination {
        Destination::filtered(list, Filter::default())
    }

    fn row(list: &'static List, id: &str) -> Destination {
        Destination { row: Some(id.to_owned()), ..Destination::unfiltered(list) }
    }

    /// Returns the list, and the filter or row in it, that shows what the problem is about.
    pub(crate) fn for_problem(finding: &Finding) -> Destination {
        let of_handler = |list, states: &[JobState]| {
            let query = Query::default().in_states(states).in_queues([&*finding.queue]).of_handler(&finding.handler);
            Destination::filtered(list, Filter::of_query(query))
        };
        match (finding.kind, &finding.object) {
            (Kind::FaultInjected, _) => Destination::unfiltered(&faults::LIST),
            (Kind::HandlerFailing | Kind::JobsDiscarded | Kind::PoisonJob, _) => of_handler(&errors::LIST, &[]),
            (Kind::HeldByKeys, _) => Destination::filtered(&throttled::LIST, Filter::of_value("queue", &finding.queue)),
            (Kind::JobStuck, _) => of_handler(&jobs::LIST, &[JobState::Running]),
            (Kind::NoWorker | Kind::Backlog, _) => of_handler(&jobs::LIST, &[JobState::Available]),
            (Kind::WorkerLost, _) => Destination::unfiltered(&workers::LIST),
            (Kind::Throttled | Kind::QueueFull, _) => Destination::row(&limits::LIST, &finding.queue),
            (_, Object::Queue(name)) => Destination::row(&queues::LIST, name),
            (_, Object::Schedule(name)) => Destination::row(&schedules::LIST, name),
            (_, Object::Worker(name)) => Destination::row(&workers::LIST, name),
            (_, Object::User(name)) => Destination::row(&users::LIST, name),
            (_, Object::Node(name)) => Destination::row(&nodes::LIST, name),
            (_, Object::Cluster) if finding.groups.is_empty() => Destination::unfiltered(&nodes::LIST),
            (_, Object::Cluster) => Destination::unfiltered(&groups::LIST),
        }
    }
}
