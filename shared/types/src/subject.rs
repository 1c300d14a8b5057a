//! Names for the parts of a request that can fail validation.

use std::fmt;

/// Declares each subject with its name and the corresponding field of the HTTP API, if there is one.
macro_rules! subjects {
    ($($subject:ident: $name:literal, $field:expr;)+) => {
        /// What an [`Invalid`](crate::validation::Invalid) is about.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Subject { $($subject,)+ }

        impl Subject {
            /// Returns the name that starts the error message, which is also the stable value of `raftdeck-invalid`.
            pub const fn name(self) -> &'static str {
                match self { $(Subject::$subject => $name,)+ }
            }

            /// Looks up a subject by its name, as found in the `raftdeck-invalid` header.
            pub fn named(name: &str) -> Option<Subject> {
                match name {
                    $($name => Some(Subject::$subject),)+
                    _ => None,
                }
            }

            pub const fn http_field(self) -> Option<&'static str> {
                match self { $(Subject::$subject => $field,)+ }
            }
        }
    };
}

subjects! {
    Backoff: "backoff", Some("retry_delay_ms");
    Batch: "batch", None;
    BatchName: "batch name", Some("batch");
    BatchOfAcks: "batch of acks", None;
    BatchOfFailures: "batch of failures", None;
    BatchOfLeases: "batch of leases", None;
    BatchToWaitFor: "batch to wait for", Some("after");
    Bulk: "bulk", Some("jobs");
    CatchUp: "catch-up", Some("catch_up");
    CatchUpTime: "catch-up time", Some("catch_up_ms");
    Change: "change", None;
    ClockChange: "clock change", Some("clock_change");
    CronExpression: "cron expression", Some("cron");
    DayOfMonth: "day of the month", Some("cron");
    DayOfWeek: "day of the week", Some("cron");
    Delay: "delay", Some("delay_ms");
    EndOfUniqueKey: "end of a unique key", Some("unique.until");
    EndTime: "end time", Some("end");
    Error: "error", None;
    EventName: "event name", None;
    ExecutionTimeout: "execution timeout", Some("timeout_ms");
    Expiry: "expiry", Some("expires_ms");
    Frame: "frame", None;
    Handler: "handler", None;
    FilterOfPurge: "filter of a purge", None;
    HandlerName: "handler name", Some("handler");
    Heartbeat: "heartbeat", None;
    Hour: "hour", Some("cron");
    IdempotencyKey: "idempotency key", Some("idempotency_key");
    IfExists: "if-exists", Some("unique.if_exists");
    IfFailed: "if-failed", Some("after");
    Interval: "interval", Some("cron");
    Jitter: "jitter", Some("jitter_ms");
    JobOfSchedule: "job of a schedule", Some("job");
    JobState: "job state", None;
    Key: "key", Some("key");
    Label: "label", None;
    Lease: "lease", Some("lease_ms");
    ListOfHandlers: "list of handlers", Some("handlers");
    ListOfIds: "list of ids", None;
    ListOfJobs: "list of jobs", None;
    ListOfLabels: "list of labels", None;
    ListOfLeases: "list of leases", None;
    ListOfQueues: "list of queues", Some("queues");
    ListOfQueuesOfClaimForEveryHandler: "list of queues of a claim for every handler", None;
    ListOfSteps: "list of steps", None;
    LockName: "lock name", Some("fence.lock");
    Log: "log", None;
    LogLine: "log line", None;
    Minute: "minute", Some("cron");
    Month: "month", Some("cron");
    Note: "note", Some("note");
    NumberOfAttempts: "number of attempts", Some("max_attempts");
    NumberOfCommands: "number of commands", None;
    NumberOfConditionsOfJob: "number of conditions of a job", Some("after");
    NumberOfConditionsOfSuspendedJob: "number of conditions of a suspended job", Some("after");
    NumberOfDifferentFencesInBulk: "number of different fences in a bulk", None;
    NumberOfEvents: "number of events", None;
    NumberOfGroups: "number of groups", None;
    NumberOfJobsOfRate: "number of jobs of a rate", None;
    NumberOfJobsToClaim: "number of jobs to claim", Some("max_jobs");
    NumberOfPartitions: "number of partitions", Some("queue");
    NumberOfRunningJobs: "number of running jobs", None;
    NumberOfRunningJobsPerKey: "number of running jobs per key", None;
    NumberOfSteps: "number of steps", None;
    NumberOfWaitingJobs: "number of waiting jobs", None;
    Overlap: "overlap", Some("overlap");
    Payload: "payload", Some("payload");
    PayloadOfSchedule: "payload of a schedule", Some("payload");
    Parent: "parent", Some("after");
    PeriodOfRate: "period of a rate", None;
    PeriodOfUniqueKey: "period of a unique key", Some("unique.period_ms");
    Priority: "priority", Some("priority");
    Progress: "progress", Some("done");
    Queue: "queue", Some("queue");
    QueueName: "queue name", Some("queue");
    Result: "result", Some("result");
    RetryAfter: "retry-after", Some("retry_after_ms");
    RunAtTime: "run-at time", Some("run_at");
    Schedule: "schedule", None;
    ScheduleName: "schedule name", Some("name");
    Second: "second", Some("cron");
    ShareOfMemory: "share of memory", None;
    Snooze: "snooze", Some("delay_ms");
    StartTime: "start time", Some("start");
    StepName: "step name", Some("step.name");
    SumOfPayloads: "sum of payloads", Some("payload");
    SumOfResults: "sum of results", None;
    SumOfSteps: "sum of steps", Some("step.value");
    SumOfTasks: "sum of tasks", Some("tasks");
    Task: "task", Some("tasks");
    TimeZone: "time zone", Some("time_zone");
    UniqueKey: "unique key", Some("unique.key");
    Weight: "weight", Some("weight");
    WorkerName: "worker name", Some("worker");
    ShareOfDiscardedJobs: "share of discarded jobs", None;
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
