//! Formats the arguments of job operations that have no field of their own in the released audit entry format.

use std::fmt::Display;

use raftdeck_shared::wire::{self, call::Request, change_schedule_request::Change};

/// A list of `name=value` strings.
#[derive(Default)]
struct Arguments(Vec<String>);

/// Returns a request's arguments. Payloads are omitted, because audit logs end up in bug reports.
pub(super) fn arguments(request: Request) -> Vec<String> {
    let mut all = Arguments::default();
    match request {
        Request::Retry(retry) => {
            all.add("force", retry.force);
            all.add("keep_waiting", retry.keep_waiting);
        }
        Request::Delete(delete) => all.add("ids", Vec::from_iter(delete.ids.iter().map(u64::to_string)).join(",")),
        Request::SetLimits(set) => all.add_limits(&set.limits.unwrap_or_default()),
        Request::SetSchedule(set) => {
            all.add_schedule(set.schedule.unwrap_or_default());
            all.add("replace", set.replace);
        }
        Request::ChangeSchedule(wire::ChangeScheduleRequest { change: Some(Change::Backfill(times)), .. }) => {
            all.add("from_ms", times.from_ms);
            all.add("until_ms", times.until_ms);
        }
        _ => {}
    }
    all.0
}

pub(super) fn bulk_arguments(request: &wire::BulkRequest) -> Vec<String> {
    let mut all = Arguments::default();
    all.add("force", request.force);
    all.add("dependents", request.dependents);
    all.add("rate", request.rate);
    all.0
}

impl Arguments {
    /// Adds a value unless it is the default.
    fn add<T: Default + Display + PartialEq>(&mut self, name: &str, value: T) {
        if value != T::default() {
            self.add_some(name, Some(value));
        }
    }

    fn add_some(&mut self, name: &str, value: Option<impl Display>) {
        self.0.extend(value.map(|value| format!("{name}={value}")));
    }

    fn add_limits(&mut self, limits: &wire::QueueLimits) {
        let rate = |rate: wire::Rate| format!("{}/{}ms", rate.jobs, rate.period_ms);
        self.add_some("running", limits.running);
        self.add_some("rate", limits.rate.map(rate));
        self.add_some("running_per_key", limits.running_per_key);
        self.add_some("rate_per_key", limits.rate_per_key.map(rate));
        self.add_some("waiting", limits.waiting);
        self.add_some("max_wait_ms", limits.max_wait_ms);
        self.add_some("max_discarded_ppm", limits.max_discarded_ppm);
        // A request without any limits removes them all. Say so, instead of leaving the arguments empty.
        if self.0.is_empty() {
            self.add("limits", "none");
        }
    }

    fn add_schedule(&mut self, schedule: wire::Schedule) {
        let job = schedule.job.unwrap_or_default();
        self.add_some("cron", Some(format!("{:?}", schedule.cron)));
        self.add("time_zone", schedule.time_zone);
        self.add("handler", job.handler);
        self.add("queue", job.queue);
        self.add("payload_bytes", job.payload.len());
        self.add("overlap", schedule.overlap);
        self.add("catch_up", schedule.catch_up);
        self.add_some("catch_up_ms", schedule.catch_up_ms);
        self.add("clock_change", schedule.clock_change);
        self.add("jitter_ms", schedule.jitter_ms);
        self.add_some("start_ms", schedule.start_ms);
        self.add_some("end_ms", schedule.end_ms);
    }
}
