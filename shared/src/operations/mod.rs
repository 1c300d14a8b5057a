//! The table of job operations, which declares each operation's messages, permissions and routing.
//!
//! An operation is sent either as a separate request or as a call on the `Jobs.Calls` stream. The client, the node and
//! the test servers are all generated from this table, so adding an operation means adding one row.

mod columns;

use self::columns::*;
pub use self::columns::{Permission, Queues, roles};
use crate::{
    groups::Scope,
    wire::{self, answer::Outcome, call, operator_request::Request as Audit},
};

impl Scope {
    /// Returns the groups that a request concerns, in a cluster with `count` groups.
    ///
    /// # Errors
    /// No group can execute the request, and it cannot be split.
    pub fn of(request: &call::Request, count: usize) -> Result<Scope, String> {
        groups(request, count)
    }
}

/// A request that changes jobs. When sent in a session, it takes effect only once however often it is resent.
pub trait OperationRequest: Clone + Send {
    /// The type of the reply.
    type Reply: Send;

    /// Returns the field that holds the session id and sequence number.
    fn session(&mut self) -> &mut Option<wire::SessionCall>;

    /// Wraps the request as a call on a stream.
    fn into_call(self) -> call::Request;

    /// Wraps a reply as an answer on a stream.
    fn into_outcome(reply: Self::Reply) -> Outcome;

    /// Extracts the reply from an answer on a stream, or returns `None` if the answer is for another operation.
    fn reply(outcome: Outcome) -> Option<Self::Reply>;
}

macro_rules! implement {
    ($variant:ident($request:ident) -> $reply:ident) => {
        impl OperationRequest for wire::$request {
            type Reply = wire::$reply;

            fn session(&mut self) -> &mut Option<wire::SessionCall> {
                &mut self.session
            }

            fn into_call(self) -> call::Request {
                call::Request::$variant(self)
            }

            fn into_outcome(reply: wire::$reply) -> Outcome {
                Outcome::$variant(reply)
            }

            fn reply(outcome: Outcome) -> Option<wire::$reply> {
                if let Outcome::$variant(reply) = outcome { Some(reply) } else { None }
            }
        }
    };
}

// Used only between nodes, and only on the stream.
implement!(Keys(KeysRequest) -> KeysReply);

/// Gives access to an operation's row in the table.
pub trait Declared: OperationRequest {
    /// The path of the operation's RPC.
    const PATH: &str;

    /// Returns the queues that the request uses.
    fn queues(&self) -> Queues<'_>;

    /// Returns the audit log record for the request, or `None` for routine client operations.
    fn audit(&self) -> Option<Audit>;
}

/// `$d` is a dollar sign, needed to define the nested macro. `$r` is the request and `$n` is the number of groups.
macro_rules! declare {
    ($d:tt |$r:ident, $n:ident| $($method:ident: $variant:ident($request:ident) -> $reply:ident {
        roles: $roles:ident, by_queue: $by_queue:literal, queues: $queues:expr, groups: $groups:expr, $(audit: $audit:expr,)?
    })*) => {
        /// Invokes the macro `$each` with the list of operations, each as `method: Variant(Request) -> Reply;`.
        /// `method` is the RPC's name, `Variant` is its name in `Call.request` and `Answer.outcome`, and the rest are
        /// [`wire`] messages.
        #[macro_export]
        macro_rules! operations {
            ($d each:ident) => {
                $d each! { $($method: $variant($request) -> $reply;)* }
            };
        }

        $(implement!($variant($request) -> $reply);

        #[allow(unused_variables)]
        impl Declared for wire::$request {
            const PATH: &str = concat!("/raftdeck.v1.Jobs/", stringify!($variant));

            fn queues(&self) -> Queues<'_> {
                let $r = self;
                $queues
            }

            fn audit(&self) -> Option<Audit> {
                let $r = self;
                None$(.or(Some($audit)))?
            }
        })*

        /// Returns who may call an operation, by the name of its RPC.
        #[must_use]
        pub fn permission(rpc: &str) -> Option<Permission> {
            match rpc {
                $(stringify!($variant) => {
                    Some(Permission { roles: roles::$roles, by_queue: $by_queue })
                })*
                _ => None,
            }
        }

        #[allow(unused_variables)]
        fn groups(request: &call::Request, $n: usize) -> Result<Scope, String> {
            Ok(match request {
                $(call::Request::$variant($r) => $groups,)*
                call::Request::Keys(_) => Scope::Any(crate::ids::GroupId::FIRST.into()),
            })
        }

        impl OperationRequest for call::Request {
            type Reply = Outcome;

            fn session(&mut self) -> &mut Option<wire::SessionCall> {
                match self {
                    $(Self::$variant(request) => &mut request.session,)*
                    Self::Keys(request) => &mut request.session,
                }
            }

            fn into_call(self) -> call::Request {
                self
            }

            fn into_outcome(reply: Outcome) -> Outcome {
                reply
            }

            fn reply(outcome: Outcome) -> Option<Outcome> {
                Some(outcome)
            }
        }
    };
}

// The columns:
// - roles: who may call the operation.
// - by_queue: whether a user who is restricted to certain queues may call it.
// - queues: the queues that such a user needs access to.
// - groups: where it is executed. `client::parts` splits a request across groups and merges the replies.
// - audit: its audit log entry, if any.
declare! { $ |r, n|
    submit: Submit(SubmitRequest) -> SubmitReply {
        roles: SUBMITTERS, by_queue: true, queues: Queues::OfNewJobs(r.job.as_slice()),
        groups: new_jobs(r.job.as_slice(), n)?,
    }
    submit_bulk: SubmitBulk(SubmitBulkRequest) -> SubmitBulkReply {
        roles: SUBMITTERS, by_queue: true, queues: Queues::OfNewJobs(&r.jobs),
        groups: new_jobs(&r.jobs, n)?,
    }
    import_jobs: ImportJobs(ImportRequest) -> SubmitBulkReply {
        roles: SUBMITTERS, by_queue: true, queues: Queues::OfNewJobs(&r.jobs),
        groups: if r.jobs.is_empty() { jobs([], n) } else { new_jobs(&r.jobs, n)? },
    }
    claim: Claim(ClaimRequest) -> ClaimReply {
        roles: WORKERS, by_queue: true, queues: Queues::Listed(&r.queues),
        groups: queues(&r.queues, n),
    }
    heartbeat: Heartbeat(HeartbeatLeasesRequest) -> HeartbeatLeasesReply {
        roles: WORKERS, by_queue: true, queues: Queues::None,
        groups: leases(r.leases.iter().copied().map(Some), n),
    }
    ack: Ack(AckRequest) -> SettleReply {
        roles: WORKERS, by_queue: true, queues: Queues::None,
        groups: leases(r.acks.iter().map(|ack| ack.lease), n),
    }
    fail: Fail(FailRequest) -> SettleReply {
        roles: WORKERS, by_queue: true, queues: Queues::None,
        groups: leases(r.failures.iter().map(|failure| failure.lease), n),
    }
    release: Release(ReleaseRequest) -> SettleReply {
        roles: WORKERS, by_queue: true, queues: Queues::None,
        groups: leases(r.leases.iter().copied().map(Some), n),
    }
    cancel: Cancel(CancelRequest) -> CancelReply {
        roles: OPERATORS, by_queue: true, queues: Queues::OfJob(r.id),
        groups: jobs([r.id], n), audit: Audit::CancelJob(r.id),
    }
    retry: Retry(RetryRequest) -> RetryReply {
        roles: OPERATORS, by_queue: true, queues: Queues::OfJob(r.id),
        groups: jobs([r.id], n), audit: Audit::RetryJob(r.id),
    }
    pause_queue: PauseQueue(PauseQueueRequest) -> PauseQueueReply {
        roles: OPERATORS, by_queue: true, queues: Queues::Named(&r.queue),
        groups: queue(&r.queue, n),
        audit: if r.paused { Audit::PauseQueue(r.queue.clone()) } else { Audit::ResumeQueue(r.queue.clone()) },
    }
    purge: Purge(PurgeRequest) -> PurgeReply {
        roles: OPERATORS, by_queue: true, queues: Queues::Named(&r.queue),
        groups: queue(&r.queue, n), audit: Audit::Purge(r.clone()),
    }
    set_schedule: SetSchedule(SetScheduleRequest) -> ScheduleReply {
        roles: OPERATORS, by_queue: false, queues: Queues::All,
        groups: schedule(r.schedule.as_ref(), n),
        audit: Audit::SetSchedule(r.schedule.as_ref().map(|schedule| schedule.name.clone()).unwrap_or_default()),
    }
    change_schedule: ChangeSchedule(ChangeScheduleRequest) -> ScheduleReply {
        roles: OPERATORS, by_queue: false, queues: Queues::All,
        groups: all(n), audit: Audit::ChangeSchedule(r.clone()),
    }
    delete: Delete(DeleteRequest) -> DeleteReply {
        roles: OPERATORS, by_queue: true, queues: Queues::None,
        groups: jobs(r.ids.iter().copied(), n), audit: Audit::DeleteJobs(r.ids.len() as u64),
    }
    event: Event(EventRequest) -> EventReply {
        roles: SUBMITTERS, by_queue: false, queues: Queues::All,
        groups: all(n), audit: Audit::Event(r.name.clone()),
    }
    set_limits: SetLimits(SetLimitsRequest) -> SetLimitsReply {
        roles: OPERATORS, by_queue: true, queues: Queues::Named(limited_queue(r)),
        groups: queue(limited_queue(r), n),
        audit: Audit::SetLimits(limited_queue(r).to_owned()),
    }
    report: Report(ReportRequest) -> ReportReply {
        roles: WORKERS, by_queue: true, queues: Queues::None,
        groups: leases(r.lease.map(Some), n),
    }
    register: Register(RegisterRequest) -> WorkerReply {
        roles: WORKERS, by_queue: true, queues: Queues::None,
        groups: all(n),
    }
    quiet: Quiet(QuietRequest) -> WorkerReply {
        roles: OPERATORS, by_queue: false, queues: Queues::All,
        groups: all(n), audit: Audit::Quiet(r.clone()),
    }
    forget_task: ForgetTask(ForgetTaskRequest) -> ForgetTaskReply {
        roles: OPERATORS, by_queue: true, queues: Queues::Named(&r.queue),
        groups: all(n), audit: Audit::ForgetTask(r.clone()),
    }
    change_job: ChangeJob(ChangeJobRequest) -> ChangeJobReply {
        roles: OPERATORS, by_queue: true, queues: Queues::OfJob(r.id),
        groups: jobs([r.id], n), audit: Audit::ChangeJob(r.clone()),
    }
}
