//! The declaration of a task.

use crate::wire;

/// A handler's name, with its queue, its job options and its arguments. See [`Worker::task`](super::Worker::task).
///
/// # Examples
///
/// ```
/// use raftdeck_shared::{wire::NewJob, worker::Task};
///
/// let options = NewJob { queue: "payments".into(), max_attempts: Some(1), ..NewJob::default() };
/// let charge = Task::new("charge", options).argument("order", "u64").argument_or("currency", "String", r#""EUR""#);
/// ```
#[derive(Clone, Debug)]
pub struct Task {
    pub(super) name: String,
    pub(super) declared: wire::Task,
}

impl Task {
    /// Jobs of this name get the queue and the options that their submits leave out.
    #[must_use]
    pub fn new(name: &str, options: wire::NewJob) -> Task {
        let job = Some(wire::NewJob { handler: name.to_owned(), ..options });
        Task { name: name.to_owned(), declared: wire::Task { job, ..wire::Task::default() } }
    }

    /// Adds a field of the payload, which is a JSON object. The cluster shows the arguments, but does not check them.
    #[must_use]
    pub fn argument(self, name: &str, type_name: &str) -> Task {
        self.argument_or(name, type_name, "")
    }

    /// Adds an argument that has a default, which is given as JSON.
    #[must_use]
    pub fn argument_or(mut self, name: &str, type_name: &str, default: &str) -> Task {
        self.declared.arguments.push(wire::Argument {
            name: name.to_owned(),
            r#type: type_name.to_owned(),
            optional: !default.is_empty(),
            default: default.to_owned(),
        });
        self
    }
}
