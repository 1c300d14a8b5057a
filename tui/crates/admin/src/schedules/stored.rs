//! Looks up the schedule that a command is about to change.

use raftdeck_shared::{
    client::{Client, ClientError},
    plain::shown,
    wire,
};
use raftdeck_text::nearest::nearest;
use tonic::Code;

use crate::{
    command::{Condition, Context},
    connect::CALL_TIMEOUT,
    failure::Failure,
};

#[derive(Debug)]
pub(super) enum ScheduleLookup {
    Schedule(Box<wire::ScheduleStatus>),
    Absent,
}

/// The part of a schedule that must not change between confirmation and apply, or `None` if there is no such schedule.
/// It excludes the history, which grows on its own.
pub(super) type Definition = Option<wire::Schedule>;

impl ScheduleLookup {
    pub(super) fn definition(&self) -> Definition {
        match self {
            ScheduleLookup::Schedule(status) => status.schedule.clone(),
            ScheduleLookup::Absent => None,
        }
    }
}

pub(super) async fn find(client: &Client, name: &str) -> Result<ScheduleLookup, Failure> {
    let all = match client.schedules(name, CALL_TIMEOUT).await {
        Ok(reply) => reply.schedules,
        Err(ClientError::Refused { code: Code::NotFound, .. }) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let found = all.into_iter().find(|status| status.schedule.as_ref().is_some_and(|found| found.name == name));
    Ok(found.map_or(ScheduleLookup::Absent, |status| ScheduleLookup::Schedule(Box::new(status))))
}

/// Reads a schedule, and fails if it does not exist.
pub(super) async fn existing(context: &Context, name: &str) -> Result<wire::ScheduleStatus, Failure> {
    let client = context.target()?.interactive_client()?;
    match find(&client, name).await? {
        ScheduleLookup::Schedule(status) => Ok(*status),
        ScheduleLookup::Absent => Err(no_such_schedule(context, &client, name).await),
    }
}

/// Builds the error for an unknown schedule, suggesting a similar name if there is one.
pub(super) async fn no_such_schedule(context: &Context, client: &Client, name: &str) -> Failure {
    let all = context.for_hint(client.schedules("", CALL_TIMEOUT)).await.unwrap_or_default().schedules;
    let names = all.into_iter().filter_map(|status| Some(status.schedule?.name));
    let hint = nearest(name, names).map(|nearest| format!("; did you mean {nearest:?}?")).unwrap_or_default();
    format!("there is no schedule {}{hint}", shown(name)).into()
}

/// Returns a client for making the change. Fails if the schedule has changed since the user confirmed.
pub(super) async fn checked_client(
    context: &Context,
    name: &str,
    previewed: Option<Definition>,
) -> Result<Client, Failure> {
    let client = context.target()?.interactive_client()?;
    let current = async { Ok(find(&client, name).await?.definition()) };
    Condition::if_confirmed(previewed, context).check(&format!("schedule {name}"), current).await?;
    Ok(client)
}
