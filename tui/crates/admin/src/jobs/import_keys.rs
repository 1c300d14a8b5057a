//! Derives the idempotency keys by which a repeated import skips the jobs that exist.
//!
//! A job's key begins with the key of the import. The rest comes from the job's line and not from its position, so the
//! other jobs keep their keys when a line is corrected, added or removed.

use raftdeck_http::lines::Line;

/// The length of each digest in a key, in hexadecimal digits.
const DIGITS: usize = 20;

/// Equal lines are different jobs, so we count them. To keep the memory constant, lines share this many counters.
const COUNTERS: usize = 1 << 22;

pub(super) struct Keys {
    counters: Vec<u32>,
    /// Covers the lines that no export has written.
    digest: blake3::Hasher,
}

impl Keys {
    pub(super) fn new() -> Keys {
        Keys { counters: vec![0; COUNTERS], digest: blake3::Hasher::new() }
    }

    /// Returns the part of a job's key that follows the key of the import. `text` is the line.
    pub(super) fn of_line(&mut self, line: &Line, text: &str) -> String {
        // A later export may have other jobs, and this job in another state.
        if let Some(origin) = &line.origin {
            return short(&blake3::hash(format!("{origin} {}", line.job.queue).as_bytes()));
        }
        let digest = blake3::hash(text.as_bytes());
        self.digest.update(digest.as_bytes());
        let slot = u32::from_le_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes"));
        let counter = &mut self.counters[slot as usize % COUNTERS];
        *counter += 1;
        format!("{}/{counter}", short(&digest))
    }

    /// Returns the default key of the import. Two files that merely share a line get different ones.
    pub(super) fn of_import(&self) -> String {
        short(&self.digest.finalize())
    }
}

fn short(digest: &blake3::Hash) -> String {
    digest.to_hex()[..DIGITS].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(lines: &[&str]) -> (String, Vec<String>) {
        let mut keys = Keys::new();
        let of_lines =
            lines.iter().map(|text| keys.of_line(&raftdeck_http::lines::read(text).unwrap(), text)).collect();
        (keys.of_import(), of_lines)
    }

    #[test]
    fn equal_lines_are_different_jobs_and_keep_their_keys_when_another_line_goes() {
        let [same, other] = [r#"{"handler":"a"}"#, r#"{"handler":"b"}"#];
        let (import, all) = keys(&[same, other, same]);
        let (shorter_import, rest) = keys(&[same, same]);
        assert!(all[0] != all[2] && import != shorter_import);
        assert_eq!([&all[0], &all[2]], [&rest[0], &rest[1]]);
    }

    #[test]
    fn an_exported_job_has_the_same_key_in_a_later_export() {
        let line = |id, state| format!(r#"{{"id":{id},"state":"{state}","submitted_at_ms":5,"handler":"a"}}"#);
        let (import, first) = keys(&[&line(1, "available")]);
        let (later_import, later) = keys(&[&line(2, "available"), &line(1, "running")]);
        assert_eq!((import, &first[0]), (later_import, &later[1]));
        assert_ne!(later[0], later[1]);
    }
}
