//! The encoding of operations in the log. No other file depends on it.
//!
//! The encoding is positional, so a released variant must never change. `codec/released.txt` pins the bytes. We write
//! each operation in the oldest form that can represent it, because sessions store digests of these forms. When an
//! operation gains a field, its variant stays unchanged and the value is appended as a [`Field`].

#[cfg(test)]
mod tests;

use std::{
    borrow::Cow::{self, Borrowed},
    sync::Arc,
};

use raftdeck_state_machine::{Call, SessionId, SessionOwner};
use raftdeck_types::{JobId, LogTime, Millis};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    job::{
        new_job::NewJob,
        options::JobOption,
        payload::{CompressedPayload, Payload},
    },
    ops::*,
    schedule::Extras,
    state::{batch_runs::FailedRun, imports::ImportStep, lease::Lease, tasks::Task},
};

type NewJobs<'a> = Cow<'a, [(NewJob, Vec<JobOption>)]>;

/// An operation as it is stored in the log. Variants are encoded by position, so add new ones at the end.
#[derive(Debug, Serialize, Deserialize)]
pub enum Logged<'a> {
    Submit(PlainJobs<'a>),
    Claim(Cow<'a, Claim>),
    Heartbeat(Cow<'a, Heartbeat>),
    Ack(Cow<'a, Acks>),
    Fail(Cow<'a, Failures>),
    Cancel(Cow<'a, Cancel>),
    Tick,
    OpenSession,
    Retry(JobId),
    PauseQueue(Cow<'a, PauseQueue>),
    Purge(Cow<'a, Purge>),
    Release(Cow<'a, [Lease]>),
    SetSchedule(Cow<'a, SetSchedule>),
    ChangeSchedule(Cow<'a, ChangeSchedule>),
    Requeue(Cow<'a, Requeue>),
    Delete(Cow<'a, Delete>),
    SubmitWith(NewJobs<'a>),
    SendEvent(Cow<'a, SendEvent>),
    SetLimits(Cow<'a, SetLimits>),
    OpenSessionFor(SessionOwner),
    ChangeJob(Cow<'a, ChangeJob>),
    Snooze(Cow<'a, [Lease]>, Millis),
    Report(Cow<'a, Report>),
    Register(Cow<'a, Register>),
    Quiet(Cow<'a, Quiet>),
    Deliver(Cow<'a, Deliver>),
    Delivered(Cow<'a, Delivered>),
    SubmitChecked(NewJobs<'a>, Cow<'a, Readings>),
    JoinSession(SessionId),
    Relay(Cow<'a, Relay>),
    Trim(LogTime),
    Resume(Cow<'a, Requeue>, Cow<'a, Resume>),
    DeliverResults(Cow<'a, DeliverResults>),
    SetScheduleWith(Cow<'a, SetSchedule>, Cow<'a, Extras>),
    BulkStep(Cow<'a, BulkStep>),
    ClaimInTurn(Cow<'a, Claim>),
    Owned(Cow<'a, str>, Box<Logged<'a>>),
    SetShare(Cow<'a, SetShare>),
    Free(Cow<'a, Free>),
    Extended(Box<Logged<'a>>, Vec<Field<'a>>),
    RunSchedule(Cow<'a, RunSchedule>),
    ForgetTask(Cow<'a, ForgetTask>),
}

/// A field that was added to an operation after its release. Variants are encoded by position.
#[derive(Debug, Serialize, Deserialize)]
pub enum Field<'a> {
    TrimExpiries(Cow<'a, [Expiry]>),
    MaxWait(Millis),
    MaxDiscarded(u32),
    /// The payload of the job at this position in a submit. The job itself is logged with an empty payload.
    CompressedPayload(usize, Arc<CompressedPayload>),
    /// The ack at this position has no result.
    LacksResult(usize),
    PurgedRuns(Cow<'a, [FailedRun]>),
    Import(Cow<'a, ImportStep>),
    Tasks(Cow<'a, [Task]>),
    ClaimTerms(ClaimTerms),
    Misfit(Cow<'a, str>),
}

#[derive(Debug, thiserror::Error)]
#[error("an operation has a field of another one")]
pub(crate) struct MisplacedField;

impl<'a> Field<'a> {
    /// Returns the added fields of an operation, omitting those that have their default value.
    fn added_to(op: &'a Op) -> Vec<Field<'a>> {
        match op {
            Op::Trim(trim) if !trim.expiries.is_empty() => vec![Field::TrimExpiries(Borrowed(&trim.expiries))],
            Op::Submit(Submit { import: Some(step), .. }) => vec![Field::Import(Borrowed(step))],
            Op::SetLimits(set) => {
                let max_wait = set.limits.max_wait_ms.map(Field::MaxWait);
                max_wait.into_iter().chain(set.limits.max_discarded_ppm.map(Field::MaxDiscarded)).collect()
            }
            Op::Ack(Acks { acks }) => {
                let lacking = acks.iter().enumerate().filter(|(_, ack)| ack.lacks_result);
                lacking.map(|(position, _)| Field::LacksResult(position)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the fields that the leader adds to an operation, or may leave out of it. A session does not compare them.
    fn chosen_by_leader(op: &'a Op) -> Option<Field<'a>> {
        match op {
            Op::Submit(Submit { read: Some(read), .. }) if !read.purged_runs.is_empty() => {
                Some(Field::PurgedRuns(Borrowed(&read.purged_runs)))
            }
            Op::Register(register) if !register.tasks.is_empty() => Some(Field::Tasks(Borrowed(&register.tasks))),
            Op::Claim(claim) if claim.terms != ClaimTerms::default() => Some(Field::ClaimTerms(claim.terms)),
            Op::Release(Release { misfit: Some(misfit), .. }) => Some(Field::Misfit(Borrowed(misfit))),
            _ => None,
        }
    }

    /// Stores this field in a decoded operation. Fails if the field belongs to a different kind of operation.
    fn set_in(self, op: &mut Op) -> Result<(), MisplacedField> {
        match self {
            Field::TrimExpiries(expiries) => {
                let Op::Trim(trim) = op else { return Err(MisplacedField) };
                trim.expiries = expiries.into_owned();
            }
            Field::MaxWait(ms) => {
                let Op::SetLimits(set) = op else { return Err(MisplacedField) };
                set.limits.max_wait_ms = Some(ms);
            }
            Field::MaxDiscarded(ppm) => {
                let Op::SetLimits(set) = op else { return Err(MisplacedField) };
                set.limits.max_discarded_ppm = Some(ppm);
            }
            Field::CompressedPayload(position, payload) => {
                let Op::Submit(submit) = op else { return Err(MisplacedField) };
                let (job, _) = submit.jobs.get_mut(position).ok_or(MisplacedField)?;
                job.payload = Payload::Compressed(payload);
            }
            Field::LacksResult(position) => {
                let Op::Ack(Acks { acks }) = op else { return Err(MisplacedField) };
                acks.get_mut(position).ok_or(MisplacedField)?.lacks_result = true;
            }
            Field::PurgedRuns(runs) => {
                let Op::Submit(Submit { read: Some(read), .. }) = op else { return Err(MisplacedField) };
                read.purged_runs = runs.into_owned();
            }
            Field::Import(step) => {
                let Op::Submit(submit) = op else { return Err(MisplacedField) };
                submit.import = Some(Box::new(step.into_owned()));
            }
            Field::Tasks(tasks) => {
                let Op::Register(register) = op else { return Err(MisplacedField) };
                register.tasks = tasks.into_owned();
            }
            Field::ClaimTerms(terms) => {
                let Op::Claim(claim) = op else { return Err(MisplacedField) };
                claim.terms = terms;
            }
            Field::Misfit(misfit) => {
                let Op::Release(release) = op else { return Err(MisplacedField) };
                release.misfit = Some(misfit.into_owned());
            }
        }
        Ok(())
    }
}

impl<'a> Logged<'a> {
    /// Returns the log form of an operation. The user is only logged if the operation has new jobs to charge to them.
    pub fn of(op: &'a Op, user: Option<&'a str>) -> Logged<'a> {
        let logged = Logged::without_new_fields(op).with_compressed_payloads().with_new_fields(op);
        let logged = logged.extended(Vec::from_iter(Field::chosen_by_leader(op)));
        match user {
            Some(user) if op.new_jobs().next().is_some() => Logged::Owned(user.into(), Box::new(logged)),
            _ => logged,
        }
    }

    /// Returns the form that a session uses to recognise a repeated call. It excludes whatever the leader has looked up
    /// for the call, and does not depend on compression.
    pub(crate) fn as_requested(op: &'a Op) -> Logged<'a> {
        let logged = match Logged::without_new_fields(op) {
            Logged::Requeue(record) | Logged::Resume(record, _) => Logged::Retry(record.job.id),
            Logged::SubmitChecked(jobs, _) => Logged::SubmitWith(jobs),
            Logged::ClaimInTurn(claim) => Logged::Claim(claim),
            logged => logged,
        };
        logged.without_retry_links().with_new_fields(op)
    }

    /// Removes `RetryOf` options. They are no part of the digests that sessions have stored.
    fn without_retry_links(self) -> Logged<'a> {
        let is_link = |option: &JobOption| matches!(option, JobOption::RetryOf(_));
        match self {
            Logged::SubmitWith(mut jobs) if jobs.iter().flat_map(|(_, options)| options).any(is_link) => {
                jobs.to_mut().iter_mut().for_each(|(_, options)| options.retain(|option| !is_link(option)));
                let are_plain = jobs.iter().all(|(_, options)| options.is_empty());
                if are_plain { Logged::Submit(PlainJobs(jobs)) } else { Logged::SubmitWith(jobs) }
            }
            logged => logged,
        }
    }

    /// Moves the compressed payloads of a submit into extra fields. Serializing them in place would decompress them.
    fn with_compressed_payloads(mut self) -> Logged<'a> {
        let (Logged::Submit(PlainJobs(jobs)) | Logged::SubmitWith(jobs) | Logged::SubmitChecked(jobs, _)) = &mut self
        else {
            return self;
        };
        let mut fields = Vec::new();
        for position in 0..jobs.len() {
            if let Payload::Compressed(payload) = &jobs[position].0.payload {
                fields.push(Field::CompressedPayload(position, Arc::clone(payload)));
                jobs.to_mut()[position].0.payload = Payload::default();
            }
        }
        self.extended(fields)
    }

    fn with_new_fields(self, op: &'a Op) -> Logged<'a> {
        self.extended(Field::added_to(op))
    }

    fn extended(self, fields: Vec<Field<'a>>) -> Logged<'a> {
        if fields.is_empty() { self } else { Logged::Extended(Box::new(self), fields) }
    }

    /// Picks the oldest variant that can represent the operation, ignoring its added fields (see [`Field`]).
    fn without_new_fields(op: &'a Op) -> Logged<'a> {
        match op {
            Op::Submit(submit @ Submit { jobs, read, import: _, declared_through: _ }) => match read {
                Some(read) => Logged::SubmitChecked(Borrowed(jobs), Borrowed(read)),
                None if submit.options().next().is_some() => Logged::SubmitWith(Borrowed(jobs)),
                None => Logged::Submit(PlainJobs(Borrowed(jobs))),
            },
            Op::Claim(claim) if claim.round_robin => Logged::ClaimInTurn(Borrowed(claim)),
            Op::Claim(claim) => Logged::Claim(Borrowed(claim)),
            Op::Tick => Logged::Tick,
            Op::OpenSession(SessionOwner::NONE) => Logged::OpenSession,
            Op::OpenSession(owner) => Logged::OpenSessionFor(*owner),
            Op::JoinSession(session) => Logged::JoinSession(*session),
            Op::Retry(Retry { job, record, resume }) => match (record, resume) {
                (None, _) => Logged::Retry(*job),
                (Some(record), None) => Logged::Requeue(Borrowed(record)),
                (Some(record), Some(resume)) => Logged::Resume(Borrowed(record), Borrowed(resume)),
            },
            Op::Release(Release { leases, delay_ms: Millis::ZERO, misfit: _ }) => Logged::Release(Borrowed(leases)),
            Op::Release(Release { leases, delay_ms, misfit: _ }) => Logged::Snooze(Borrowed(leases), *delay_ms),
            Op::SetSchedule(set) if set.schedule.extras.is_empty() => Logged::SetSchedule(Borrowed(set)),
            Op::SetSchedule(set) => Logged::SetScheduleWith(Borrowed(set), Borrowed(&set.schedule.extras)),
            Op::Trim(Trim { before_ms, expiries: _ }) => Logged::Trim(*before_ms),
            Op::Heartbeat(request) => Logged::Heartbeat(Borrowed(request)),
            Op::Ack(request) => Logged::Ack(Borrowed(request)),
            Op::Fail(request) => Logged::Fail(Borrowed(request)),
            Op::Cancel(request) => Logged::Cancel(Borrowed(request)),
            Op::PauseQueue(request) => Logged::PauseQueue(Borrowed(request)),
            Op::Purge(request) => Logged::Purge(Borrowed(request)),
            Op::ChangeSchedule(request) => Logged::ChangeSchedule(Borrowed(request)),
            Op::RunSchedule(request) => Logged::RunSchedule(Borrowed(request)),
            Op::Delete(request) => Logged::Delete(Borrowed(request)),
            Op::SendEvent(request) => Logged::SendEvent(Borrowed(request)),
            Op::SetLimits(request) => Logged::SetLimits(Borrowed(request)),
            Op::ChangeJob(request) => Logged::ChangeJob(Borrowed(request)),
            Op::Report(request) => Logged::Report(Borrowed(request)),
            Op::Register(request) => Logged::Register(Borrowed(request)),
            Op::Quiet(request) => Logged::Quiet(Borrowed(request)),
            Op::ForgetTask(request) => Logged::ForgetTask(Borrowed(request)),
            Op::Deliver(request) => Logged::Deliver(Borrowed(request)),
            Op::Delivered(request) => Logged::Delivered(Borrowed(request)),
            Op::Relay(request) => Logged::Relay(Borrowed(request)),
            Op::DeliverResults(request) => Logged::DeliverResults(Borrowed(request)),
            Op::BulkStep(request) => Logged::BulkStep(Borrowed(request)),
            Op::SetShare(request) => Logged::SetShare(Borrowed(request)),
            Op::Free(request) => Logged::Free(Borrowed(request)),
        }
    }

    /// Converts the log form back into a call.
    pub(crate) fn into_call(self) -> Result<Call<Op>, MisplacedField> {
        let op = match self {
            Logged::Owned(user, logged) => return Ok(logged.into_call()?.by(&user)),
            Logged::Extended(logged, fields) => {
                let mut call = logged.into_call()?;
                fields.into_iter().try_for_each(|field| field.set_in(&mut call.op))?;
                return Ok(call);
            }
            Logged::Submit(PlainJobs(jobs)) | Logged::SubmitWith(jobs) => Op::Submit(Submit::with_options(jobs.into())),
            Logged::SubmitChecked(jobs, read) => {
                Op::Submit(Submit { read: Some(read.into_owned()), ..Submit::with_options(jobs.into()) })
            }
            Logged::Claim(claim) => Op::Claim(claim.into_owned()),
            Logged::ClaimInTurn(claim) => Op::Claim(Claim { round_robin: true, ..claim.into_owned() }),
            Logged::Tick => Op::Tick,
            Logged::OpenSession => Op::OPEN_SESSION,
            Logged::OpenSessionFor(owner) => Op::OpenSession(owner),
            Logged::JoinSession(session) => Op::JoinSession(session),
            Logged::Retry(job) => Op::Retry(Retry::of(job)),
            Logged::Requeue(record) => Op::Retry(record.into_owned().into()),
            Logged::Resume(record, resume) => {
                Op::Retry(Retry { resume: Some(resume.into_owned()), ..record.into_owned().into() })
            }
            Logged::Release(leases) => {
                Op::Release(Release { leases: leases.into(), delay_ms: Millis::ZERO, misfit: None })
            }
            Logged::Snooze(leases, delay_ms) => Op::Release(Release { leases: leases.into(), delay_ms, misfit: None }),
            Logged::SetSchedule(set) => Op::SetSchedule(set.into_owned()),
            Logged::SetScheduleWith(set, extras) => {
                let mut set = set.into_owned();
                set.schedule.extras = extras.into_owned();
                Op::SetSchedule(set)
            }
            Logged::Trim(before_ms) => Op::Trim(Trim::before(before_ms)),
            Logged::Heartbeat(request) => Op::Heartbeat(request.into_owned()),
            Logged::Ack(request) => Op::Ack(request.into_owned()),
            Logged::Fail(request) => Op::Fail(request.into_owned()),
            Logged::Cancel(request) => Op::Cancel(request.into_owned()),
            Logged::PauseQueue(request) => Op::PauseQueue(request.into_owned()),
            Logged::Purge(request) => Op::Purge(request.into_owned()),
            Logged::ChangeSchedule(request) => Op::ChangeSchedule(request.into_owned()),
            Logged::RunSchedule(request) => Op::RunSchedule(request.into_owned()),
            Logged::Delete(request) => Op::Delete(request.into_owned()),
            Logged::SendEvent(request) => Op::SendEvent(request.into_owned()),
            Logged::SetLimits(request) => Op::SetLimits(request.into_owned()),
            Logged::ChangeJob(request) => Op::ChangeJob(request.into_owned()),
            Logged::Report(request) => Op::Report(request.into_owned()),
            Logged::Register(request) => Op::Register(request.into_owned()),
            Logged::Quiet(request) => Op::Quiet(request.into_owned()),
            Logged::ForgetTask(request) => Op::ForgetTask(request.into_owned()),
            Logged::Deliver(request) => Op::Deliver(request.into_owned()),
            Logged::Delivered(request) => Op::Delivered(request.into_owned()),
            Logged::Relay(request) => Op::Relay(request.into_owned()),
            Logged::DeliverResults(request) => Op::DeliverResults(request.into_owned()),
            Logged::BulkStep(request) => Op::BulkStep(request.into_owned()),
            Logged::SetShare(request) => Op::SetShare(request.into_owned()),
            Logged::Free(request) => Op::Free(request.into_owned()),
        };
        Ok(Call::of(op))
    }
}

/// Jobs that have no options.
#[derive(Debug)]
pub struct PlainJobs<'a>(NewJobs<'a>);

impl Serialize for PlainJobs<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|(job, _)| job))
    }
}

impl<'de> Deserialize<'de> for PlainJobs<'_> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(PlainJobs(Submit::of(Vec::deserialize(deserializer)?).jobs.into()))
    }
}
