//! How long a job waits between two attempts.
//!
//! Jitter keeps jobs that failed together from being retried together. We hash the job id and attempt instead of using
//! a random number, because every replica must compute the same time.

use raftdeck_types::{JobId, Millis};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const POLYNOMIAL_BASE_S: u64 = 15;
const POLYNOMIAL_MS_MAX: Millis = Millis(24 * 60 * 60 * 1000);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Backoff {
    /// `attempt^4 + 15` seconds with ±10 % jitter, capped at one day.
    #[default]
    Polynomial,
    Fixed {
        delay_ms: Millis,
    },
}

/// Returns how long to wait after the given attempt has failed. Attempts are numbered from 1.
pub(crate) fn delay_ms(backoff: Backoff, job: JobId, attempt: u32) -> Millis {
    match backoff {
        Backoff::Fixed { delay_ms } => delay_ms,
        Backoff::Polynomial => {
            let mean_s = u64::from(attempt).saturating_pow(4).saturating_add(POLYNOMIAL_BASE_S);
            let mean_ms = mean_s.saturating_mul(1000);
            // Pick a delay between 90 % and 110 % of the mean.
            let tenth_ms = mean_ms / 10;
            let jitter_ms = jitter(job, attempt) % (2 * tenth_ms + 1);
            Millis((mean_ms - tenth_ms).saturating_add(jitter_ms)).min(POLYNOMIAL_MS_MAX)
        }
    }
}

/// Returns a pseudo-random number that depends only on the job and the attempt.
fn jitter(job: JobId, attempt: u32) -> u64 {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&job.0.to_le_bytes());
    bytes[8..].copy_from_slice(&attempt.to_le_bytes());
    xxh3_64(&bytes)
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    #[test]
    fn the_polynomial_backoff_has_ten_percent_jitter_and_is_at_most_a_day() {
        let delay_ms = |job, attempt| super::delay_ms(Backoff::Polynomial, JobId(job), attempt);
        for attempt in 1..=17 {
            let mean_ms = (u64::from(attempt).pow(4) + 15) * 1000;
            let delays: Vec<_> = (1..=200).map(|job| delay_ms(job, attempt)).collect();
            assert!(delays.iter().all(|delay| delay.0.abs_diff(mean_ms) <= mean_ms / 10));
            let spread = *delays.iter().max().unwrap() - *delays.iter().min().unwrap();
            assert!(
                spread > Millis(mean_ms / 10),
                "jobs that failed together are retried at different times: attempt {attempt}, {spread} ms"
            );
        }
        for attempt in [18, 25, 1000, u32::MAX] {
            assert_eq!(delay_ms(1, attempt), Millis(86_400_000));
        }
        assert_eq!(delay_ms(3, 2), delay_ms(3, 2));
    }
}
