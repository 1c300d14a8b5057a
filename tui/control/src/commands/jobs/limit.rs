//! `limit`: how many jobs of a queue run, start or wait.

use clap::Args;
use raftdeck_shared::{
    client::Client,
    wire::{QueueLimits, Rate, SetLimitsRequest},
};
use serde_json::json;

use crate::{
    cluster::CALL_WITHIN,
    commands::{
        cluster::Cluster,
        condition::Condition,
        execute::{ActionKind, Bound, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    },
    failure::Failure,
    text::{duration, ms, schedules::describe_limits},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Limit {
    /// Name of the queue; it need not exist yet
    queue: String,
    /// Maximum number of running jobs
    #[arg(long, value_name = "N")]
    running: Option<u32>,
    /// Rate limit for starting jobs, such as 100/1m
    #[arg(long, value_name = "N/DURATION", value_parser = rate)]
    rate: Option<Rate>,
    /// Maximum number of running jobs per ordering key [default: 1]
    #[arg(long, value_name = "N")]
    running_per_key: Option<u32>,
    /// Rate limit per ordering key
    #[arg(long, value_name = "N/DURATION", value_parser = rate)]
    rate_per_key: Option<Rate>,
    /// Maximum number of waiting jobs; further submits are refused
    #[arg(long, value_name = "N")]
    waiting: Option<u32>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["running", "rate", "running_per_key", "rate_per_key", "waiting"])]
    none: bool,
    #[arg(skip)]
    condition: Condition<QueueLimits>,
}

impl Limit {
    async fn current(&self, client: &Client) -> Result<QueueLimits, Failure> {
        let queues = client.limits(CALL_WITHIN).await?.queues;
        Ok(queues.into_iter().find(|limits| limits.queue == self.queue).unwrap_or_default())
    }

    fn limits(&self) -> Result<QueueLimits, Failure> {
        let limits = QueueLimits {
            queue: self.queue.clone(),
            running: self.running,
            rate: self.rate,
            running_per_key: self.running_per_key,
            rate_per_key: self.rate_per_key,
            waiting: self.waiting,
        };
        if !self.none && limits == (QueueLimits { queue: self.queue.clone(), ..QueueLimits::default() }) {
            return Err(Failure::Usage("expected a limit such as --running 5, or --none to remove all".into()));
        }
        Ok(limits)
    }
}

fn rate(text: &str) -> Result<Rate, String> {
    let period = |text: &str| duration(text).or_else(|_| duration(&format!("1 {text}"))).ok();
    let parts = text.split_once('/').and_then(|(jobs, per)| Some((jobs.trim().parse().ok()?, period(per)?)));
    let (jobs, period) = parts.ok_or("expected a number and a duration such as 100/1m")?;
    Ok(Rate { jobs, period_ms: ms(period) })
}

impl Execute for Limit {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn confirmation(&self) -> Confirmation {
        Confirmation::Bound
    }

    fn preview(&self, _: &Cluster) -> Result<Preview, Failure> {
        self.limits()?;
        Ok(Preview::default())
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Limit>, Failure> {
        let old = self.current(&context.target()?.client_of_caller()?).await?;
        let preview = Preview {
            question: format!("{} the limits of queue {}?", if self.none { "Remove" } else { "Set" }, self.queue),
            now: describe_limits(&old),
            after: describe_limits(&self.limits()?),
            note: "Running jobs continue.".into(),
            undo: "set the old limits".into(),
            ..Preview::default()
        };
        Ok(Bound { preview, command: Limit { condition: Condition::Unchanged(old), ..self.clone() } })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.client_of_caller()?;
        let request = SetLimitsRequest { limits: Some(self.limits()?), session: None };
        self.condition.check(&format!("the limits of queue {}", self.queue), self.current(&client)).await?;
        let reply = client.call(request, CALL_WITHIN).await?;
        let json = json!({ "queue": self.queue, "changed": reply.changed, "index": reply.index });
        let what = match (reply.changed, self.none) {
            (false, _) => "has these limits already",
            (true, true) => "has no limits any more",
            (true, false) => "has these limits now, and no others",
        };
        Ok(Outcome::new(&json, format!("queue {} {what}", self.queue)))
    }
}
