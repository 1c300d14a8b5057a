# ruff: noqa
# mypy: disable-error-code="type-arg"
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class JobState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_STATE_UNSPECIFIED: _ClassVar[JobState]
    JOB_STATE_SCHEDULED: _ClassVar[JobState]
    JOB_STATE_AVAILABLE: _ClassVar[JobState]
    JOB_STATE_RUNNING: _ClassVar[JobState]
    JOB_STATE_RETRYABLE: _ClassVar[JobState]
    JOB_STATE_COMPLETED: _ClassVar[JobState]
    JOB_STATE_CANCELLED: _ClassVar[JobState]
    JOB_STATE_DISCARDED: _ClassVar[JobState]
    JOB_STATE_BLOCKED: _ClassVar[JobState]
    JOB_STATE_SUSPENDED: _ClassVar[JobState]
JOB_STATE_UNSPECIFIED: JobState
JOB_STATE_SCHEDULED: JobState
JOB_STATE_AVAILABLE: JobState
JOB_STATE_RUNNING: JobState
JOB_STATE_RETRYABLE: JobState
JOB_STATE_COMPLETED: JobState
JOB_STATE_CANCELLED: JobState
JOB_STATE_DISCARDED: JobState
JOB_STATE_BLOCKED: JobState
JOB_STATE_SUSPENDED: JobState

class BulkRequest(_message.Message):
    __slots__ = ("action", "query", "as_of", "rate", "force", "dependents", "progress")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    RATE_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    DEPENDENTS_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    action: str
    query: str
    as_of: str
    rate: int
    force: bool
    dependents: bool
    progress: bool
    def __init__(self, action: _Optional[str] = ..., query: _Optional[str] = ..., as_of: _Optional[str] = ..., rate: _Optional[int] = ..., force: _Optional[bool] = ..., dependents: _Optional[bool] = ..., progress: _Optional[bool] = ...) -> None: ...

class RetryDependentsRequest(_message.Message):
    __slots__ = ("parents", "progress", "retry")
    PARENTS_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    parents: _containers.RepeatedScalarFieldContainer[int]
    progress: bool
    retry: RetryRequest
    def __init__(self, parents: _Optional[_Iterable[int]] = ..., progress: _Optional[bool] = ..., retry: _Optional[_Union[RetryRequest, _Mapping]] = ...) -> None: ...

class CountDependentsRequest(_message.Message):
    __slots__ = ("parents", "blocked")
    PARENTS_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    parents: _containers.RepeatedScalarFieldContainer[int]
    blocked: bool
    def __init__(self, parents: _Optional[_Iterable[int]] = ..., blocked: _Optional[bool] = ...) -> None: ...

class CountDependentsReply(_message.Message):
    __slots__ = ("jobs",)
    JOBS_FIELD_NUMBER: _ClassVar[int]
    jobs: int
    def __init__(self, jobs: _Optional[int] = ...) -> None: ...

class BulkReply(_message.Message):
    __slots__ = ("finished", "done", "skipped", "refused", "refusals", "dependents", "index", "started_at_ms", "expired", "retry")
    class RefusalsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    FINISHED_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    DEPENDENTS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STARTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    finished: bool
    done: int
    skipped: int
    refused: int
    refusals: _containers.ScalarMap[int, str]
    dependents: _containers.RepeatedScalarFieldContainer[int]
    index: int
    started_at_ms: int
    expired: int
    retry: RetryReply
    def __init__(self, finished: _Optional[bool] = ..., done: _Optional[int] = ..., skipped: _Optional[int] = ..., refused: _Optional[int] = ..., refusals: _Optional[_Mapping[int, str]] = ..., dependents: _Optional[_Iterable[int]] = ..., index: _Optional[int] = ..., started_at_ms: _Optional[int] = ..., expired: _Optional[int] = ..., retry: _Optional[_Union[RetryReply, _Mapping]] = ...) -> None: ...

class CallFrame(_message.Message):
    __slots__ = ("calls", "refused")
    CALLS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[Call]
    refused: _containers.RepeatedCompositeFieldContainer[Answer]
    def __init__(self, calls: _Optional[_Iterable[_Union[Call, _Mapping]]] = ..., refused: _Optional[_Iterable[_Union[Answer, _Mapping]]] = ...) -> None: ...

class AnswerFrame(_message.Message):
    __slots__ = ("answers",)
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    answers: _containers.RepeatedCompositeFieldContainer[Answer]
    def __init__(self, answers: _Optional[_Iterable[_Union[Answer, _Mapping]]] = ...) -> None: ...

class Call(_message.Message):
    __slots__ = ("number", "group", "submit", "submit_bulk", "claim", "heartbeat", "ack", "fail", "cancel", "retry", "pause_queue", "purge", "release", "set_schedule", "change_schedule", "delete", "event", "set_limits", "report", "register", "quiet", "change_job", "import_jobs", "forget_task", "keys")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_BULK_FIELD_NUMBER: _ClassVar[int]
    CLAIM_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    PAUSE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    PURGE_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    SET_SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    EVENT_FIELD_NUMBER: _ClassVar[int]
    SET_LIMITS_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    REGISTER_FIELD_NUMBER: _ClassVar[int]
    QUIET_FIELD_NUMBER: _ClassVar[int]
    CHANGE_JOB_FIELD_NUMBER: _ClassVar[int]
    IMPORT_JOBS_FIELD_NUMBER: _ClassVar[int]
    FORGET_TASK_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    number: int
    group: int
    submit: SubmitRequest
    submit_bulk: SubmitBulkRequest
    claim: ClaimRequest
    heartbeat: HeartbeatLeasesRequest
    ack: AckRequest
    fail: FailRequest
    cancel: CancelRequest
    retry: RetryRequest
    pause_queue: PauseQueueRequest
    purge: PurgeRequest
    release: ReleaseRequest
    set_schedule: SetScheduleRequest
    change_schedule: ChangeScheduleRequest
    delete: DeleteRequest
    event: EventRequest
    set_limits: SetLimitsRequest
    report: ReportRequest
    register: RegisterRequest
    quiet: QuietRequest
    change_job: ChangeJobRequest
    import_jobs: ImportRequest
    forget_task: ForgetTaskRequest
    keys: KeysRequest
    def __init__(self, number: _Optional[int] = ..., group: _Optional[int] = ..., submit: _Optional[_Union[SubmitRequest, _Mapping]] = ..., submit_bulk: _Optional[_Union[SubmitBulkRequest, _Mapping]] = ..., claim: _Optional[_Union[ClaimRequest, _Mapping]] = ..., heartbeat: _Optional[_Union[HeartbeatLeasesRequest, _Mapping]] = ..., ack: _Optional[_Union[AckRequest, _Mapping]] = ..., fail: _Optional[_Union[FailRequest, _Mapping]] = ..., cancel: _Optional[_Union[CancelRequest, _Mapping]] = ..., retry: _Optional[_Union[RetryRequest, _Mapping]] = ..., pause_queue: _Optional[_Union[PauseQueueRequest, _Mapping]] = ..., purge: _Optional[_Union[PurgeRequest, _Mapping]] = ..., release: _Optional[_Union[ReleaseRequest, _Mapping]] = ..., set_schedule: _Optional[_Union[SetScheduleRequest, _Mapping]] = ..., change_schedule: _Optional[_Union[ChangeScheduleRequest, _Mapping]] = ..., delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., event: _Optional[_Union[EventRequest, _Mapping]] = ..., set_limits: _Optional[_Union[SetLimitsRequest, _Mapping]] = ..., report: _Optional[_Union[ReportRequest, _Mapping]] = ..., register: _Optional[_Union[RegisterRequest, _Mapping]] = ..., quiet: _Optional[_Union[QuietRequest, _Mapping]] = ..., change_job: _Optional[_Union[ChangeJobRequest, _Mapping]] = ..., import_jobs: _Optional[_Union[ImportRequest, _Mapping]] = ..., forget_task: _Optional[_Union[ForgetTaskRequest, _Mapping]] = ..., keys: _Optional[_Union[KeysRequest, _Mapping]] = ...) -> None: ...

class Answer(_message.Message):
    __slots__ = ("number", "submit", "submit_bulk", "claim", "heartbeat", "ack", "fail", "cancel", "retry", "pause_queue", "purge", "release", "set_schedule", "change_schedule", "delete", "event", "set_limits", "report", "register", "quiet", "change_job", "import_jobs", "forget_task", "keys", "failure")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_BULK_FIELD_NUMBER: _ClassVar[int]
    CLAIM_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    PAUSE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    PURGE_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    SET_SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    EVENT_FIELD_NUMBER: _ClassVar[int]
    SET_LIMITS_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    REGISTER_FIELD_NUMBER: _ClassVar[int]
    QUIET_FIELD_NUMBER: _ClassVar[int]
    CHANGE_JOB_FIELD_NUMBER: _ClassVar[int]
    IMPORT_JOBS_FIELD_NUMBER: _ClassVar[int]
    FORGET_TASK_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    number: int
    submit: SubmitReply
    submit_bulk: SubmitBulkReply
    claim: ClaimReply
    heartbeat: HeartbeatLeasesReply
    ack: SettleReply
    fail: SettleReply
    cancel: CancelReply
    retry: RetryReply
    pause_queue: PauseQueueReply
    purge: PurgeReply
    release: SettleReply
    set_schedule: ScheduleReply
    change_schedule: ScheduleReply
    delete: DeleteReply
    event: EventReply
    set_limits: SetLimitsReply
    report: ReportReply
    register: WorkerReply
    quiet: WorkerReply
    change_job: ChangeJobReply
    import_jobs: SubmitBulkReply
    forget_task: ForgetTaskReply
    keys: KeysReply
    failure: CallFailure
    def __init__(self, number: _Optional[int] = ..., submit: _Optional[_Union[SubmitReply, _Mapping]] = ..., submit_bulk: _Optional[_Union[SubmitBulkReply, _Mapping]] = ..., claim: _Optional[_Union[ClaimReply, _Mapping]] = ..., heartbeat: _Optional[_Union[HeartbeatLeasesReply, _Mapping]] = ..., ack: _Optional[_Union[SettleReply, _Mapping]] = ..., fail: _Optional[_Union[SettleReply, _Mapping]] = ..., cancel: _Optional[_Union[CancelReply, _Mapping]] = ..., retry: _Optional[_Union[RetryReply, _Mapping]] = ..., pause_queue: _Optional[_Union[PauseQueueReply, _Mapping]] = ..., purge: _Optional[_Union[PurgeReply, _Mapping]] = ..., release: _Optional[_Union[SettleReply, _Mapping]] = ..., set_schedule: _Optional[_Union[ScheduleReply, _Mapping]] = ..., change_schedule: _Optional[_Union[ScheduleReply, _Mapping]] = ..., delete: _Optional[_Union[DeleteReply, _Mapping]] = ..., event: _Optional[_Union[EventReply, _Mapping]] = ..., set_limits: _Optional[_Union[SetLimitsReply, _Mapping]] = ..., report: _Optional[_Union[ReportReply, _Mapping]] = ..., register: _Optional[_Union[WorkerReply, _Mapping]] = ..., quiet: _Optional[_Union[WorkerReply, _Mapping]] = ..., change_job: _Optional[_Union[ChangeJobReply, _Mapping]] = ..., import_jobs: _Optional[_Union[SubmitBulkReply, _Mapping]] = ..., forget_task: _Optional[_Union[ForgetTaskReply, _Mapping]] = ..., keys: _Optional[_Union[KeysReply, _Mapping]] = ..., failure: _Optional[_Union[CallFailure, _Mapping]] = ...) -> None: ...

class CallFailure(_message.Message):
    __slots__ = ("code", "message", "leader", "members", "session", "group", "groups", "epoch", "invalid")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    INVALID_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    leader: str
    members: str
    session: str
    group: str
    groups: str
    epoch: str
    invalid: str
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., leader: _Optional[str] = ..., members: _Optional[str] = ..., session: _Optional[str] = ..., group: _Optional[str] = ..., groups: _Optional[str] = ..., epoch: _Optional[str] = ..., invalid: _Optional[str] = ...) -> None: ...

class KeysRequest(_message.Message):
    __slots__ = ("operation", "session", "audit", "origin")
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    AUDIT_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    operation: bytes
    session: SessionCall
    audit: bytes
    origin: bytes
    def __init__(self, operation: _Optional[bytes] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., audit: _Optional[bytes] = ..., origin: _Optional[bytes] = ...) -> None: ...

class KeysReply(_message.Message):
    __slots__ = ("reply", "applied")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    reply: bytes
    applied: int
    def __init__(self, reply: _Optional[bytes] = ..., applied: _Optional[int] = ...) -> None: ...

class OpenSessionRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class OpenSessionReply(_message.Message):
    __slots__ = ("session", "idle_ms_max")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_MAX_FIELD_NUMBER: _ClassVar[int]
    session: int
    idle_ms_max: int
    def __init__(self, session: _Optional[int] = ..., idle_ms_max: _Optional[int] = ...) -> None: ...

class SessionCall(_message.Message):
    __slots__ = ("id", "seq")
    ID_FIELD_NUMBER: _ClassVar[int]
    SEQ_FIELD_NUMBER: _ClassVar[int]
    id: int
    seq: int
    def __init__(self, id: _Optional[int] = ..., seq: _Optional[int] = ...) -> None: ...

class NewJob(_message.Message):
    __slots__ = ("handler", "queue", "payload", "priority", "run_at_ms", "delay_ms", "max_attempts", "timeout_ms", "retry_delay_ms", "idempotency_key", "unique", "after", "events", "key", "weight", "expires_ms", "needs", "batch", "suspended", "fence", "allow_unknown_handler", "retry_of", "is_task", "unset")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    RUN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    IDEMPOTENCY_KEY_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    NEEDS_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    ALLOW_UNKNOWN_HANDLER_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_FIELD_NUMBER: _ClassVar[int]
    IS_TASK_FIELD_NUMBER: _ClassVar[int]
    UNSET_FIELD_NUMBER: _ClassVar[int]
    handler: str
    queue: str
    payload: bytes
    priority: int
    run_at_ms: int
    delay_ms: int
    max_attempts: int
    timeout_ms: int
    retry_delay_ms: int
    idempotency_key: str
    unique: Unique
    after: _containers.RepeatedCompositeFieldContainer[After]
    events: _containers.RepeatedScalarFieldContainer[str]
    key: str
    weight: int
    expires_ms: int
    needs: _containers.RepeatedScalarFieldContainer[str]
    batch: str
    suspended: bool
    fence: Fence
    allow_unknown_handler: bool
    retry_of: int
    is_task: bool
    unset: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, handler: _Optional[str] = ..., queue: _Optional[str] = ..., payload: _Optional[bytes] = ..., priority: _Optional[int] = ..., run_at_ms: _Optional[int] = ..., delay_ms: _Optional[int] = ..., max_attempts: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., retry_delay_ms: _Optional[int] = ..., idempotency_key: _Optional[str] = ..., unique: _Optional[_Union[Unique, _Mapping]] = ..., after: _Optional[_Iterable[_Union[After, _Mapping]]] = ..., events: _Optional[_Iterable[str]] = ..., key: _Optional[str] = ..., weight: _Optional[int] = ..., expires_ms: _Optional[int] = ..., needs: _Optional[_Iterable[str]] = ..., batch: _Optional[str] = ..., suspended: _Optional[bool] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ..., allow_unknown_handler: _Optional[bool] = ..., retry_of: _Optional[int] = ..., is_task: _Optional[bool] = ..., unset: _Optional[_Iterable[str]] = ...) -> None: ...

class Fence(_message.Message):
    __slots__ = ("lock", "token")
    LOCK_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    lock: str
    token: int
    def __init__(self, lock: _Optional[str] = ..., token: _Optional[int] = ...) -> None: ...

class Unique(_message.Message):
    __slots__ = ("key", "until", "period_ms", "if_exists")
    KEY_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    PERIOD_MS_FIELD_NUMBER: _ClassVar[int]
    IF_EXISTS_FIELD_NUMBER: _ClassVar[int]
    key: str
    until: str
    period_ms: int
    if_exists: str
    def __init__(self, key: _Optional[str] = ..., until: _Optional[str] = ..., period_ms: _Optional[int] = ..., if_exists: _Optional[str] = ...) -> None: ...

class After(_message.Message):
    __slots__ = ("job", "if_failed", "batch", "wait_only")
    JOB_FIELD_NUMBER: _ClassVar[int]
    IF_FAILED_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    WAIT_ONLY_FIELD_NUMBER: _ClassVar[int]
    job: int
    if_failed: str
    batch: str
    wait_only: bool
    def __init__(self, job: _Optional[int] = ..., if_failed: _Optional[str] = ..., batch: _Optional[str] = ..., wait_only: _Optional[bool] = ...) -> None: ...

class SubmitRequest(_message.Message):
    __slots__ = ("job", "session")
    JOB_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    job: NewJob
    session: SessionCall
    def __init__(self, job: _Optional[_Union[NewJob, _Mapping]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class SubmitReply(_message.Message):
    __slots__ = ("job",)
    JOB_FIELD_NUMBER: _ClassVar[int]
    job: Submitted
    def __init__(self, job: _Optional[_Union[Submitted, _Mapping]] = ...) -> None: ...

class SubmitBulkRequest(_message.Message):
    __slots__ = ("jobs", "session")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[NewJob]
    session: SessionCall
    def __init__(self, jobs: _Optional[_Iterable[_Union[NewJob, _Mapping]]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class SubmitBulkReply(_message.Message):
    __slots__ = ("jobs",)
    JOBS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Submitted]
    def __init__(self, jobs: _Optional[_Iterable[_Union[Submitted, _Mapping]]] = ...) -> None: ...

class CheckJobsRequest(_message.Message):
    __slots__ = ("jobs", "as_bulks")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    AS_BULKS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[NewJob]
    as_bulks: bool
    def __init__(self, jobs: _Optional[_Iterable[_Union[NewJob, _Mapping]]] = ..., as_bulks: _Optional[bool] = ...) -> None: ...

class CheckJobsReply(_message.Message):
    __slots__ = ("position", "refusal")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    position: int
    refusal: str
    def __init__(self, position: _Optional[int] = ..., refusal: _Optional[str] = ...) -> None: ...

class ImportRequest(_message.Message):
    __slots__ = ("id", "from_lines", "to", "jobs", "steps", "session")
    class StepsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: Progress
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[Progress, _Mapping]] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    FROM_LINES_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    id: int
    from_lines: int
    to: ImportProgress
    jobs: _containers.RepeatedCompositeFieldContainer[NewJob]
    steps: _containers.MessageMap[int, Progress]
    session: SessionCall
    def __init__(self, id: _Optional[int] = ..., from_lines: _Optional[int] = ..., to: _Optional[_Union[ImportProgress, _Mapping]] = ..., jobs: _Optional[_Iterable[_Union[NewJob, _Mapping]]] = ..., steps: _Optional[_Mapping[int, Progress]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class ImportProgress(_message.Message):
    __slots__ = ("lines", "digest", "complete")
    LINES_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    COMPLETE_FIELD_NUMBER: _ClassVar[int]
    lines: int
    digest: int
    complete: bool
    def __init__(self, lines: _Optional[int] = ..., digest: _Optional[int] = ..., complete: _Optional[bool] = ...) -> None: ...

class ImportsRequest(_message.Message):
    __slots__ = ("exported",)
    EXPORTED_FIELD_NUMBER: _ClassVar[int]
    exported: _containers.RepeatedCompositeFieldContainer[ExportedJob]
    def __init__(self, exported: _Optional[_Iterable[_Union[ExportedJob, _Mapping]]] = ...) -> None: ...

class ImportsReply(_message.Message):
    __slots__ = ("unfinished", "existing", "changed")
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    EXISTING_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    unfinished: _containers.RepeatedCompositeFieldContainer[UnfinishedImport]
    existing: _containers.RepeatedScalarFieldContainer[int]
    changed: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, unfinished: _Optional[_Iterable[_Union[UnfinishedImport, _Mapping]]] = ..., existing: _Optional[_Iterable[int]] = ..., changed: _Optional[_Iterable[int]] = ...) -> None: ...

class UnfinishedImport(_message.Message):
    __slots__ = ("id", "group", "progress")
    ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    id: int
    group: int
    progress: ImportProgress
    def __init__(self, id: _Optional[int] = ..., group: _Optional[int] = ..., progress: _Optional[_Union[ImportProgress, _Mapping]] = ...) -> None: ...

class ExportedJob(_message.Message):
    __slots__ = ("id", "submitted_at_ms", "queue", "handler", "payload_digest")
    ID_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_DIGEST_FIELD_NUMBER: _ClassVar[int]
    id: int
    submitted_at_ms: int
    queue: str
    handler: str
    payload_digest: int
    def __init__(self, id: _Optional[int] = ..., submitted_at_ms: _Optional[int] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., payload_digest: _Optional[int] = ...) -> None: ...

class Submitted(_message.Message):
    __slots__ = ("id", "state", "index", "duplicate")
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    id: int
    state: JobState
    index: int
    duplicate: bool
    def __init__(self, id: _Optional[int] = ..., state: _Optional[_Union[JobState, str]] = ..., index: _Optional[int] = ..., duplicate: _Optional[bool] = ...) -> None: ...

class ClaimRequest(_message.Message):
    __slots__ = ("worker", "queues", "handlers", "max_jobs", "lease_ms", "wait_ms", "session", "round_robin", "as_declared", "reports_timeouts")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    MAX_JOBS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ROUND_ROBIN_FIELD_NUMBER: _ClassVar[int]
    AS_DECLARED_FIELD_NUMBER: _ClassVar[int]
    REPORTS_TIMEOUTS_FIELD_NUMBER: _ClassVar[int]
    worker: str
    queues: _containers.RepeatedScalarFieldContainer[str]
    handlers: _containers.RepeatedScalarFieldContainer[str]
    max_jobs: int
    lease_ms: int
    wait_ms: int
    session: SessionCall
    round_robin: bool
    as_declared: bool
    reports_timeouts: bool
    def __init__(self, worker: _Optional[str] = ..., queues: _Optional[_Iterable[str]] = ..., handlers: _Optional[_Iterable[str]] = ..., max_jobs: _Optional[int] = ..., lease_ms: _Optional[int] = ..., wait_ms: _Optional[int] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., round_robin: _Optional[bool] = ..., as_declared: _Optional[bool] = ..., reports_timeouts: _Optional[bool] = ...) -> None: ...

class ClaimReply(_message.Message):
    __slots__ = ("jobs", "index")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[ClaimedJob]
    index: int
    def __init__(self, jobs: _Optional[_Iterable[_Union[ClaimedJob, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class AwaitJobsRequest(_message.Message):
    __slots__ = ("claim", "after_index")
    CLAIM_FIELD_NUMBER: _ClassVar[int]
    AFTER_INDEX_FIELD_NUMBER: _ClassVar[int]
    claim: ClaimRequest
    after_index: int
    def __init__(self, claim: _Optional[_Union[ClaimRequest, _Mapping]] = ..., after_index: _Optional[int] = ...) -> None: ...

class AwaitJobsReply(_message.Message):
    __slots__ = ("available",)
    AVAILABLE_FIELD_NUMBER: _ClassVar[int]
    available: bool
    def __init__(self, available: _Optional[bool] = ...) -> None: ...

class ClaimedJob(_message.Message):
    __slots__ = ("id", "token", "attempt", "max_attempts", "deadline_ms", "timeout_ms", "queue", "handler", "payload", "lease_ms", "steps", "needs", "backoff_ms", "schedule", "scheduled_at_ms", "parents", "lost_attempts")
    ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    NEEDS_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_MS_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    PARENTS_FIELD_NUMBER: _ClassVar[int]
    LOST_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    id: int
    token: int
    attempt: int
    max_attempts: int
    deadline_ms: int
    timeout_ms: int
    queue: str
    handler: str
    payload: bytes
    lease_ms: int
    steps: _containers.RepeatedCompositeFieldContainer[Step]
    needs: _containers.RepeatedScalarFieldContainer[str]
    backoff_ms: int
    schedule: str
    scheduled_at_ms: int
    parents: _containers.RepeatedCompositeFieldContainer[ParentJob]
    lost_attempts: int
    def __init__(self, id: _Optional[int] = ..., token: _Optional[int] = ..., attempt: _Optional[int] = ..., max_attempts: _Optional[int] = ..., deadline_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., payload: _Optional[bytes] = ..., lease_ms: _Optional[int] = ..., steps: _Optional[_Iterable[_Union[Step, _Mapping]]] = ..., needs: _Optional[_Iterable[str]] = ..., backoff_ms: _Optional[int] = ..., schedule: _Optional[str] = ..., scheduled_at_ms: _Optional[int] = ..., parents: _Optional[_Iterable[_Union[ParentJob, _Mapping]]] = ..., lost_attempts: _Optional[int] = ...) -> None: ...

class ParentJob(_message.Message):
    __slots__ = ("id", "state", "result", "missing_result", "result_is_optional")
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    MISSING_RESULT_FIELD_NUMBER: _ClassVar[int]
    RESULT_IS_OPTIONAL_FIELD_NUMBER: _ClassVar[int]
    id: int
    state: JobState
    result: bytes
    missing_result: str
    result_is_optional: bool
    def __init__(self, id: _Optional[int] = ..., state: _Optional[_Union[JobState, str]] = ..., result: _Optional[bytes] = ..., missing_result: _Optional[str] = ..., result_is_optional: _Optional[bool] = ...) -> None: ...

class LeaseRef(_message.Message):
    __slots__ = ("job", "token")
    JOB_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    job: int
    token: int
    def __init__(self, job: _Optional[int] = ..., token: _Optional[int] = ...) -> None: ...

class HeartbeatLeasesRequest(_message.Message):
    __slots__ = ("leases", "lease_ms", "session")
    LEASES_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    leases: _containers.RepeatedCompositeFieldContainer[LeaseRef]
    lease_ms: int
    session: SessionCall
    def __init__(self, leases: _Optional[_Iterable[_Union[LeaseRef, _Mapping]]] = ..., lease_ms: _Optional[int] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class HeartbeatLeasesReply(_message.Message):
    __slots__ = ("renewals", "index", "quiet")
    RENEWALS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    QUIET_FIELD_NUMBER: _ClassVar[int]
    renewals: _containers.RepeatedCompositeFieldContainer[LeaseRenewal]
    index: int
    quiet: bool
    def __init__(self, renewals: _Optional[_Iterable[_Union[LeaseRenewal, _Mapping]]] = ..., index: _Optional[int] = ..., quiet: _Optional[bool] = ...) -> None: ...

class LeaseRenewal(_message.Message):
    __slots__ = ("deadline_ms", "refused", "cancel_requested")
    DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    CANCEL_REQUESTED_FIELD_NUMBER: _ClassVar[int]
    deadline_ms: int
    refused: str
    cancel_requested: bool
    def __init__(self, deadline_ms: _Optional[int] = ..., refused: _Optional[str] = ..., cancel_requested: _Optional[bool] = ...) -> None: ...

class AckRequest(_message.Message):
    __slots__ = ("acks", "session")
    ACKS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    acks: _containers.RepeatedCompositeFieldContainer[Ack]
    session: SessionCall
    def __init__(self, acks: _Optional[_Iterable[_Union[Ack, _Mapping]]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class Ack(_message.Message):
    __slots__ = ("lease", "result", "lacks_result")
    LEASE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    LACKS_RESULT_FIELD_NUMBER: _ClassVar[int]
    lease: LeaseRef
    result: bytes
    lacks_result: bool
    def __init__(self, lease: _Optional[_Union[LeaseRef, _Mapping]] = ..., result: _Optional[bytes] = ..., lacks_result: _Optional[bool] = ...) -> None: ...

class FailRequest(_message.Message):
    __slots__ = ("failures", "session")
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    failures: _containers.RepeatedCompositeFieldContainer[Failure]
    session: SessionCall
    def __init__(self, failures: _Optional[_Iterable[_Union[Failure, _Mapping]]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ("lease", "error", "retry_after_ms", "non_retryable")
    LEASE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    NON_RETRYABLE_FIELD_NUMBER: _ClassVar[int]
    lease: LeaseRef
    error: str
    retry_after_ms: int
    non_retryable: bool
    def __init__(self, lease: _Optional[_Union[LeaseRef, _Mapping]] = ..., error: _Optional[str] = ..., retry_after_ms: _Optional[int] = ..., non_retryable: _Optional[bool] = ...) -> None: ...

class ReleaseRequest(_message.Message):
    __slots__ = ("leases", "session", "delay_ms", "misfit")
    LEASES_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    MISFIT_FIELD_NUMBER: _ClassVar[int]
    leases: _containers.RepeatedCompositeFieldContainer[LeaseRef]
    session: SessionCall
    delay_ms: int
    misfit: str
    def __init__(self, leases: _Optional[_Iterable[_Union[LeaseRef, _Mapping]]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., delay_ms: _Optional[int] = ..., misfit: _Optional[str] = ...) -> None: ...

class ReportRequest(_message.Message):
    __slots__ = ("lease", "progress", "session")
    LEASE_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    lease: LeaseRef
    progress: Progress
    session: SessionCall
    def __init__(self, lease: _Optional[_Union[LeaseRef, _Mapping]] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class ReportReply(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class Progress(_message.Message):
    __slots__ = ("steps", "done", "total", "log")
    STEPS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    LOG_FIELD_NUMBER: _ClassVar[int]
    steps: _containers.RepeatedCompositeFieldContainer[Step]
    done: int
    total: int
    log: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, steps: _Optional[_Iterable[_Union[Step, _Mapping]]] = ..., done: _Optional[int] = ..., total: _Optional[int] = ..., log: _Optional[_Iterable[str]] = ...) -> None: ...

class Step(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: bytes
    def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class RegisterRequest(_message.Message):
    __slots__ = ("worker", "handlers", "labels", "stopping", "session", "tasks")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    STOPPING_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    worker: str
    handlers: _containers.RepeatedScalarFieldContainer[str]
    labels: _containers.RepeatedCompositeFieldContainer[Label]
    stopping: bool
    session: SessionCall
    tasks: _containers.RepeatedCompositeFieldContainer[Task]
    def __init__(self, worker: _Optional[str] = ..., handlers: _Optional[_Iterable[str]] = ..., labels: _Optional[_Iterable[_Union[Label, _Mapping]]] = ..., stopping: _Optional[bool] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., tasks: _Optional[_Iterable[_Union[Task, _Mapping]]] = ...) -> None: ...

class Task(_message.Message):
    __slots__ = ("job", "arguments", "worker", "needs_queue")
    JOB_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    NEEDS_QUEUE_FIELD_NUMBER: _ClassVar[int]
    job: NewJob
    arguments: _containers.RepeatedCompositeFieldContainer[Argument]
    worker: str
    needs_queue: bool
    def __init__(self, job: _Optional[_Union[NewJob, _Mapping]] = ..., arguments: _Optional[_Iterable[_Union[Argument, _Mapping]]] = ..., worker: _Optional[str] = ..., needs_queue: _Optional[bool] = ...) -> None: ...

class Argument(_message.Message):
    __slots__ = ("name", "type", "optional", "default")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    OPTIONAL_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_FIELD_NUMBER: _ClassVar[int]
    name: str
    type: str
    optional: bool
    default: str
    def __init__(self, name: _Optional[str] = ..., type: _Optional[str] = ..., optional: _Optional[bool] = ..., default: _Optional[str] = ...) -> None: ...

class TasksRequest(_message.Message):
    __slots__ = ("after", "with_arguments")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    WITH_ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    after: str
    with_arguments: bool
    def __init__(self, after: _Optional[str] = ..., with_arguments: _Optional[bool] = ...) -> None: ...

class TasksReply(_message.Message):
    __slots__ = ("tasks", "next")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[Task]
    next: str
    def __init__(self, tasks: _Optional[_Iterable[_Union[Task, _Mapping]]] = ..., next: _Optional[str] = ...) -> None: ...

class ForgetTaskRequest(_message.Message):
    __slots__ = ("handler", "queue", "session")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    handler: str
    queue: str
    session: SessionCall
    def __init__(self, handler: _Optional[str] = ..., queue: _Optional[str] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class ForgetTaskReply(_message.Message):
    __slots__ = ("changed", "index")
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    changed: bool
    index: int
    def __init__(self, changed: _Optional[bool] = ..., index: _Optional[int] = ...) -> None: ...

class Label(_message.Message):
    __slots__ = ("name", "capacity")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CAPACITY_FIELD_NUMBER: _ClassVar[int]
    name: str
    capacity: int
    def __init__(self, name: _Optional[str] = ..., capacity: _Optional[int] = ...) -> None: ...

class QuietRequest(_message.Message):
    __slots__ = ("worker", "quiet", "session")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    QUIET_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    worker: str
    quiet: bool
    session: SessionCall
    def __init__(self, worker: _Optional[str] = ..., quiet: _Optional[bool] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class WorkerReply(_message.Message):
    __slots__ = ("quiet", "index")
    QUIET_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    quiet: bool
    index: int
    def __init__(self, quiet: _Optional[bool] = ..., index: _Optional[int] = ...) -> None: ...

class WorkersRequest(_message.Message):
    __slots__ = ("min_index",)
    MIN_INDEX_FIELD_NUMBER: _ClassVar[int]
    min_index: int
    def __init__(self, min_index: _Optional[int] = ...) -> None: ...

class WorkersReply(_message.Message):
    __slots__ = ("workers", "applied")
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    workers: _containers.RepeatedCompositeFieldContainer[Worker]
    applied: int
    def __init__(self, workers: _Optional[_Iterable[_Union[Worker, _Mapping]]] = ..., applied: _Optional[int] = ...) -> None: ...

class Worker(_message.Message):
    __slots__ = ("name", "handlers", "labels", "quiet", "stopping", "running", "seen_at_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    QUIET_FIELD_NUMBER: _ClassVar[int]
    STOPPING_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    SEEN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    handlers: _containers.RepeatedScalarFieldContainer[str]
    labels: _containers.RepeatedCompositeFieldContainer[Label]
    quiet: bool
    stopping: bool
    running: int
    seen_at_ms: int
    def __init__(self, name: _Optional[str] = ..., handlers: _Optional[_Iterable[str]] = ..., labels: _Optional[_Iterable[_Union[Label, _Mapping]]] = ..., quiet: _Optional[bool] = ..., stopping: _Optional[bool] = ..., running: _Optional[int] = ..., seen_at_ms: _Optional[int] = ...) -> None: ...

class ChangeJobRequest(_message.Message):
    __slots__ = ("id", "change", "session")
    ID_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    id: int
    change: str
    session: SessionCall
    def __init__(self, id: _Optional[int] = ..., change: _Optional[str] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class ChangeJobReply(_message.Message):
    __slots__ = ("state", "index")
    STATE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    state: JobState
    index: int
    def __init__(self, state: _Optional[_Union[JobState, str]] = ..., index: _Optional[int] = ...) -> None: ...

class SettleReply(_message.Message):
    __slots__ = ("settled", "index")
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    settled: _containers.RepeatedCompositeFieldContainer[Settled]
    index: int
    def __init__(self, settled: _Optional[_Iterable[_Union[Settled, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class Settled(_message.Message):
    __slots__ = ("state", "refused", "repeated_call")
    STATE_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    REPEATED_CALL_FIELD_NUMBER: _ClassVar[int]
    state: JobState
    refused: str
    repeated_call: bool
    def __init__(self, state: _Optional[_Union[JobState, str]] = ..., refused: _Optional[str] = ..., repeated_call: _Optional[bool] = ...) -> None: ...

class CancelRequest(_message.Message):
    __slots__ = ("id", "session")
    ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    id: int
    session: SessionCall
    def __init__(self, id: _Optional[int] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class CancelReply(_message.Message):
    __slots__ = ("state", "index")
    STATE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    state: JobState
    index: int
    def __init__(self, state: _Optional[_Union[JobState, str]] = ..., index: _Optional[int] = ...) -> None: ...

class RetryRequest(_message.Message):
    __slots__ = ("id", "session", "force", "keep_waiting")
    ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    KEEP_WAITING_FIELD_NUMBER: _ClassVar[int]
    id: int
    session: SessionCall
    force: bool
    keep_waiting: bool
    def __init__(self, id: _Optional[int] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., force: _Optional[bool] = ..., keep_waiting: _Optional[bool] = ...) -> None: ...

class RetryReply(_message.Message):
    __slots__ = ("state", "index", "changed", "refused", "overrode")
    STATE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    OVERRODE_FIELD_NUMBER: _ClassVar[int]
    state: JobState
    index: int
    changed: bool
    refused: str
    overrode: bool
    def __init__(self, state: _Optional[_Union[JobState, str]] = ..., index: _Optional[int] = ..., changed: _Optional[bool] = ..., refused: _Optional[str] = ..., overrode: _Optional[bool] = ...) -> None: ...

class PauseQueueRequest(_message.Message):
    __slots__ = ("queue", "paused", "session")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    queue: str
    paused: bool
    session: SessionCall
    def __init__(self, queue: _Optional[str] = ..., paused: _Optional[bool] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class PauseQueueReply(_message.Message):
    __slots__ = ("changed", "index")
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    changed: bool
    index: int
    def __init__(self, changed: _Optional[bool] = ..., index: _Optional[int] = ...) -> None: ...

class PurgeRequest(_message.Message):
    __slots__ = ("queue", "state", "older_than_ms", "session")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    OLDER_THAN_MS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: JobState
    older_than_ms: int
    session: SessionCall
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[_Union[JobState, str]] = ..., older_than_ms: _Optional[int] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class PurgeReply(_message.Message):
    __slots__ = ("before_ms", "index")
    BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    before_ms: int
    index: int
    def __init__(self, before_ms: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class Schedule(_message.Message):
    __slots__ = ("name", "cron", "time_zone", "job", "overlap", "catch_up", "catch_up_ms", "jitter_ms", "clock_change", "start_ms", "end_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_MS_FIELD_NUMBER: _ClassVar[int]
    JITTER_MS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_CHANGE_FIELD_NUMBER: _ClassVar[int]
    START_MS_FIELD_NUMBER: _ClassVar[int]
    END_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    cron: str
    time_zone: str
    job: NewJob
    overlap: str
    catch_up: str
    catch_up_ms: int
    jitter_ms: int
    clock_change: str
    start_ms: int
    end_ms: int
    def __init__(self, name: _Optional[str] = ..., cron: _Optional[str] = ..., time_zone: _Optional[str] = ..., job: _Optional[_Union[NewJob, _Mapping]] = ..., overlap: _Optional[str] = ..., catch_up: _Optional[str] = ..., catch_up_ms: _Optional[int] = ..., jitter_ms: _Optional[int] = ..., clock_change: _Optional[str] = ..., start_ms: _Optional[int] = ..., end_ms: _Optional[int] = ...) -> None: ...

class SetScheduleRequest(_message.Message):
    __slots__ = ("schedule", "replace", "session")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    schedule: Schedule
    replace: bool
    session: SessionCall
    def __init__(self, schedule: _Optional[_Union[Schedule, _Mapping]] = ..., replace: _Optional[bool] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class ChangeScheduleRequest(_message.Message):
    __slots__ = ("name", "pause", "resume", "remove", "backfill", "session", "run")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    BACKFILL_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    name: str
    pause: str
    resume: bool
    remove: bool
    backfill: TimeRange
    session: SessionCall
    run: bool
    def __init__(self, name: _Optional[str] = ..., pause: _Optional[str] = ..., resume: _Optional[bool] = ..., remove: _Optional[bool] = ..., backfill: _Optional[_Union[TimeRange, _Mapping]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., run: _Optional[bool] = ...) -> None: ...

class TimeRange(_message.Message):
    __slots__ = ("from_ms", "until_ms")
    FROM_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    from_ms: int
    until_ms: int
    def __init__(self, from_ms: _Optional[int] = ..., until_ms: _Optional[int] = ...) -> None: ...

class ScheduleReply(_message.Message):
    __slots__ = ("changed", "next_ms", "submitted", "index", "job")
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    NEXT_MS_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    changed: bool
    next_ms: int
    submitted: int
    index: int
    job: int
    def __init__(self, changed: _Optional[bool] = ..., next_ms: _Optional[int] = ..., submitted: _Optional[int] = ..., index: _Optional[int] = ..., job: _Optional[int] = ...) -> None: ...

class SchedulesRequest(_message.Message):
    __slots__ = ("name", "min_index")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MIN_INDEX_FIELD_NUMBER: _ClassVar[int]
    name: str
    min_index: int
    def __init__(self, name: _Optional[str] = ..., min_index: _Optional[int] = ...) -> None: ...

class SchedulesReply(_message.Message):
    __slots__ = ("schedules", "applied")
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    schedules: _containers.RepeatedCompositeFieldContainer[ScheduleStatus]
    applied: int
    def __init__(self, schedules: _Optional[_Iterable[_Union[ScheduleStatus, _Mapping]]] = ..., applied: _Optional[int] = ...) -> None: ...

class ScheduleStatus(_message.Message):
    __slots__ = ("schedule", "next_ms", "paused", "last_job", "history", "last_state", "last_error", "last_attempt", "upcoming_ms", "last_superseded", "run_retries_last")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    NEXT_MS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    LAST_JOB_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    LAST_STATE_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    LAST_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    UPCOMING_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_SUPERSEDED_FIELD_NUMBER: _ClassVar[int]
    RUN_RETRIES_LAST_FIELD_NUMBER: _ClassVar[int]
    schedule: Schedule
    next_ms: int
    paused: str
    last_job: int
    history: _containers.RepeatedCompositeFieldContainer[ScheduleFire]
    last_state: JobState
    last_error: str
    last_attempt: int
    upcoming_ms: _containers.RepeatedScalarFieldContainer[int]
    last_superseded: bool
    run_retries_last: bool
    def __init__(self, schedule: _Optional[_Union[Schedule, _Mapping]] = ..., next_ms: _Optional[int] = ..., paused: _Optional[str] = ..., last_job: _Optional[int] = ..., history: _Optional[_Iterable[_Union[ScheduleFire, _Mapping]]] = ..., last_state: _Optional[_Union[JobState, str]] = ..., last_error: _Optional[str] = ..., last_attempt: _Optional[int] = ..., upcoming_ms: _Optional[_Iterable[int]] = ..., last_superseded: _Optional[bool] = ..., run_retries_last: _Optional[bool] = ...) -> None: ...

class ScheduleFire(_message.Message):
    __slots__ = ("scheduled_at_ms", "job", "skipped")
    SCHEDULED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    scheduled_at_ms: int
    job: int
    skipped: str
    def __init__(self, scheduled_at_ms: _Optional[int] = ..., job: _Optional[int] = ..., skipped: _Optional[str] = ...) -> None: ...

class DeleteRequest(_message.Message):
    __slots__ = ("ids", "session")
    IDS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    session: SessionCall
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class DeleteReply(_message.Message):
    __slots__ = ("unfinished", "index")
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    unfinished: _containers.RepeatedScalarFieldContainer[int]
    index: int
    def __init__(self, unfinished: _Optional[_Iterable[int]] = ..., index: _Optional[int] = ...) -> None: ...

class EventRequest(_message.Message):
    __slots__ = ("name", "session")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    name: str
    session: SessionCall
    def __init__(self, name: _Optional[str] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ...) -> None: ...

class EventReply(_message.Message):
    __slots__ = ("waiting", "index")
    WAITING_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    waiting: int
    index: int
    def __init__(self, waiting: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class QueueLimits(_message.Message):
    __slots__ = ("queue", "running", "rate", "running_per_key", "rate_per_key", "waiting", "max_wait_ms", "max_discarded_ppm")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    RATE_FIELD_NUMBER: _ClassVar[int]
    RUNNING_PER_KEY_FIELD_NUMBER: _ClassVar[int]
    RATE_PER_KEY_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    MAX_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_DISCARDED_PPM_FIELD_NUMBER: _ClassVar[int]
    queue: str
    running: int
    rate: Rate
    running_per_key: int
    rate_per_key: Rate
    waiting: int
    max_wait_ms: int
    max_discarded_ppm: int
    def __init__(self, queue: _Optional[str] = ..., running: _Optional[int] = ..., rate: _Optional[_Union[Rate, _Mapping]] = ..., running_per_key: _Optional[int] = ..., rate_per_key: _Optional[_Union[Rate, _Mapping]] = ..., waiting: _Optional[int] = ..., max_wait_ms: _Optional[int] = ..., max_discarded_ppm: _Optional[int] = ...) -> None: ...

class Rate(_message.Message):
    __slots__ = ("jobs", "period_ms")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    PERIOD_MS_FIELD_NUMBER: _ClassVar[int]
    jobs: int
    period_ms: int
    def __init__(self, jobs: _Optional[int] = ..., period_ms: _Optional[int] = ...) -> None: ...

class SetLimitsRequest(_message.Message):
    __slots__ = ("limits", "session", "replace")
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    limits: QueueLimits
    session: SessionCall
    replace: bool
    def __init__(self, limits: _Optional[_Union[QueueLimits, _Mapping]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., replace: _Optional[bool] = ...) -> None: ...

class SetLimitsReply(_message.Message):
    __slots__ = ("changed", "index")
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    changed: bool
    index: int
    def __init__(self, changed: _Optional[bool] = ..., index: _Optional[int] = ...) -> None: ...

class LimitsRequest(_message.Message):
    __slots__ = ("min_index",)
    MIN_INDEX_FIELD_NUMBER: _ClassVar[int]
    min_index: int
    def __init__(self, min_index: _Optional[int] = ...) -> None: ...

class LimitsReply(_message.Message):
    __slots__ = ("queues", "applied", "waits")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[QueueLimits]
    applied: int
    waits: _containers.RepeatedCompositeFieldContainer[Wait]
    def __init__(self, queues: _Optional[_Iterable[_Union[QueueLimits, _Mapping]]] = ..., applied: _Optional[int] = ..., waits: _Optional[_Iterable[_Union[Wait, _Mapping]]] = ...) -> None: ...

class Wait(_message.Message):
    __slots__ = ("queue", "key", "waiting", "next", "behind")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    BEHIND_FIELD_NUMBER: _ClassVar[int]
    queue: str
    key: str
    waiting: int
    next: int
    behind: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, queue: _Optional[str] = ..., key: _Optional[str] = ..., waiting: _Optional[int] = ..., next: _Optional[int] = ..., behind: _Optional[_Iterable[int]] = ...) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("id", "min_index", "wait_ms", "local")
    ID_FIELD_NUMBER: _ClassVar[int]
    MIN_INDEX_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    id: int
    min_index: int
    wait_ms: int
    local: bool
    def __init__(self, id: _Optional[int] = ..., min_index: _Optional[int] = ..., wait_ms: _Optional[int] = ..., local: _Optional[bool] = ...) -> None: ...

class GetReply(_message.Message):
    __slots__ = ("job", "applied")
    JOB_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    job: Job
    applied: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., applied: _Optional[int] = ...) -> None: ...

class ListRequest(_message.Message):
    __slots__ = ("states", "queue", "handler", "before_id", "limit", "min_index", "words", "error", "older_than_ms", "newer_than_ms", "summary", "allow_empty", "batch", "query", "before_ms", "skip_unavailable", "as_of", "with_details")
    STATES_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    BEFORE_ID_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    MIN_INDEX_FIELD_NUMBER: _ClassVar[int]
    WORDS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    OLDER_THAN_MS_FIELD_NUMBER: _ClassVar[int]
    NEWER_THAN_MS_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    ALLOW_EMPTY_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    SKIP_UNAVAILABLE_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    WITH_DETAILS_FIELD_NUMBER: _ClassVar[int]
    states: _containers.RepeatedScalarFieldContainer[JobState]
    queue: str
    handler: str
    before_id: int
    limit: int
    min_index: int
    words: _containers.RepeatedScalarFieldContainer[str]
    error: str
    older_than_ms: int
    newer_than_ms: int
    summary: bool
    allow_empty: bool
    batch: str
    query: str
    before_ms: int
    skip_unavailable: bool
    as_of: str
    with_details: bool
    def __init__(self, states: _Optional[_Iterable[_Union[JobState, str]]] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., before_id: _Optional[int] = ..., limit: _Optional[int] = ..., min_index: _Optional[int] = ..., words: _Optional[_Iterable[str]] = ..., error: _Optional[str] = ..., older_than_ms: _Optional[int] = ..., newer_than_ms: _Optional[int] = ..., summary: _Optional[bool] = ..., allow_empty: _Optional[bool] = ..., batch: _Optional[str] = ..., query: _Optional[str] = ..., before_ms: _Optional[int] = ..., skip_unavailable: _Optional[bool] = ..., as_of: _Optional[str] = ..., with_details: _Optional[bool] = ...) -> None: ...

class ListReply(_message.Message):
    __slots__ = ("jobs", "applied", "more", "next_before", "discarded", "summary", "next_before_ms", "scanned", "unavailable_groups", "order_ms")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    NEXT_BEFORE_FIELD_NUMBER: _ClassVar[int]
    DISCARDED_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    NEXT_BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    SCANNED_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_GROUPS_FIELD_NUMBER: _ClassVar[int]
    ORDER_MS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Job]
    applied: int
    more: bool
    next_before: int
    discarded: int
    summary: JobSummary
    next_before_ms: int
    scanned: int
    unavailable_groups: _containers.RepeatedScalarFieldContainer[int]
    order_ms: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, jobs: _Optional[_Iterable[_Union[Job, _Mapping]]] = ..., applied: _Optional[int] = ..., more: _Optional[bool] = ..., next_before: _Optional[int] = ..., discarded: _Optional[int] = ..., summary: _Optional[_Union[JobSummary, _Mapping]] = ..., next_before_ms: _Optional[int] = ..., scanned: _Optional[int] = ..., unavailable_groups: _Optional[_Iterable[int]] = ..., order_ms: _Optional[_Iterable[int]] = ...) -> None: ...

class JobSummary(_message.Message):
    __slots__ = ("jobs", "groups", "incomplete", "as_of", "timing", "bytes")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    TIMING_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    jobs: int
    groups: _containers.RepeatedCompositeFieldContainer[JobGroup]
    incomplete: bool
    as_of: str
    timing: JobTiming
    bytes: int
    def __init__(self, jobs: _Optional[int] = ..., groups: _Optional[_Iterable[_Union[JobGroup, _Mapping]]] = ..., incomplete: _Optional[bool] = ..., as_of: _Optional[str] = ..., timing: _Optional[_Union[JobTiming, _Mapping]] = ..., bytes: _Optional[int] = ...) -> None: ...

class JobTiming(_message.Message):
    __slots__ = ("expired", "not_due", "last_due_in_ms")
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    NOT_DUE_FIELD_NUMBER: _ClassVar[int]
    LAST_DUE_IN_MS_FIELD_NUMBER: _ClassVar[int]
    expired: int
    not_due: int
    last_due_in_ms: int
    def __init__(self, expired: _Optional[int] = ..., not_due: _Optional[int] = ..., last_due_in_ms: _Optional[int] = ...) -> None: ...

class JobGroup(_message.Message):
    __slots__ = ("state", "handler", "error", "jobs", "newest", "pattern")
    STATE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    state: JobState
    handler: str
    error: str
    jobs: int
    newest: int
    pattern: str
    def __init__(self, state: _Optional[_Union[JobState, str]] = ..., handler: _Optional[str] = ..., error: _Optional[str] = ..., jobs: _Optional[int] = ..., newest: _Optional[int] = ..., pattern: _Optional[str] = ...) -> None: ...

class Job(_message.Message):
    __slots__ = ("id", "queue", "handler", "priority", "state", "attempt", "max_attempts", "submitted_at_ms", "submit_index", "run_at_ms", "finished_at_ms", "token", "deadline_ms", "worker", "completed_token", "cancel_requested", "error", "payload", "result", "payload_bytes", "history", "history_dropped", "timeout_ms", "retry_delay_ms", "started_at_ms", "ended_at_ms", "waits_for", "unique_key", "key", "weight", "expires_at_ms", "needs", "batch", "progress", "dependencies", "dependents", "schedule", "scheduled_at_ms", "cancelled_by", "wait_reason", "options", "result_bytes")
    ID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    RUN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    FINISHED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CANCEL_REQUESTED_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_BYTES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    HISTORY_DROPPED_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    STARTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    NEEDS_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    DEPENDENCIES_FIELD_NUMBER: _ClassVar[int]
    DEPENDENTS_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_BY_FIELD_NUMBER: _ClassVar[int]
    WAIT_REASON_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    RESULT_BYTES_FIELD_NUMBER: _ClassVar[int]
    id: int
    queue: str
    handler: str
    priority: int
    state: JobState
    attempt: int
    max_attempts: int
    submitted_at_ms: int
    submit_index: int
    run_at_ms: int
    finished_at_ms: int
    token: int
    deadline_ms: int
    worker: str
    completed_token: int
    cancel_requested: bool
    error: str
    payload: bytes
    result: bytes
    payload_bytes: int
    history: _containers.RepeatedCompositeFieldContainer[JobEvent]
    history_dropped: int
    timeout_ms: int
    retry_delay_ms: int
    started_at_ms: int
    ended_at_ms: int
    waits_for: _containers.RepeatedScalarFieldContainer[str]
    unique_key: str
    key: str
    weight: int
    expires_at_ms: int
    needs: _containers.RepeatedScalarFieldContainer[str]
    batch: str
    progress: Progress
    dependencies: _containers.RepeatedCompositeFieldContainer[Dependency]
    dependents: _containers.RepeatedScalarFieldContainer[int]
    schedule: str
    scheduled_at_ms: int
    cancelled_by: str
    wait_reason: str
    options: NewJob
    result_bytes: int
    def __init__(self, id: _Optional[int] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., priority: _Optional[int] = ..., state: _Optional[_Union[JobState, str]] = ..., attempt: _Optional[int] = ..., max_attempts: _Optional[int] = ..., submitted_at_ms: _Optional[int] = ..., submit_index: _Optional[int] = ..., run_at_ms: _Optional[int] = ..., finished_at_ms: _Optional[int] = ..., token: _Optional[int] = ..., deadline_ms: _Optional[int] = ..., worker: _Optional[str] = ..., completed_token: _Optional[int] = ..., cancel_requested: _Optional[bool] = ..., error: _Optional[str] = ..., payload: _Optional[bytes] = ..., result: _Optional[bytes] = ..., payload_bytes: _Optional[int] = ..., history: _Optional[_Iterable[_Union[JobEvent, _Mapping]]] = ..., history_dropped: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., retry_delay_ms: _Optional[int] = ..., started_at_ms: _Optional[int] = ..., ended_at_ms: _Optional[int] = ..., waits_for: _Optional[_Iterable[str]] = ..., unique_key: _Optional[str] = ..., key: _Optional[str] = ..., weight: _Optional[int] = ..., expires_at_ms: _Optional[int] = ..., needs: _Optional[_Iterable[str]] = ..., batch: _Optional[str] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., dependencies: _Optional[_Iterable[_Union[Dependency, _Mapping]]] = ..., dependents: _Optional[_Iterable[int]] = ..., schedule: _Optional[str] = ..., scheduled_at_ms: _Optional[int] = ..., cancelled_by: _Optional[str] = ..., wait_reason: _Optional[str] = ..., options: _Optional[_Union[NewJob, _Mapping]] = ..., result_bytes: _Optional[int] = ...) -> None: ...

class Dependency(_message.Message):
    __slots__ = ("depth", "name", "handler", "state", "finished", "total")
    DEPTH_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    FINISHED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    depth: int
    name: str
    handler: str
    state: JobState
    finished: int
    total: int
    def __init__(self, depth: _Optional[int] = ..., name: _Optional[str] = ..., handler: _Optional[str] = ..., state: _Optional[_Union[JobState, str]] = ..., finished: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class JobEvent(_message.Message):
    __slots__ = ("at_ms", "index", "attempt", "what", "note")
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    WHAT_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    index: int
    attempt: int
    what: str
    note: str
    def __init__(self, at_ms: _Optional[int] = ..., index: _Optional[int] = ..., attempt: _Optional[int] = ..., what: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class JobsChanged(_message.Message):
    __slots__ = ("index", "submitted", "claimed", "completed", "failed", "cancelled", "cancel_requested", "retried", "queue_paused", "queue_resumed", "due", "refused", "purged", "released", "deleted", "unblocked", "parent_failed", "suspended", "unsuspended")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    CLAIMED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    CANCEL_REQUESTED_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    QUEUE_PAUSED_FIELD_NUMBER: _ClassVar[int]
    QUEUE_RESUMED_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    PURGED_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    UNBLOCKED_FIELD_NUMBER: _ClassVar[int]
    PARENT_FAILED_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    UNSUSPENDED_FIELD_NUMBER: _ClassVar[int]
    index: int
    submitted: JobIds
    claimed: JobsClaimed
    completed: JobIds
    failed: JobIds
    cancelled: JobIds
    cancel_requested: JobIds
    retried: JobIds
    queue_paused: str
    queue_resumed: str
    due: int
    refused: str
    purged: JobsPurged
    released: JobIds
    deleted: JobIds
    unblocked: JobIds
    parent_failed: JobIds
    suspended: JobIds
    unsuspended: JobIds
    def __init__(self, index: _Optional[int] = ..., submitted: _Optional[_Union[JobIds, _Mapping]] = ..., claimed: _Optional[_Union[JobsClaimed, _Mapping]] = ..., completed: _Optional[_Union[JobIds, _Mapping]] = ..., failed: _Optional[_Union[JobIds, _Mapping]] = ..., cancelled: _Optional[_Union[JobIds, _Mapping]] = ..., cancel_requested: _Optional[_Union[JobIds, _Mapping]] = ..., retried: _Optional[_Union[JobIds, _Mapping]] = ..., queue_paused: _Optional[str] = ..., queue_resumed: _Optional[str] = ..., due: _Optional[int] = ..., refused: _Optional[str] = ..., purged: _Optional[_Union[JobsPurged, _Mapping]] = ..., released: _Optional[_Union[JobIds, _Mapping]] = ..., deleted: _Optional[_Union[JobIds, _Mapping]] = ..., unblocked: _Optional[_Union[JobIds, _Mapping]] = ..., parent_failed: _Optional[_Union[JobIds, _Mapping]] = ..., suspended: _Optional[_Union[JobIds, _Mapping]] = ..., unsuspended: _Optional[_Union[JobIds, _Mapping]] = ...) -> None: ...

class JobIds(_message.Message):
    __slots__ = ("first", "last", "count")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    first: int
    last: int
    count: int
    def __init__(self, first: _Optional[int] = ..., last: _Optional[int] = ..., count: _Optional[int] = ...) -> None: ...

class JobsClaimed(_message.Message):
    __slots__ = ("jobs", "worker")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    jobs: JobIds
    worker: str
    def __init__(self, jobs: _Optional[_Union[JobIds, _Mapping]] = ..., worker: _Optional[str] = ...) -> None: ...

class JobsPurged(_message.Message):
    __slots__ = ("queue", "state", "before_ms")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: JobState
    before_ms: int
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[_Union[JobState, str]] = ..., before_ms: _Optional[int] = ...) -> None: ...
