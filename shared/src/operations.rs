//! The operations on jobs: which request there is, and which reply it gets.
//!
//! An operation travels as a request of its own or as a call on a stream (`Jobs.Calls`). The client, the node and the test
//! servers all take their operations from the list below, so that a new one is one line here.

use crate::wire::{self, answer::Outcome, call};

/// Expands the macro `$each` with the list of operations: `method: Variant(Request) -> Reply;`. `method` is the name of the
/// RPC, `Variant` the name in `Call.request` and `Answer.outcome`, the others are messages of [`wire`].
#[macro_export]
macro_rules! operations {
    ($each:ident) => {
        $each! {
            submit: Submit(SubmitRequest) -> SubmitReply;
            submit_bulk: SubmitBulk(SubmitBulkRequest) -> SubmitBulkReply;
            claim: Claim(ClaimRequest) -> ClaimReply;
            heartbeat: Heartbeat(HeartbeatLeasesRequest) -> HeartbeatLeasesReply;
            ack: Ack(AckRequest) -> SettleReply;
            fail: Fail(FailRequest) -> SettleReply;
            release: Release(ReleaseRequest) -> SettleReply;
            cancel: Cancel(CancelRequest) -> CancelReply;
            retry: Retry(RetryRequest) -> RetryReply;
            pause_queue: PauseQueue(PauseQueueRequest) -> PauseQueueReply;
            purge: Purge(PurgeRequest) -> PurgeReply;
            set_schedule: SetSchedule(SetScheduleRequest) -> ScheduleReply;
            change_schedule: ChangeSchedule(ChangeScheduleRequest) -> ScheduleReply;
            delete: Delete(DeleteRequest) -> DeleteReply;
            event: Event(EventRequest) -> EventReply;
            set_limits: SetLimits(SetLimitsRequest) -> SetLimitsReply;
            report: Report(ReportRequest) -> ReportReply;
            register: Register(RegisterRequest) -> WorkerReply;
            quiet: Quiet(QuietRequest) -> WorkerReply;
            change_job: ChangeJob(ChangeJobRequest) -> ChangeJobReply;
        }
    };
}

/// A request that changes jobs. As a call of a session it takes effect once, however often it is sent.
pub trait OperationRequest: Clone + Send {
    /// The reply.
    type Reply: Send;

    /// The field that names the session and the call.
    fn session(&mut self) -> &mut Option<wire::SessionCall>;

    /// The request as a call on a stream.
    fn into_call(self) -> call::Request;

    /// The reply as an answer on a stream.
    fn into_outcome(reply: Self::Reply) -> Outcome;

    /// The reply out of an answer on a stream; `None` if it answers another operation.
    fn reply(outcome: Outcome) -> Option<Self::Reply>;
}

macro_rules! implement {
    ($($method:ident: $variant:ident($request:ident) -> $reply:ident;)*) => {
        $(impl OperationRequest for wire::$request {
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
        })*
    };
}

operations!(implement);

// Only on the stream, and only between nodes.
implement! { keys: Keys(KeysRequest) -> KeysReply; }

macro_rules! implement_for_any {
    ($($method:ident: $variant:ident($request:ident) -> $reply:ident;)*) => {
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

operations!(implement_for_any);
