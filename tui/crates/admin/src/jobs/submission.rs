//! Submits a single job, and reports each step to the operator: which node was asked, and what it answered.

use std::{
    io::{self, IsTerminal as _},
    sync::{Arc, Mutex},
    time::Duration,
};

use raftdeck_cluster::world::submit_step::{Step, SubmitOutcome};
use raftdeck_shared::{
    client::{AttemptListener, Client, ClientError, error_of_attempt, jobs},
    cluster_time,
    wire::{NewJob, SubmitRequest, Submitted},
};
use raftdeck_text::cells::clean;

use crate::{
    caller::Caller,
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
};

/// Timeout for a submit without retries. A leader that has lost its majority only answers when it steps down, which
/// takes up to two election timeouts.
const ONCE_TIMEOUT: Duration = Duration::from_secs(20);

/// Submits a job the way an application does: follows redirects to the leader, and retries until it gets an answer or
/// times out.
pub async fn with_retries(target: &Target, job: NewJob) -> Result<Submitted, Failure> {
    let reporter = Arc::new(Reporter::new(target));
    let client: Client =
        target.interactive_client()?.with_sessions(target.sessions.clone()).with_listener(reporter.clone());
    // The timeout must cover a failover, which takes much longer in slow motion.
    let limit = if is_slow_motion(target) { 3 * CALL_TIMEOUT } else { CALL_TIMEOUT };
    let outcome = client.submit(job, limit).await;
    reporter.ended(&outcome);
    Ok(outcome?)
}

/// Sends a job to one node, without retries. No session is needed, because there can be no duplicates.
pub async fn once(target: &Target, node: &str, job: NewJob) -> Result<Submitted, Failure> {
    let api = match target.members.iter().find(|member| member.name.as_deref() == Some(node)) {
        Some(member) => member.api.clone(),
        None => target.snapshot().await?.node(node)?.api.clone(),
    };
    let mut service = jobs(target.credentials.channel(&api).map_err(|error| error.to_string())?);
    let reporter = Reporter::new(target);
    reporter.sent(&api);
    let submit = Box::pin(service.submit(SubmitRequest { job: Some(job), session: None }));
    let outcome = match cluster_time::timeout(ONCE_TIMEOUT, submit).await {
        Some(Ok(reply)) => reply.into_inner().job.ok_or_else(|| ClientError::Unknown("the reply has no job".into())),
        Some(Err(status)) => Err(error_of_attempt(&status)),
        None => Err(ClientError::Unknown(format!("no reply within {} s", ONCE_TIMEOUT.as_secs()))),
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

/// Reports the steps of a submit to the caller.
#[derive(Debug)]
struct Reporter {
    target: Target,
    /// The steps reported so far. While there is no leader, the client polls all nodes many times a second, so we
    /// suppress repeats.
    shown: Mutex<Vec<Step>>,
}

impl Reporter {
    fn new(target: &Target) -> Reporter {
        Reporter { target: target.clone(), shown: Mutex::default() }
    }

    /// Reports a step unless it was reported before. Returns true if the step is new.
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

    /// Reports the final step: whether the job was accepted or refused, or whether the outcome is unknown.
    fn ended(&self, outcome: &Result<Submitted, ClientError>) {
        self.show(Step::Ended(match outcome {
            Ok(job) => SubmitOutcome::Done { job: job.id, index: job.index },
            Err(ClientError::Unknown(why)) => SubmitOutcome::Unknown(clean(why)),
            Err(error) => SubmitOutcome::Refused(clean(&error.to_string())),
        }));
    }
}

impl AttemptListener for Reporter {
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
            self.target.caller.notify(&format!("{}: {why}; trying again", clean(node)));
        }
    }
}
