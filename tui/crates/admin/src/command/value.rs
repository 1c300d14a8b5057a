//! Type erasure for command arguments, so that commands of different types can be handled uniformly.

use std::{any::Any, fmt::Debug, sync::Arc};

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::ids::GroupId;

use super::{
    change::{Adjustable, Change, Risk, Statuses},
    context::Context,
    execute::{Execute, Outcome},
    planned::{ErasedPlan, Step},
};
use crate::failure::Failure;

/// Type-erased [`Change::Facts`].
pub(crate) type Facts = Arc<dyn Any + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Value {
    Read(Arc<dyn AnyRead>),
    Change(Arc<dyn AnyChange>),
}

impl Value {
    pub(crate) fn subject(&self) -> Option<&str> {
        match self {
            Value::Read(_) => None,
            Value::Change(change) => change.subject(),
        }
    }

    /// Returns a copy that acts on `group`, if the command takes a group and doesn't name one.
    pub(crate) fn in_group(&self, group: GroupId) -> Option<Value> {
        match self {
            Value::Read(read) => read.in_group(group),
            Value::Change(change) => {
                let mut change = change.copy();
                let option = change.adjustable().group?;
                *option = option.default_to(group)?;
                Some(Value::Change(change.into()))
            }
        }
    }

    /// Lets `edit` read or set the adjustable arguments. Edits a copy, so commands that share the value are unaffected.
    pub(crate) fn adjust<T>(&mut self, edit: impl FnOnce(Adjustable<'_>) -> T) -> T {
        let Value::Change(shared) = self else { return edit(Adjustable::default()) };
        let mut change = shared.copy();
        let result = edit(change.adjustable());
        *shared = change.into();
        result
    }
}

/// The object-safe form of [`Execute`].
pub(crate) trait AnyRead: Send + Sync {
    fn in_group(&self, group: GroupId) -> Option<Value>;
    fn run<'a>(&'a self, context: &'a Context) -> Step<'a, Outcome>;
}

impl<C: Execute> AnyRead for C {
    fn in_group(&self, group: GroupId) -> Option<Value> {
        Some(Value::Read(Arc::new(Execute::in_group(self, group)?)))
    }

    fn run<'a>(&'a self, context: &'a Context) -> Step<'a, Outcome> {
        Box::pin(Execute::run(self, context))
    }
}

/// The object-safe form of [`Change`].
pub(crate) trait AnyChange: Debug + Send + Sync {
    fn copy(&self) -> Box<dyn AnyChange>;
    fn adjustable(&mut self) -> Adjustable<'_>;
    fn statuses(&self) -> Statuses;
    fn risk(&self) -> Risk;
    fn subject(&self) -> Option<&str>;
    fn check_in_console(&self, cluster: &Snapshot) -> Result<(), Failure>;
    fn read<'a>(&'a self, context: &'a Context) -> Step<'a, Facts>;

    /// Returns true if `facts` has the type that `read` returns. Facts that haven't been read yet are `()`.
    fn can_plan_with(&self, facts: &Facts) -> bool;

    fn plan(&self, cluster: &Snapshot, facts: &Facts) -> Result<ErasedPlan<'_>, Failure>;
}

impl<C: Change> AnyChange for C {
    fn copy(&self) -> Box<dyn AnyChange> {
        Box::new(self.clone())
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Change::adjustable(self)
    }

    fn statuses(&self) -> Statuses {
        C::STATUSES
    }

    fn risk(&self) -> Risk {
        Change::risk(self)
    }

    fn subject(&self) -> Option<&str> {
        Change::subject(self)
    }

    fn check_in_console(&self, cluster: &Snapshot) -> Result<(), Failure> {
        Change::check_in_console(self, cluster)
    }

    fn read<'a>(&'a self, context: &'a Context) -> Step<'a, Facts> {
        Box::pin(async move { Ok(Arc::new(Change::read(self, context).await?) as Facts) })
    }

    fn can_plan_with(&self, facts: &Facts) -> bool {
        facts.is::<C::Facts>()
    }

    fn plan(&self, cluster: &Snapshot, facts: &Facts) -> Result<ErasedPlan<'_>, Failure> {
        let facts = facts.downcast_ref().expect("a change is planned only with the facts that it has read");
        let (plan, preview) = Change::plan(self, cluster, facts)?;
        Ok(ErasedPlan {
            preview,
            apply: Box::new(move |context| Box::pin(async move { self.apply(plan, &context).await })),
        })
    }
}
