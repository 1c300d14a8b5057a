//! `quiet`: stops giving new jobs to a worker.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_jobs::WorkerRefusal;
use raftdeck_shared::wire::{QuietRequest, WorkersReply};
use raftdeck_text::nearest::nearest;
use serde::Serialize;

use crate::{
    command::{
        Change, Context, ForRows, Preview, SelectedRows, Statuses,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
        words,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
    queues::undo,
};

/// A list of this many workers may be truncated, so an unlisted worker may still exist.
const LISTED_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Quiet {
    /// Name of the worker, as `workers` lists it
    worker: String,
    /// Give the worker new jobs again
    #[arg(long)]
    off: bool,
}

#[derive(Serialize)]
struct QuietReport<'a> {
    worker: &'a str,
    quiet: bool,
    index: u64,
}

impl Change for Quiet {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<WorkersReply>;
    type Plan = QuietRequest;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let client = context.target()?.interactive_client()?;
        // A preview requires the list of workers. Without a preview we still try to read it, to catch a misspelt name.
        match context.for_preview(client.workers(CALL_TIMEOUT)).await? {
            Some(listed) => Ok(Some(listed)),
            None => Ok(context.for_hint(client.workers(CALL_TIMEOUT)).await),
        }
    }

    fn plan(&self, _: &Snapshot, listed: &Self::Facts) -> Result<(QuietRequest, Preview), Failure> {
        let quiet = !self.off;
        let request = QuietRequest { worker: self.worker.clone(), quiet, session: None };
        let Some(listed) = listed else { return Ok((request, Preview::default())) };

        let prompt = format!("Give worker {} {}?", self.worker, job_supply(quiet));
        let mut preview = Preview::new(prompt, "it is not listed", format!("it gets {}", job_supply(quiet)));
        preview.note = "Running jobs continue.".into();
        let worker = match listed.workers.iter().find(|worker| worker.name == self.worker) {
            Some(worker) if !worker.stopping => worker,
            None if listed.workers.len() >= LISTED_MAX => return Ok((request, preview)),
            _ => return Err(self.unregistered_error(listed)),
        };
        preview.now =
            format!("it runs {}, and gets {}", worker.running, if worker.quiet { "no new jobs" } else { "jobs" });
        if worker.quiet != quiet {
            let options = if quiet { vec!["--off".to_owned()] } else { Vec::new() };
            preview = preview.with_undo(&undo::command_words("quiet", &self.worker, &options));
        }
        Ok((request, preview))
    }

    async fn apply(&self, request: QuietRequest, context: &Context) -> Result<Outcome, Failure> {
        let reply = context.target()?.interactive_client()?.call(request, CALL_TIMEOUT).await?;
        let report = QuietReport { worker: &self.worker, quiet: reply.quiet, index: reply.index };
        Ok(Outcome::new(&report, format!("worker {} gets {}", self.worker, job_supply(reply.quiet))))
    }
}

impl ForRows for Quiet {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Quiet { worker: selected_rows.worker()?, off: selected_rows.are_paused })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.worker], if self.off { &["--off"] } else { &[] })
    }
}

impl Quiet {
    /// Builds the error for a worker that is not registered, suggesting a similar name if there is one.
    fn unregistered_error(&self, listed: &WorkersReply) -> Failure {
        let refusal = WorkerRefusal::Unknown(self.worker.as_str().into());
        let names = Vec::from_iter(listed.workers.iter().filter(|worker| !worker.stopping).map(|worker| &worker.name));
        // With TLS, worker names have the form `USER/WORKER`, and it is easy to forget the user.
        let suffix = format!("/{}", self.worker);
        let with_user = names.iter().copied().find(|name| name.ends_with(&suffix)).cloned();
        match with_user.or_else(|| nearest(&self.worker, names)) {
            Some(suggestion) => format!("{refusal}; did you mean {suggestion:?}?").into(),
            None => refusal.into(),
        }
    }
}

/// Returns the words that complete "the worker gets ...".
fn job_supply(is_quiet: bool) -> &'static str {
    if is_quiet { "no new jobs" } else { "jobs again" }
}
