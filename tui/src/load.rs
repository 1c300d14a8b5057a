//! A light, mixed load: jobs of several handlers, queues, priorities and delays, a few of which fail on purpose.
//!
//! Each job that the cluster acknowledges is followed to its end. It must end once, and as it was meant to.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{Client, ClientError},
    ids::JobId,
    states,
    wire::{Job, NewJob, Submitted},
};
use serde::Serialize;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{interval, sleep, timeout},
};

use crate::{
    cluster::CALL_WITHIN,
    text::{count, job_state},
};

/// When no more jobs are submitted, and none has ended for this long, the others do not end any more. The lease of a killed node
/// has to end first.
pub const SETTLE_WITHIN: Duration = Duration::from_secs(30);

/// The pause between two looks at a job grows from here ...
const LOOK_MIN: Duration = Duration::from_millis(50);
/// ... to here.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// Most violations that are kept with their text.
const VIOLATIONS_MAX: usize = 100;

/// Submits jobs until the result is dropped, and does not look at them again.
pub fn submit(client: Arc<Client>, rate: u32) -> JoinSet<()> {
    let mut submitting = JoinSet::new();
    submitting.spawn(submit_steadily(client, rate, None));
    submitting
}

/// Jobs that are submitted and followed.
#[derive(Debug)]
pub struct Load {
    submitting: JoinSet<()>,
    news: mpsc::UnboundedReceiver<News>,
    open: BTreeSet<u64>,
    pub totals: Totals,
    /// Jobs that were lost, or that did not end as they were meant to.
    pub violations: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Jobs that the cluster has acknowledged.
    pub submitted: u64,
    pub completed: u64,
    /// They were meant to fail.
    pub discarded: u64,
    /// Submits without an answer. Their jobs may exist.
    pub unanswered: u64,
    /// Acknowledged jobs that are gone, or that did not end.
    pub lost: u64,
    /// Jobs that ended in another way than they were meant to.
    pub wrong: u64,
}

/// What became of a job.
#[derive(Debug)]
pub enum News {
    Acknowledged { id: u64, after: Duration },
    Unanswered,
    Ended { id: u64, finished_at_ms: u64, verdict: Result<JobState, String> },
    Gone { id: u64 },
}

impl Load {
    /// Starts to submit this many jobs a second.
    pub fn start(client: Arc<Client>, rate: u32) -> Load {
        let (sender, news) = mpsc::unbounded_channel();
        let mut submitting = JoinSet::new();
        submitting.spawn(submit_steadily(client, rate, Some(sender)));
        Load { submitting, news, open: BTreeSet::new(), totals: Totals::default(), violations: Vec::new() }
    }

    /// Waits for the next news of a job, and counts it. None when all jobs have ended after [`Load::stop`].
    pub async fn next(&mut self) -> Option<News> {
        let news = self.news.recv().await?;
        match &news {
            News::Acknowledged { id, .. } => {
                self.totals.submitted += 1;
                if !self.open.insert(*id) {
                    self.violated(format!("job {id} was given to two submits"));
                }
            }
            News::Unanswered => self.totals.unanswered += 1,
            News::Ended { id, verdict, .. } => {
                self.open.remove(id);
                match verdict {
                    Ok(JobState::Completed) => self.totals.completed += 1,
                    Ok(_) => self.totals.discarded += 1,
                    Err(why) => {
                        self.totals.wrong += 1;
                        self.violated(why.clone());
                    }
                }
            }
            News::Gone { id } => {
                self.open.remove(id);
                self.totals.lost += 1;
                self.violated(format!("job {id} was acknowledged and is gone"));
            }
        }
        Some(news)
    }

    /// Acknowledged jobs that have not ended yet.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Submits no more jobs.
    pub fn stop(&mut self) {
        self.submitting.abort_all();
    }

    /// Submits no more jobs, and waits until all have ended.
    pub async fn finish(&mut self) {
        self.stop();
        while let Ok(Some(_)) = timeout(SETTLE_WITHIN, self.next()).await {}
        self.give_up();
    }

    /// Counts the jobs that have not ended as lost.
    pub fn give_up(&mut self) {
        let open: Vec<String> = std::mem::take(&mut self.open).iter().map(u64::to_string).collect();
        self.totals.lost += open.len() as u64;
        if !open.is_empty() {
            let first = open[..open.len().min(10)].join(", ");
            self.violated(format!("{} did not end: {first}", count(open.len(), "acknowledged job")));
        }
    }

    fn violated(&mut self, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(what);
        }
    }
}

/// A submit that waits for a leader does not delay the next one.
async fn submit_steadily(client: Arc<Client>, rate: u32, news: Option<mpsc::UnboundedSender<News>>) {
    let mut interval = interval(Duration::from_secs(1) / rate.max(1));
    for number in 0_u64.. {
        interval.tick().await;
        let (client, news) = (Arc::clone(&client), news.clone());
        // Not part of the task that is stopped at the end: every job that was sent is followed.
        tokio::spawn(async move {
            let (job, meant) = job(number);
            let due = Duration::from_millis(job.delay_ms);
            let asked = Instant::now();
            let submitted = client.submit(job, CALL_WITHIN).await;
            let Some(news) = news else { return };
            let _ = news.send(match &submitted {
                Ok(submitted) => News::Acknowledged { id: submitted.id, after: asked.elapsed() },
                Err(_) => News::Unanswered,
            });
            if let Ok(submitted) = submitted {
                sleep(due).await;
                follow(&client, &submitted, meant, &news).await;
            }
        });
    }
}

/// Returns a job and the state in which it is to end.
fn job(number: u64) -> (NewJob, JobState) {
    let (handler, payload, meant) = match number % 20 {
        19 => ("fail", format!("job {number} fails on purpose"), JobState::Discarded),
        4 | 9 | 14 => ("sleep", "300".to_owned(), JobState::Completed),
        _ => ("echo", format!("job {number}"), JobState::Completed),
    };
    let job = NewJob {
        handler: handler.to_owned(),
        queue: ["default", "mail", "default", "reports"][number as usize % 4].to_owned(),
        payload: payload.into(),
        priority: Some([5, 5, 2, 8, 5][number as usize % 5]),
        delay_ms: if number % 10 == 7 { 2_000 } else { 0 },
        max_attempts: (meant == JobState::Discarded).then_some(2),
        retry_delay_ms: Some(300),
        ..NewJob::default()
    };
    (job, meant)
}

/// Polls a job until it has finished, or until `news` is closed.
async fn follow(client: &Client, submitted: &Submitted, meant: JobState, news: &mpsc::UnboundedSender<News>) {
    let Submitted { id, index, .. } = *submitted;
    let mut pause = LOOK_MIN;
    while !news.is_closed() {
        sleep(pause).await;
        pause = (2 * pause).min(LOOK_MAX);
        let job = match client.get(JobId(id), index, CALL_WITHIN).await {
            Ok(reply) => reply.job,
            Err(ClientError::Refused { .. }) => None,
            Err(ClientError::NotDone(_) | ClientError::Unknown(_)) => continue,
        };
        let Some(job) = job else {
            let _ = news.send(News::Gone { id });
            return;
        };
        if states::from_number(job.state).is_some_and(JobState::is_final) {
            let (finished_at_ms, verdict) = (job.finished_at_ms.unwrap_or_default(), judge(&job, meant));
            let _ = news.send(News::Ended { id, finished_at_ms, verdict });
            return;
        }
    }
}

/// Checks that a job has ended once, and as it was meant to.
fn judge(job: &Job, meant: JobState) -> Result<JobState, String> {
    let (id, state) = (job.id, job_state(job.state));
    if state != meant.as_str() {
        let cause = if job.error.is_empty() { String::new() } else { format!(": {}", job.error) };
        return Err(format!("job {id} ended {state}, not {meant}{cause}"));
    }
    let ends = job.history.iter().filter(|event| event.what.parse().is_ok_and(JobState::is_final)).count();
    if ends != 1 {
        return Err(format!("job {id} ended {ends} times"));
    }
    Ok(meant)
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::JobEvent;

    use super::*;

    #[test]
    fn a_job_must_end_once_and_as_it_was_meant_to() {
        let event = |what: &str| JobEvent { what: what.into(), ..JobEvent::default() };
        let job = |state: JobState, events: &[&str]| Job {
            id: 7,
            state: state.number().into(),
            history: events.iter().map(|what| event(what)).collect(),
            ..Job::default()
        };
        let completed = job(JobState::Completed, &["submitted", "claimed", "completed"]);
        assert_eq!(judge(&completed, JobState::Completed), Ok(JobState::Completed));
        assert_eq!(judge(&completed, JobState::Discarded), Err("job 7 ended completed, not discarded".into()));
        let twice = job(JobState::Completed, &["submitted", "claimed", "completed", "completed"]);
        assert_eq!(judge(&twice, JobState::Completed), Err("job 7 ended 2 times".into()));
        let failed = job(JobState::Discarded, &["submitted", "claimed", "failed", "discarded"]);
        assert_eq!(judge(&failed, JobState::Discarded), Ok(JobState::Discarded));
    }

    #[tokio::test]
    async fn jobs_that_did_not_end_are_lost() {
        let (sender, news) = mpsc::unbounded_channel();
        let mut load = Load {
            submitting: JoinSet::new(),
            news,
            open: BTreeSet::new(),
            totals: Totals::default(),
            violations: Vec::new(),
        };
        let acknowledged = |id| News::Acknowledged { id, after: Duration::ZERO };
        let ended = News::Ended { id: 1, finished_at_ms: 0, verdict: Ok(JobState::Completed) };
        for news in [acknowledged(1), acknowledged(2), acknowledged(3), News::Unanswered, ended, News::Gone { id: 3 }] {
            sender.send(news).unwrap();
        }
        drop(sender);
        load.finish().await;
        let totals = Totals { submitted: 3, completed: 1, unanswered: 1, lost: 2, ..Totals::default() };
        assert_eq!(load.totals, totals);
        let lost = ["job 3 was acknowledged and is gone", "1 acknowledged job did not end: 2"];
        assert_eq!(load.violations, lost);
    }
}
