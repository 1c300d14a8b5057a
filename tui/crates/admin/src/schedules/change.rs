//! The commands that act on an existing schedule. Each sends one `ChangeSchedule` request.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::ClientError,
    states,
    wire::{self, ChangeScheduleRequest, ScheduleReply, TimeRange, change_schedule_request::Change as ScheduleChange},
};
use raftdeck_text::values;
use tonic::Code;

use super::{
    output::{describe, outcome},
    stored::{Definition, checked_client, existing, no_such_schedule},
};
use crate::{
    command::{
        ActionKind, Change, Context, ForRows, Impact, Outcome, Preview, Risk, Roles, SelectedRows, Statuses, roles,
        words,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
    jobs::text::count_jobs,
};

#[derive(Clone, Debug, Args)]
pub struct Pause {
    /// Name of the schedule
    name: String,
    /// Reason for the pause
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    note: String,
}

impl Change for Pause {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<wire::ScheduleStatus>;
    type Plan = Option<Definition>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(existing(context, &self.name)).await
    }

    fn plan(&self, _: &Snapshot, status: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(status) = status else { return Ok((None, Preview::default())) };
        let after = "its times are left out until it is resumed";
        let preview = Preview::new(format!("Pause schedule {}?", self.name), describe(status), after);
        Ok((Some(status.schedule.clone()), preview))
    }

    async fn apply(&self, previewed: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let reply = change(context, &self.name, previewed, ScheduleChange::Pause(self.note.clone())).await?;
        Ok(change_outcome(&self.name, &reply, if reply.changed { "paused" } else { "is already paused" }))
    }
}

impl ForRows for Pause {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Pause { name: selected_rows.schedule()?, note: String::new() })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.name], &[])
    }
}

#[derive(Clone, Debug, Args)]
pub struct Resume {
    /// Name of the schedule
    name: String,
}

impl Change for Resume {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<wire::ScheduleStatus>;
    type Plan = Option<Definition>;

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(existing(context, &self.name)).await
    }

    fn plan(&self, _: &Snapshot, status: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(status) = status else { return Ok((None, Preview::default())) };
        let after = "its next times get jobs again";
        let preview = Preview::new(format!("Resume schedule {}?", self.name), describe(status), after);
        Ok((Some(status.schedule.clone()), preview))
    }

    async fn apply(&self, previewed: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let reply = change(context, &self.name, previewed, ScheduleChange::Resume(true)).await?;
        Ok(change_outcome(&self.name, &reply, if reply.changed { "resumed" } else { "is not paused" }))
    }
}

impl ForRows for Resume {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Resume { name: selected_rows.schedule()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.name], &[])
    }
}

#[derive(Clone, Debug, Args)]
pub struct Remove {
    /// Name of the schedule
    name: String,
}

impl Change for Remove {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<wire::ScheduleStatus>;
    type Plan = Option<Definition>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(existing(context, &self.name)).await
    }

    fn plan(&self, _: &Snapshot, status: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(status) = status else { return Ok((None, Preview::default())) };
        let after = "the schedule and its history are gone; its jobs stay";
        let preview = Preview::new(format!("Remove schedule {}?", self.name), describe(status), after);
        Ok((Some(status.schedule.clone()), preview))
    }

    async fn apply(&self, previewed: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let reply = change(context, &self.name, previewed, ScheduleChange::Remove(true)).await?;
        Ok(change_outcome(&self.name, &reply, "removed"))
    }
}

impl ForRows for Remove {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Remove { name: selected_rows.schedule()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.name], &[])
    }
}

#[derive(Clone, Debug, Args)]
pub struct RunNow {
    /// Name of the schedule
    name: String,
}

impl Change for RunNow {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<wire::ScheduleStatus>;
    type Plan = Option<Definition>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(existing(context, &self.name)).await
    }

    fn plan(&self, _: &Snapshot, status: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(status) = status else { return Ok((None, Preview::default())) };
        let after = effect_of_run(status);
        let preview = Preview::new(format!("Run schedule {} now?", self.name), describe(status), after);
        Ok((Some(status.schedule.clone()), preview))
    }

    async fn apply(&self, previewed: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let request = ChangeScheduleRequest { name: self.name.clone(), run: true, ..Default::default() };
        let reply = send(context, previewed, request).await?;
        // If the schedule's last job was waiting for a retry, the node may retry it instead of submitting a new job.
        let verb = if reply.submitted == 0 { "retried" } else { "submitted" };
        Ok(change_outcome(&self.name, &reply, &format!("{verb} job {}", reply.job())))
    }
}

impl ForRows for RunNow {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(RunNow { name: selected_rows.schedule()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.name], &[])
    }
}

/// Predicts the effect of a manual run, which depends on whether the schedule's last job has finished.
fn effect_of_run(status: &wire::ScheduleStatus) -> String {
    let overlap = status.schedule.as_ref().map_or("", |schedule| &schedule.overlap);
    let last = status.last_job();
    match states::from_number(status.last_state).filter(|state| !state.is_final()) {
        Some(_) if status.last_superseded => format!("job {last} is cancelled, and a new one is submitted"),
        Some(_) if status.run_retries_last => format!("job {last} is retried now, and no new one is submitted"),
        Some(state) => format!("job {last} is still {state}, so --overlap {overlap} applies to the new run"),
        None => "one job is submitted; the next times stay".into(),
    }
}

#[derive(Clone, Debug, Args)]
pub struct Backfill {
    /// Name of the schedule
    name: String,
    /// Start of the time range: RFC 3339 or unix milliseconds
    #[arg(long, value_name = "TIME", value_parser = raftdeck_shared::moment::parse)]
    from: u64,
    /// End of the time range [default: now]
    #[arg(long, value_name = "TIME", value_parser = raftdeck_shared::moment::parse)]
    to: Option<u64>,
}

#[derive(Debug)]
pub struct BackfillFacts {
    status: Option<wire::ScheduleStatus>,
    read_at_ms: u64,
}

#[derive(Debug)]
pub struct BackfillPlan {
    range: TimeRange,
    previewed: Option<Definition>,
    /// The end of the range as the preview shows it, which is never later than the time of the preview.
    previewed_until_ms: u64,
}

impl Change for Backfill {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = BackfillFacts;
    type Plan = BackfillPlan;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let status = context.for_preview(existing(context, &self.name)).await?;
        Ok(BackfillFacts { status, read_at_ms: values::now_ms() })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let range = TimeRange { from_ms: self.from, until_ms: self.to.unwrap_or(u64::MAX) };
        if range.from_ms > range.until_ms {
            return Err("the start of the backfill is after its end".into());
        }
        let previewed_until_ms = range.until_ms.min(facts.read_at_ms);
        let mut preview = Preview::default();
        if let Some(status) = &facts.status {
            let [from, until] = [range.from_ms, previewed_until_ms].map(values::date_time);
            let after = format!("each of its times from {from} to {until} UTC has a job");
            preview = Preview::new(format!("Backfill schedule {}?", self.name), describe(status), after);
        }
        let previewed = facts.status.as_ref().map(|status| status.schedule.clone());
        Ok((BackfillPlan { range, previewed, previewed_until_ms }, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let mut range = plan.range;
        // Stop at the time shown in the preview, so that runs that came due while the user was confirming get no job.
        if context.is_confirmed() {
            range.until_ms = plan.previewed_until_ms;
        }
        let reply = change(context, &self.name, plan.previewed, ScheduleChange::Backfill(range)).await?;
        Ok(change_outcome(&self.name, &reply, &format!("submitted {}", count_jobs(reply.submitted))))
    }
}

async fn change(
    context: &Context,
    name: &str,
    previewed: Option<Definition>,
    change: ScheduleChange,
) -> Result<ScheduleReply, Failure> {
    let request = ChangeScheduleRequest { name: name.to_owned(), change: Some(change), ..Default::default() };
    send(context, previewed, request).await
}

/// Sends the request. `previewed` is the definition that the preview was based on. If the user confirmed that preview
/// and the schedule has changed since, this fails instead.
async fn send(
    context: &Context,
    previewed: Option<Definition>,
    request: ChangeScheduleRequest,
) -> Result<ScheduleReply, Failure> {
    let name = request.name.clone();
    let client = checked_client(context, &name, previewed).await?;
    match client.call(request, CALL_TIMEOUT).await {
        Err(ClientError::Refused { code: Code::NotFound, .. }) => Err(no_such_schedule(context, &client, &name).await),
        reply => Ok(reply?),
    }
}

fn change_outcome(name: &str, reply: &ScheduleReply, what: &str) -> Outcome {
    outcome(name, reply, what, reply.next_ms.as_slice())
}
