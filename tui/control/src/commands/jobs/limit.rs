//! `limit`: how many jobs of a queue run, start or wait.

use clap::Args;
use raftdeck_shared::wire::{QueueLimits, Rate, SetLimitsRequest};
use serde_json::json;

use crate::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Execute, Outcome, Preview},
    },
    failure::Failure,
    text::{duration, ms},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Limit {
    /// Name of the queue; it may be one that has had no job yet
    queue: String,
    /// Jobs that run at a time
    #[arg(long, value_name = "N")]
    running: Option<u32>,
    /// Jobs that start in a period, such as 100/1m
    #[arg(long, value_name = "N/DURATION", value_parser = rate)]
    rate: Option<Rate>,
    /// Jobs with the same key that run at a time [default: 1]
    #[arg(long, value_name = "N")]
    running_per_key: Option<u32>,
    /// Jobs with the same key that start in a period
    #[arg(long, value_name = "N/DURATION", value_parser = rate)]
    rate_per_key: Option<Rate>,
    /// Jobs that wait; beyond them, submits are refused
    #[arg(long, value_name = "N")]
    waiting: Option<u32>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["running", "rate", "running_per_key", "rate_per_key", "waiting"])]
    none: bool,
}

impl Limit {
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
    const KIND: ActionKind = ActionKind::Request;

    fn preview(&self, _: &Cluster) -> Result<Preview, Failure> {
        self.limits()?;
        Ok(Preview {
            question: format!("{} the limits of queue {}?", if self.none { "Remove" } else { "Set" }, self.queue),
            now: "the queue has the limits that `raftdeck limits` shows".into(),
            after: if self.none { "it has none" } else { "it has the new ones and no others" }.into(),
            note: "Running jobs continue.".into(),
            undo: "set the old limits".into(),
            ..Preview::default()
        })
    }

    async fn run(&self, target: &Target) -> Result<Outcome, Failure> {
        let request = SetLimitsRequest { limits: Some(self.limits()?), session: None };
        let reply = target.client_of_caller()?.call(request, CALL_WITHIN).await?;
        let json = json!({ "queue": self.queue, "changed": reply.changed, "index": reply.index });
        let what = match (reply.changed, self.none) {
            (false, _) => "has these limits already",
            (true, true) => "has no limits any more",
            (true, false) => "has these limits now, and no others",
        };
        Ok(Outcome::new(&json, format!("queue {} {what}", self.queue)))
    }
}
