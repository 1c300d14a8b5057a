//! `limit`: how many jobs of a queue run, start or wait.

use clap::Args;
use raftdeck_shared::wire::{QueueLimits, Rate, SetLimitsRequest};
use serde_json::json;

use crate::{
    cluster::CALL_TIMEOUT,
    commands::{
        condition::Condition,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
        merge::Merge,
        preview::{Bound, BoundPreview, Difference, Preview},
    },
    failure::Failure,
    read::{
        Reader,
        limits::{UNLIMITED, describe_limits, limit_values, of_queue},
    },
    text::{duration, ms},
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
    /// Report a problem if jobs wait longer than this for a worker, or `unlimited` [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = max_wait_ms)]
    max_wait: Option<u64>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["running", "rate", "running_per_key", "rate_per_key", "waiting", "max_wait", "merge"])]
    none: bool,
    #[command(flatten)]
    merge: Merge,
    #[arg(skip)]
    condition: Condition<QueueLimits>,
}

impl Limit {
    /// Returns the limits that the queue has afterwards.
    fn applied_to(&self, old: &QueueLimits) -> Result<QueueLimits, Failure> {
        let named = self.named()?;
        if !self.merge.is_set {
            return Ok(named);
        }
        Ok(QueueLimits {
            queue: named.queue,
            running: named.running.or(old.running),
            rate: named.rate.or(old.rate),
            running_per_key: named.running_per_key.or(old.running_per_key),
            rate_per_key: named.rate_per_key.or(old.rate_per_key),
            waiting: named.waiting.or(old.waiting),
            max_wait_ms: named.max_wait_ms.or(old.max_wait_ms),
        })
    }

    fn named(&self) -> Result<QueueLimits, Failure> {
        let limits = QueueLimits {
            queue: self.queue.clone(),
            running: self.running,
            rate: self.rate,
            running_per_key: self.running_per_key,
            rate_per_key: self.rate_per_key,
            waiting: self.waiting,
            max_wait_ms: self.max_wait,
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

fn max_wait_ms(text: &str) -> Result<u64, String> {
    match duration(text).map(ms) {
        Ok(ms @ 1_000..) => Ok(ms),
        _ if matches!(text, UNLIMITED | "none") => Ok(0),
        _ => Err("expected a duration of at least 1s, such as 30m, or `unlimited`".into()),
    }
}

impl Execute for Limit {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let reader = Reader::of(&context.target()?)?;
        let limits =
            if self.merge.is_set { self.applied_to(&of_queue(&reader, &self.queue).await?)? } else { self.named()? };
        let now = describe_limits(&limits);
        let request = SetLimitsRequest { limits: Some(limits), session: None };
        self.condition.check(&format!("the limits of queue {}", self.queue), of_queue(&reader, &self.queue)).await?;
        let reply = reader.client.call(request, CALL_TIMEOUT).await?;
        let json = json!({ "queue": self.queue, "changed": reply.changed, "index": reply.index });
        let what = match (reply.changed, self.none) {
            (false, true) => "has no limits".to_owned(),
            (true, true) => "has no limits any more".to_owned(),
            (false, false) => format!("has these limits already\n{now}"),
            (true, false) => format!("has these limits now, and no others\n{now}"),
        };
        Ok(Outcome::new(&json, format!("queue {} {what}", self.queue)))
    }
}

impl BoundPreview for Limit {
    fn is_guarded(&self) -> bool {
        true
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = of_queue(&Reader::of(&context.target()?)?, &self.queue).await?;
        let new = self.applied_to(&old)?;
        let question = format!("{} the limits of queue {}?", if self.none { "Remove" } else { "Set" }, self.queue);
        let mut preview = Preview {
            note: "Running jobs continue.".into(),
            undo: "set the old limits".into(),
            ..Preview::new(question, describe_limits(&old), describe_limits(&new))
        };
        if old != QueueLimits::default() {
            preview.changes = Difference::between(limit_values(&old), limit_values(&new));
        }
        if !self.none {
            preview.warnings = Merge::lifted_limits(&preview.changes);
        }
        Ok(Bound::to(preview, Limit { condition: Condition::Unchanged(old), ..self.clone() }))
    }
}
