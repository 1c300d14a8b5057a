//! An operator's submit, step by step: which node was asked, and what it answered.

use std::{
    io::{self, IsTerminal as _},
    sync::{Arc, Mutex},
    time::Duration,
};

use raftdeck_cluster::world::submit_step::{Step, Told};
use raftdeck_shared::{
    client::{AttemptListener, Client, ClientError, error_of_attempt, jobs},
    wire::{NewJob, SubmitRequest, Submitted},
};
use raftdeck_text::cells::clean;

use crate::{
    caller::Caller,
    connect::{CALL_TIMEOUT, Target, time},
    failure::Failure,
};

/// A leader without a majority answers when it steps down, which takes up to two election timeouts.
const ONCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The real time for which a client in the console may be held up by a stopped clock.
const STANDSTILL_MAX: Duration = Duration::from_secs(3600);

/// Submits a job as applications do: it follows the leader, and tries again until it has an answer.
pub async fn with_retries(target: &Target, job: NewJob) -> Result<Submitted, Failure> {
    let reporter = Arc::new(Reporter::new(target));
    let client: Client =
        target.client_of_caller()?.with_sessions(target.sessions.clone()).with_listener(reporter.clone());
    // The client has to outlast a failover, and in slow motion that takes much longer.
    let limit = if is_slow_motion(target) { 3 * CALL_TIMEOUT } else { CALL_TIMEOUT };
    let outcome = if follows_clock(target) {
        let submit = Box::pin(client.submit(job, STANDSTILL_MAX));
        time::timeout(target, limit, submit).await.unwrap_or_else(|| Err(no_reply(limit)))
    } else {
        client.submit(job, limit).await
    };
    reporter.ended(&outcome);
    Ok(outcome?)
}

/// Sends a job to one node, once. It needs no session, because nothing is repeated.
pub async fn once(target: &Target, node: &str, job: NewJob) -> Result<Submitted, Failure> {
    let api = match target.members.iter().find(|member| member.name.as_deref() == Some(node)) {
        Some(member) => member.api.clone(),
        None => target.snapshot().await?.node(node)?.api.clone(),
    };
    let mut service = jobs(target.credentials.channel(&api).map_err(|error| error.to_string())?);
    let reporter = Reporter::new(target);
    reporter.sent(&api);
    let outcome = match time::timeout(
        target,
        ONCE_TIMEOUT,
        service.submit(SubmitRequest { job: Some(job), session: None }),
    )
    .await
    {
        Some(Ok(reply)) => reply.into_inner().job.ok_or_else(|| ClientError::Unknown("the reply has no job".into())),
        Some(Err(status)) => Err(error_of_attempt(&status)),
        None => Err(no_reply(ONCE_TIMEOUT)),
    };
    reporter.ended(&outcome);
    outcome.map_err(|error| match error {
        ClientError::Unknown(_) => format!("{node}: {error}").into(),
        ClientError::NotDone(_) | ClientError::Refused { .. } => format!("{node} did not take the job: {error}").into(),
    })
}

fn is_slow_motion(target: &Target) -> bool {
    target.file.as_ref().is_some_and(|file| file.timing.is_slow_motion())
}

/// Whether the client waits in the cluster's time. Its attempts then end by the time limits of the nodes.
fn follows_clock(target: &Target) -> bool {
    is_slow_motion(target) && !target.caller.is_command_line()
}

fn no_reply(limit: Duration) -> ClientError {
    ClientError::Unknown(format!("no reply within {} s", limit.as_secs()))
}

/// Shows the steps to the caller.
#[derive(Debug)]
struct Reporter {
    target: Target,
    /// Without a leader, a client asks all nodes many times a second. Each step is shown once.
    shown: Mutex<Vec<Step>>,
}

impl Reporter {
    fn new(target: &Target) -> Reporter {
        Reporter { target: target.clone(), shown: Mutex::default() }
    }

    /// Returns whether the step is new.
    fn show(&self, step: Step) -> bool {
        let mut shown = self.shown.lock().expect("no holder panics");
        if shown.contains(&step) {
            return false;
        }
        if let Caller::Capturing(sink) = &self.target.caller {
            sink.submit_step(step.clone());
        }
        shown.push(step);
        true
    }

    fn ended(&self, outcome: &Result<Submitted, ClientError>) {
        self.show(Step::Ended(match outcome {
            Ok(job) => Told::Done { job: job.id, index: job.index },
            Err(ClientError::Unknown(why)) => Told::Unknown(clean(why)),
            Err(error) => Told::Refused(clean(&error.to_string())),
        }));
    }
}

impl AttemptListener for Reporter {
    fn attempt_timeout_min(&self) -> Duration {
        if follows_clock(&self.target) { STANDSTILL_MAX } else { Duration::ZERO }
    }

    fn sent(&self, address: &str) {
        self.show(Step::Sent { api: clean(address) });
    }

    fn failed(&self, address: &str, error: &ClientError) {
        let why = clean(&error.to_string());
        let is_new = self.show(Step::Failed { api: clean(address), why: why.clone() });
        // Most submits begin with a redirect, which is not worth a line in a shell.
        let is_routine = matches!(error, ClientError::Refused { .. });
        if is_new && !is_routine && self.target.caller.is_command_line() && io::stderr().is_terminal() {
            let member = self.target.members.iter().find(|member| member.api == address);
            let node = member.and_then(|member| member.name.as_deref()).unwrap_or(address);
            self.target.caller.tell(&format!("{}: {why}; trying again", clean(node)));
        }
    }
}
