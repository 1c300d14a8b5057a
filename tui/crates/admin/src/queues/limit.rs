//! `limit`: limits how many jobs of a queue may run, start or wait.

use std::collections::BTreeSet;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::Client,
    wire::{QueueLimits, Rate, SetLimitsRequest},
};
use raftdeck_text::{duration, ms};
use raftdeck_types::{Millis, Subject, queue_name};
use serde::Serialize;

use super::{
    limits::{PPM_PER_PERCENT, UNLIMITED, describe_limits, limit_values, partition_limits},
    undo,
};
use crate::{
    command::{
        Change, Context, ForRows, Merge, Preview, SelectedRows, Statuses,
        condition::Condition,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
        preview::Difference,
        words,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
    jobs::names,
    list::Reader,
};

#[derive(Clone, Debug, Default, PartialEq, Args)]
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
    /// Report a problem if due jobs stay unfinished for longer than this, or `unlimited` [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = max_wait_ms)]
    max_wait: Option<u64>,
    /// Report a problem if more than this share of jobs is discarded, such as 2.5% [default: 0%, or 10% if handlers reject them]
    #[arg(long, value_name = "PERCENT", value_parser = max_discarded_ppm)]
    max_discarded: Option<u32>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["running", "rate", "running_per_key", "rate_per_key", "waiting", "max_wait", "max_discarded", "merge"])]
    none: bool,
    #[command(flatten)]
    merge: Merge,
}

impl Limit {
    /// Returns the queue's limits as they will be after this command.
    fn applied_to(&self, old: &QueueLimits) -> Result<QueueLimits, Failure> {
        let given_limits = self.given_limits()?;
        if !self.merge.is_set {
            return Ok(given_limits);
        }
        Ok(QueueLimits {
            queue: given_limits.queue,
            running: given_limits.running.or(old.running),
            rate: given_limits.rate.or(old.rate),
            running_per_key: given_limits.running_per_key.or(old.running_per_key),
            rate_per_key: given_limits.rate_per_key.or(old.rate_per_key),
            waiting: given_limits.waiting.or(old.waiting),
            max_wait_ms: given_limits.max_wait_ms.or(old.max_wait_ms),
            max_discarded_ppm: given_limits.max_discarded_ppm.or(old.max_discarded_ppm),
        })
    }

    /// Returns the limits given on the command line, after validating them.
    fn given_limits(&self) -> Result<QueueLimits, Failure> {
        let limits = QueueLimits {
            queue: self.queue.clone(),
            running: self.running,
            rate: self.rate,
            running_per_key: self.running_per_key,
            rate_per_key: self.rate_per_key,
            waiting: self.waiting,
            max_wait_ms: self.max_wait,
            max_discarded_ppm: self.max_discarded,
        };
        if !self.none && limits == (QueueLimits { queue: self.queue.clone(), ..QueueLimits::default() }) {
            return Err(Failure::Usage("expected a limit such as --running 5, or --none to remove all".into()));
        }
        validate(&limits)?;
        Ok(limits)
    }

    /// Reads the limits that each of the queue's partitions has stored.
    async fn stored(&self, client: &Client) -> Result<Vec<QueueLimits>, Failure> {
        partition_limits(client, &self.queue, client.group_count(CALL_TIMEOUT).await?).await
    }
}

/// Runs the same validation as the node, so that a dry run fails whenever the limits are invalid.
fn validate(limits: &QueueLimits) -> Result<(), raftdeck_jobs::Invalid> {
    queue_name(Subject::QueueName, &limits.queue)?;
    let rate = |Rate { jobs, period_ms }| raftdeck_jobs::Rate { jobs, period_ms: Millis(period_ms) };
    let limits = raftdeck_jobs::QueueLimits {
        running: limits.running,
        rate: limits.rate.map(rate),
        running_per_key: limits.running_per_key,
        rate_per_key: limits.rate_per_key.map(rate),
        waiting: limits.waiting,
        max_wait_ms: limits.max_wait_ms.map(Millis),
        max_discarded_ppm: limits.max_discarded_ppm,
    };
    limits.validate()
}

/// Parses a rate such as `100/1m`. A bare unit, as in `100/m`, means one of that unit.
fn rate(text: &str) -> Result<Rate, String> {
    let period = |text: &str| duration(text).or_else(|_| duration(&format!("1 {text}"))).ok();
    let parts = text.split_once('/').and_then(|(jobs, per)| Some((jobs.trim().parse().ok()?, period(per)?)));
    let (jobs, period) = parts.ok_or("expected a number and a duration such as 100/1m")?;
    Ok(Rate { jobs, period_ms: ms(period) })
}

/// Parses `--max-wait`. The result 0 means unlimited.
fn max_wait_ms(text: &str) -> Result<u64, String> {
    match duration(text).map(ms) {
        Ok(ms @ 1_000..) => Ok(ms),
        _ if matches!(text, UNLIMITED | "none") => Ok(0),
        _ => Err("expected a duration of at least 1s, such as 30m, or `unlimited`".into()),
    }
}

/// Parses a percentage into parts per million. The `%` sign is required, because 0.5 could also mean 50%.
#[allow(clippy::cast_sign_loss, reason = "the range is checked")]
fn max_discarded_ppm(text: &str) -> Result<u32, String> {
    let number = if text == "0" { Some(text) } else { text.strip_suffix('%') };
    match number.and_then(|number| number.trim().parse::<f64>().ok()) {
        Some(percent @ 0.0..=100.0) => Ok((percent * PPM_PER_PERCENT).round() as u32),
        _ => Err("expected a percentage from 0% to 100%, such as 2.5%".into()),
    }
}

#[derive(Debug)]
pub struct Facts {
    /// The limits of each partition.
    old: Vec<QueueLimits>,
    unknown_queue: Option<String>,
}

#[derive(Debug)]
pub struct Plan {
    old: Vec<QueueLimits>,
    new: QueueLimits,
}

#[derive(Serialize)]
struct LimitReport<'a> {
    queue: &'a str,
    changed: bool,
    index: u64,
}

impl Change for Limit {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Facts;
    type Plan = Plan;

    async fn read(&self, context: &Context) -> Result<Facts, Failure> {
        // Validate the arguments first, so that they are rejected even if the cluster is down.
        self.given_limits()?;
        let reader = Reader::of(&context.target()?)?;
        let old = async { partition_limits(&reader.client, &self.queue, reader.snapshot().await?.group_count()).await };
        let (old, unknown_queue) = tokio::join!(old, names::unknown_queue(context, &self.queue));
        Ok(Facts { old: old?, unknown_queue })
    }

    fn plan(&self, _: &Snapshot, facts: &Facts) -> Result<(Plan, Preview), Failure> {
        let (old, other_partitions) = facts.old.split_first().expect("a queue has a partition");
        let new = self.applied_to(old)?;
        let prompt = format!("{} the limits of queue {}?", if self.none { "Remove" } else { "Set" }, self.queue);
        let mut preview = Preview::new(prompt, describe_limits(old), describe_limits(&new));
        preview.note = "Running jobs continue.".into();
        preview.hints.extend(facts.unknown_queue.clone());
        if has_any(old) {
            preview.changes = Difference::between(limit_values(old), limit_values(&new));
        }
        if !self.none {
            // After a partial failure, another partition may have a limit that the first one lacks.
            let changes = facts.old.iter().map(|old| Difference::between(limit_values(old), limit_values(&new)));
            preview.warn_of_unnamed(BTreeSet::from_iter(changes.flat_map(|changes| Merge::removed_limits(&changes))));
        }
        // An undo sets the same limits on all partitions, so only offer one if they all have the same limits now.
        if new != *old && other_partitions.iter().all(|other| other == old) {
            let mut options = options_for(old);
            // The undo leaves out the limits that are new, which needs a confirmation.
            let changes = Difference::between(limit_values(&new), limit_values(old));
            if has_any(old) && !Merge::removed_limits(&changes).is_empty() {
                options.push("--yes".into());
            }
            preview = preview.with_undo(&undo::command_words("limit", &self.queue, &options));
        }
        Ok((Plan { old: facts.old.clone(), new }, preview))
    }

    async fn apply(&self, Plan { old, new }: Plan, context: &Context) -> Result<Outcome, Failure> {
        let queue = &self.queue;
        let client = context.target()?.interactive_client()?;
        Condition::if_confirmed(Some(old), context)
            .check(&format!("the limits of queue {queue}"), self.stored(&client))
            .await?;
        let reply = client
            .call(SetLimitsRequest { limits: Some(new.clone()), replace: true, session: None }, CALL_TIMEOUT)
            .await?;
        let report = LimitReport { queue, changed: reply.changed, index: reply.index };
        let text = match self.stored(&client).await {
            Ok(stored) => describe_stored(&new, &stored, reply.changed),
            Err(why) => {
                context.out.warn(&format!("the stored limits could not be read: {}", why.message()));
                format!("the change to the limits of queue {queue} was accepted")
            }
        };
        Ok(Outcome::new(&report, text))
    }
}

impl ForRows for Limit {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        // The console sets limits through a form, so the only row action is to remove them.
        Ok(Limit { queue: selected_rows.queue()?, none: true, ..Limit::default() })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.queue], &["--none"])
    }
}

fn has_any(limits: &QueueLimits) -> bool {
    limit_values(limits).iter().any(|(_, value)| value.is_some())
}

/// Returns the options that set exactly these limits.
fn options_for(limits: &QueueLimits) -> Vec<String> {
    if !has_any(limits) {
        return vec!["--none".to_owned()];
    }
    let options = limit_values(limits).into_iter().filter_map(|(name, value)| Some([format!("--{name}"), value?]));
    options.flatten().collect()
}

/// Describes the limits that the partitions have stored after a change.
fn describe_stored(sent: &QueueLimits, stored: &[QueueLimits], has_changed: bool) -> String {
    let queue = &sent.queue;
    if let Some(other) = stored.iter().find(|stored| *stored != sent) {
        let limits = describe_limits(other);
        return format!("the limits of queue {queue} were set, and someone has changed them since\n{limits}");
    }
    let limits = describe_limits(sent);
    match (has_changed, has_any(sent)) {
        (false, false) => format!("queue {queue} has no limits"),
        (true, false) => format!("queue {queue} has no limits any more"),
        (false, true) => format!("queue {queue} has these limits already\n{limits}"),
        (true, true) => format!("queue {queue} now has only these limits\n{limits}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_read_as_it_is_printed() {
        for ppm in (0..=1_000_000).step_by(997).chain([1, 1_000_000]) {
            let options = options_for(&QueueLimits { max_discarded_ppm: Some(ppm), ..Default::default() });
            assert_eq!(max_discarded_ppm(&options[1]), Ok(ppm));
        }
        for text in ["0.5", "101%", "-1%", "NaN%", "%", ""] {
            assert!(max_discarded_ppm(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_reply_shows_the_stored_limits_if_any_partition_has_other_ones() {
        let sent = QueueLimits { queue: "q".into(), running: Some(2), max_wait_ms: Some(0), ..Default::default() };
        let overwritten = QueueLimits { running: Some(3), ..sent.clone() };
        assert!(describe_stored(&sent, &[sent.clone(), overwritten], true).ends_with("running 3, max-wait unlimited"));
    }
}
