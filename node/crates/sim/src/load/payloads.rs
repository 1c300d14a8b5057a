//! Job payloads for simulated clients. A long payload's size determines its content, so any worker can verify it.

use raftdeck_jobs::{ClaimedJob, Payload};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::violation::Violation;

/// Payloads of at least this size may be compressed.
const LONG_BYTES: usize = 1024;

/// Returns the payload for a number, in the form that a node would propose. Of every 16 numbers, one gives long text
/// and one gives long random bytes. The others give `number` zero bytes.
pub(super) fn numbered(number: usize) -> Payload {
    if number % 16 < 2 { long(LONG_BYTES + number).compressed() } else { vec![0; number].into() }
}

/// Returns the long payload of this size: repeated digits for an even size, and random bytes for an odd size.
fn long(size: usize) -> Payload {
    let mut bytes = Vec::from_iter(size.to_string().bytes().cycle().take(size));
    if size % 2 == 1 {
        StdRng::seed_from_u64(size as u64).fill(&mut bytes[..]);
    }
    bytes.into()
}

/// Checks that a claimed job's payload is intact, if it is a long one.
pub(super) fn check(job: &ClaimedJob) -> Result<(), Violation> {
    let size = job.payload.len();
    if size < LONG_BYTES || job.payload == long(size) {
        return Ok(());
    }
    let evidence = format!("job {} was claimed with {size} other bytes", job.id);
    Err(Violation::Feature { invariant: "a worker gets the payload that was submitted", evidence })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_payloads_come_in_both_forms() {
        let forms = [0, 1].map(numbered).map(|payload| (payload.len() >= LONG_BYTES, payload.is_compressed()));
        assert_eq!(forms, [(true, true), (true, false)]);
    }
}
