//! Chooses the job that the picture follows, and keeps it up to date.

use std::sync::Arc;

use raftdeck_cluster::{
    health::quorum::is_frozen,
    world::{
        fact::Fact,
        submit_step::{Step, SubmitOutcome},
        work::jobs,
    },
};
use raftdeck_shared::{cluster::STAGE_QUEUE, groups::group_of_job, wire::GetReply};

use super::{commands, groups, picture};
use crate::model::{
    Model, Source,
    msg::{CommandId, Effect},
    view::View,
};

/// The built-in handler whose payload is its duration, and nothing private.
pub(crate) const SLEEP: &str = "sleep";

/// Longer than a lease in slow motion, so that the job needs a renewal.
const STAGED_MS: &str = "30000";

/// The pause between two reads at normal speed, and after an error.
const PAUSE_MS: u64 = 1_000;

/// Submits a long job that a node runs. The picture follows it once it has an id.
pub(super) fn stage(model: &mut Model) -> Result<Vec<Effect>, String> {
    if !model.live.is_slow_motion() {
        let [jobs, follow] = ["jobs", "picture-of-job"].map(|name| model.keys.label(name));
        return Err(format!("this needs slow motion; to follow any job, press {jobs}, select it, and press {follow}"));
    }
    picture::open(model);
    commands::confirm_or_start_words(
        model,
        &["submit", SLEEP, STAGED_MS, "--queue", STAGE_QUEUE, "--retry-delay", "0s"],
    )
}

pub(super) fn is_staged(model: &Model, words: &[String]) -> bool {
    model.live.is_slow_motion() && words.windows(2).any(|pair| pair == ["--queue", STAGE_QUEUE])
}

pub(super) fn handle_submit_step(model: &mut Model, command_id: CommandId, step: Step) {
    let is_staged = model.pending.get(&command_id.0).is_some_and(|pending| pending.is_staged);
    let job = if let Step::Ended(SubmitOutcome::Done { job, .. }) = step { Some(job) } else { None };
    model.add_fact(Fact::Submit(command_id.0, step));
    if is_staged && job.is_some() {
        model.chosen_job = None;
        model.add_fact(Fact::Follow(job));
    }
}

/// Opens the picture of a job.
pub(super) fn follow(model: &mut Model, job: u64) -> Result<(), String> {
    if model.shown().has_groups() && group_of_job(job) != model.shown().group() {
        groups::select(model, group_of_job(job))?;
    }
    model.chosen_job = if model.is_live() { None } else { Some(job) };
    if model.is_live() {
        model.add_fact(Fact::Follow(Some(job)));
    }
    picture::open(model);
    Ok(())
}

/// Stops following a job. Returns false if the picture has none, or has it from the past.
pub(super) fn leave(model: &mut Model) -> bool {
    if model.followed_job().is_none() {
        return false;
    }
    if model.is_live() {
        model.add_fact(Fact::Follow(None));
    }
    model.chosen_job.take().is_some() || model.is_live()
}

/// Reads the job again whenever a node has applied more entries.
pub(super) fn request(model: &mut Model) -> Option<Effect> {
    let job = model.chosen_job.or(model.live.following.job)?;
    if !matches!(model.source, Source::Cluster) || model.view != View::Cluster || model.job_poll.is_in_flight {
        return None;
    }
    let world = &model.live;
    let replicas = world.nodes.iter().filter(|node| world.has_replica(node));
    let serving = replicas.filter_map(|node| Some((node, node.live_status().filter(|status| !is_frozen(status))?)));
    let (node, status) = serving.max_by_key(|(_, status)| status.applied)?;
    let is_known = world.job.as_ref().is_some_and(|known| known.id == job) && model.job_poll.error.is_none();
    if let Some((_, applied, run_ms)) = model.job_poll.asked.filter(|(asked, ..)| *asked == job) {
        let has_paused = model.now.run_ms >= run_ms + PAUSE_MS;
        let has_news = applied != status.applied;
        let is_due = if has_news { has_paused || world.is_slow_motion() } else { has_paused && !is_known };
        if !is_due {
            return None;
        }
    }
    model.job_poll.asked = Some((job, status.applied, model.now.run_ms));
    model.job_poll.is_in_flight = true;
    Some(Effect::ReadJob { api: node.api.clone(), job })
}

pub(super) fn handle_reply(model: &mut Model, reply: Result<Box<GetReply>, String>) {
    model.job_poll.is_in_flight = false;
    model.job_poll.error = reply.as_ref().err().cloned();
    let Ok(GetReply { job: Some(mut job), applied }) = reply.map(|reply| *reply) else { return };
    // The node that knew most may have died. What it has applied stays true.
    let (known_job, known_applied) = model.job_poll.newest;
    if known_job == job.id && applied < known_applied {
        return;
    }
    model.job_poll.newest = (job.id, applied);
    // The picture shows no data, so the history needs none.
    if job.handler != SLEEP {
        job.payload.clear();
    }
    job.result.clear();
    job.progress = None;
    let job = Arc::new(jobs::clean_job(job));
    if model.live.job.as_ref() != Some(&job) {
        model.add_fact(Fact::Job(job));
    }
}
