//! Writes the captions about the job that the picture follows. Together they explain why it completes only once.

use raftdeck_shared::{
    describe,
    ids::Index,
    states,
    wire::{EntryPurpose, JobState, MessageKind, StopReason},
};
use raftdeck_text::tone::Tone;

use super::caption::{Caption, READING_MS, Sentence, Subject};
use crate::{
    health::quorum::is_frozen,
    world::{
        World,
        log::entries::{EntryId, EntryState},
        node::Node,
        overview::Overview,
        work::{
            attempts::{Attempt, Outcome},
            story::Story,
        },
    },
};

impl World {
    /// Returns the caption of a step that is under way or has just happened. It goes before other events.
    pub(super) fn job_step_caption(&self, overview: &Overview, story: &Story<'_>) -> Option<Caption> {
        // At normal speed, the steps are over before anybody could read of them.
        if !self.traffic.is_slow() {
            return None;
        }
        if let Some(caption) = self.proposal_caption(overview, story) {
            return Some(caption);
        }
        if story.step_age_ms() > READING_MS {
            return None;
        }
        self.job_caption(overview, story)
    }

    /// Tells how the job stands. Returns `None` if it has finished and the cluster has no leader, which matters more.
    pub(super) fn job_caption(&self, overview: &Overview, story: &Story<'_>) -> Option<Caption> {
        let sentence = match story.running() {
            Some(attempt) => self.explain_running(overview, story, attempt),
            None if overview.leader.is_none() => return None,
            None => explain_not_running(story),
        };
        Some(sentence.into())
    }

    /// Tells of a claim or of the job's result, while the leader replicates it.
    fn proposal_caption(&self, overview: &Overview, story: &Story<'_>) -> Option<Caption> {
        let leader = self.node(overview.leader?)?;
        let status = leader.live_status()?;
        let id = story.job.id;
        let is_open = |entry: &EntryId| entry.index.0 > status.commit && leader.entry_at(entry.index) == Some(*entry);
        let text = match story.running() {
            Some(Attempt { worker, token, .. }) => {
                self.entries.completing(id).find(is_open)?;
                format!("{worker} reports job {id} as done, with token {token}. That counts once it is committed.")
            }
            None if story.job.state() == JobState::Available && self.is_slow_motion() => {
                let mut open = (status.commit + 1..=status.last).filter_map(|index| leader.entry_at(Index(index)));
                open.find(|entry| self.entries.purpose(*entry) == Some(EntryPurpose::Claim))?;
                match story.attempts.last() {
                    Some(Attempt { token, .. }) => {
                        format!("Token {token} is void. A new claim of job {id} waits for a majority.")
                    }
                    None => "A worker asks for a job. Its claim counts once a majority has stored it.".to_owned(),
                }
            }
            None => return None,
        };
        let subject = Subject::of(&[MessageKind::Append, MessageKind::AppendAccepted], leader.id);
        Some(Caption::about(subject, (Tone::Plain, text)))
    }

    fn explain_running(&self, overview: &Overview, story: &Story<'_>, attempt: &Attempt<'_>) -> Sentence {
        let id = story.job.id;
        let Attempt { worker, token, .. } = *attempt;
        if let Some(text) = self.explain_trouble(overview, story, attempt) {
            return (Tone::Warn, text);
        }
        let leader = overview.leader.and_then(|slot| self.node(slot));
        let claim = leader.and_then(|leader| leader.entry_at(Index(attempt.index)));
        let earlier = story.attempts.iter().rev().nth(1);
        let text = match (earlier, leader) {
            (_, Some(leader)) if claim.is_some_and(|claim| claim.term < overview.term) => {
                format!(
                    "{} leads now. The lease is in the log, so {worker} keeps job {id} and token {token}.",
                    leader.name
                )
            }
            (Some(earlier), _) => {
                format!(
                    "{worker} runs job {id} again. Only token {token} can complete it, not token {}.",
                    earlier.token
                )
            }
            (None, _) if story.is_renewed() => {
                format!("{worker} keeps renewing its lease, so nobody else gets job {id}.")
            }
            (None, _) => format!("{worker} runs job {id} under a lease. Its fencing token is {token}, from its claim."),
        };
        (Tone::Plain, text)
    }

    /// Says what keeps a running attempt from renewing its lease or from completing, if anything does.
    fn explain_trouble(&self, overview: &Overview, story: &Story<'_>, attempt: &Attempt<'_>) -> Option<String> {
        let id = story.job.id;
        let worker = attempt.worker;
        let node = story.node_of(attempt);
        let leader = overview.leader.and_then(|slot| self.node(slot));
        let is_cut_off = |node: &Node| {
            let ends = node.id.zip(leader.and_then(|leader| leader.id));
            ends.is_some_and(|(own, leader)| self.is_cut(own, leader) || self.is_cut(leader, own))
        };
        let is_stored = |entry| matches!(self.entry_state(overview, entry), Some(EntryState::Stored(_)));
        let has_ended = story.lease().is_some_and(|(left_ms, _)| left_ms == 0);
        Some(match story.stop_of(attempt) {
            _ if has_ended && leader.is_none() => {
                format!("The lease of {worker} has run out, but only a committed entry can end it.")
            }
            _ if has_ended => format!("The lease of {worker} has run out, so the leader takes job {id} back."),
            Some((_, StopReason::LeaseUnrenewed)) => {
                format!("{worker} could not renew its lease, so it has stopped job {id}. It sends no result.")
            }
            Some((_, reason)) => format!("{worker} has stopped job {id}: {}.", describe::stop_reason(reason)),
            None if node.is_some_and(|node| self.is_down(overview, node)) => {
                format!("{worker} is down, but could just be slow. So job {id} waits until its lease ends.")
            }
            None if story.is_forgotten(attempt) => {
                format!("{worker} has restarted and forgotten job {id}, which waits until its lease ends.")
            }
            None if node.and_then(Node::live_status).is_some_and(|status| is_frozen(status)) => {
                format!("{worker} is frozen, so it cannot renew its lease on job {id}.")
            }
            None if node.is_some_and(is_cut_off) => {
                format!("{worker} is cut off, so it cannot renew its lease. It runs job {id} while that lasts.")
            }
            None if leader.is_some() => return None,
            None if self.entries.completing(id).any(is_stored) => {
                format!("The leader is gone before done is committed, so {worker} still holds job {id}.")
            }
            None if !overview.network.has_quorum() => {
                format!("No quorum: {worker} cannot renew its lease, and nobody else can claim job {id}.")
            }
            None => format!("No leader can renew the lease, but {worker} runs job {id} while it lasts."),
        })
    }
}

fn explain_not_running(story: &Story<'_>) -> Sentence {
    let id = story.job.id;
    let state = states::from_number(story.job.state);
    let Some((attempt, end)) = story.attempts.last().and_then(|attempt| Some((attempt, attempt.end?))) else {
        return match state {
            Some(state) if story.job.state() != JobState::Available => (Tone::Plain, format!("Job {id} is {state}.")),
            _ => (Tone::Plain, format!("Job {id} is committed, and waits until a worker claims it.")),
        };
    };
    let token = attempt.token;
    match (state, end.outcome) {
        (_, Outcome::Completed) => {
            let text = match story.attempts.iter().rev().nth(1) {
                Some(earlier) => {
                    format!(
                        "Job {id} is complete, once: token {token} was valid, and token {} no longer.",
                        earlier.token
                    )
                }
                None => format!("Job {id} is complete, with token {token}. No other result can count."),
            };
            (Tone::Good, text)
        }
        (Some(state), _) if state.is_final() => (Tone::Warn, format!("Job {id} is {state}, and will not run again.")),
        (_, Outcome::LeaseExpired) => {
            (Tone::Warn, format!("The lease has expired, so token {token} is void. Job {id} waits for a new claim."))
        }
        (_, Outcome::Failed | Outcome::Withdrawn) => {
            (Tone::Warn, format!("Attempt {} has not completed job {id}, which waits for a new claim.", attempt.number))
        }
    }
}
