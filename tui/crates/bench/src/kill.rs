//! Workload w4, which measures how long the cluster is unavailable after its leader is killed.
//!
//! Clients submit as in w1. They retry after [`ANSWER_TIMEOUT`], and the client library then tries another node. The
//! result is the longest gap between two answers to any of the clients, starting at the last answer before the kill.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::task::JoinSet;

use crate::{
    Error,
    case::Case,
    cluster::{self, Cluster},
    pacer::Pacer,
    submit::submit,
    tally::Tally,
    window::{Outcome, check_accepted, join_clients, observe_window},
};

/// The leader is killed after the warm-up and the window. Rate and latencies are measured during the window.
const WARM_UP: Duration = Duration::from_secs(1);
pub(crate) const WINDOW: Duration = Duration::from_secs(2);

/// How long a client waits for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// The cluster counts as recovered after running this long without a gap longer than [`PAUSE_MAX`].
const RECOVERED_AFTER: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_millis(300);

/// Maximum time to wait for the recovery.
const RECOVERY_MAX: Duration = Duration::from_secs(20);

const POLL_EVERY: Duration = Duration::from_millis(20);

/// Measures one repetition: kills the leader under load, and restarts it afterwards.
pub(crate) async fn measure(case: &Case, cluster: &dyn Cluster) -> Result<Outcome, Error> {
    let job = cluster::job(case);
    let clients = cluster::clients(cluster, case.clients)?;
    check_accepted(&clients[0], &job).await?;
    let start = Instant::now();
    let tally = Arc::new(Tally::with_answers(start + WARM_UP..start + WARM_UP + WINDOW));
    let pacer = Pacer::start(None);
    let mut load = JoinSet::new();
    for client in clients {
        load.spawn(submit(client, job.clone(), 1, ANSWER_TIMEOUT, Arc::clone(&pacer), Arc::clone(&tally)));
    }
    let outcome = observe_window(case, cluster, &tally).await;
    let (name, killed) = cluster.kill_leader().await?;
    wait_for_recovery(&tally, killed).await;
    pacer.stop();
    join_clients(load, &tally).await;
    let counts = tally.counts();
    let gap = longest_pause(counts.answers.as_deref().unwrap_or_default(), killed);
    let gap = gap.ok_or_else(|| format!("no answer within {} s after {name} was killed", RECOVERY_MAX.as_secs()))?;
    eprintln!("{}: {name} killed, no answer for {} ms", case.name(), gap.as_millis());
    cluster.restart(name).await?;
    Ok(Outcome { counts, gap_ms: Some(gap.as_secs_f64() * 1000.0), ..outcome })
}

/// Waits until the cluster answers without long gaps, for at most [`RECOVERY_MAX`].
async fn wait_for_recovery(tally: &Tally, killed: Instant) {
    let mut last_pause = killed;
    while killed.elapsed() < RECOVERY_MAX && last_pause.elapsed() < RECOVERED_AFTER {
        tokio::time::sleep(POLL_EVERY).await;
        if tally.last_answer().is_none_or(|last| last.elapsed() > PAUSE_MAX) {
            last_pause = Instant::now();
        }
    }
}

/// Returns the longest gap between answers, starting at the last one before the kill. `None` if none came afterwards.
fn longest_pause(answers: &[Instant], killed: Instant) -> Option<Duration> {
    let after = answers.partition_point(|answer| *answer <= killed);
    let from = after.saturating_sub(1);
    let pauses = answers[from..].windows(2).map(|pair| pair[1] - pair[0]);
    // Without an answer before the kill, the pause starts with the kill.
    let first_after_kill = *answers.get(after)?;
    let first = if after == 0 { Some(first_after_kill - killed) } else { None };
    pauses.chain(first).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_starts_with_the_last_answer_before_the_kill() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let pause = |answers: &[u64], killed| {
            let answers: Vec<Instant> = answers.iter().map(|ms| at(*ms)).collect();
            longest_pause(&answers, at(killed)).map(|pause| pause.as_millis())
        };
        assert_eq!(
            pause(&[0, 900, 1000, 1010, 1250, 1251], 1005),
            Some(240),
            "the 900 ms before the kill do not count"
        );
        assert_eq!(pause(&[1000, 1300, 1301], 1200), Some(300), "from the last answer");
        assert_eq!(pause(&[1000, 1300, 1700], 1200), Some(400), "a later pause that is longer");
        assert_eq!(pause(&[1300, 1310], 1200), Some(100), "no answer before it");
        assert_eq!(pause(&[1000, 1100], 1200), None, "no answer after it");
        assert_eq!(pause(&[], 1200), None);
    }
}
