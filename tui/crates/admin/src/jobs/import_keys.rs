//! Derives the idempotency keys by which a repeated import skips the jobs that exist.
//!
//! A job's key begins with the key of the import. The rest comes from the job's line and not from its position, so the
//! other jobs keep their keys when a line is corrected, added or removed.

use raftdeck_http::lines::Line;
use raftdeck_shared::wire::NewJob;

/// The length of each digest in a key, in hexadecimal digits.
const DIGITS: usize = 20;

/// A key of an import that we have derived from its lines begins with this.
const DERIVED: &str = "lines-";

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

    /// Returns a job's key. `import` is the key of the import, and `text` is the line.
    pub(super) fn of_line(&mut self, import: &str, line: &Line, text: &str) -> String {
        if let Some(origin) = &line.origin {
            return of_exported(import, origin, &line.job);
        }
        let digest = blake3::hash(text.as_bytes());
        self.digest.update(digest.as_bytes());
        let slot = u32::from_le_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes"));
        let counter = &mut self.counters[slot as usize % COUNTERS];
        *counter += 1;
        format!("{import}/{}/{counter}", short(&digest))
    }

    /// Returns the default key of the import. Two files that merely share a line get different ones.
    pub(super) fn of_import(&self) -> String {
        format!("{DERIVED}{}", short(&self.digest.finalize()))
    }
}

/// Returns a key that ignores the job's state and the other lines, since a later export may differ in both.
fn of_exported(import: &str, origin: &str, job: &NewJob) -> String {
    let is_derived = import.strip_prefix(DERIVED).is_some_and(|digest| digest.len() == DIGITS);
    let import = if is_derived { "export" } else { import };
    let mut digest = blake3::Hasher::new();
    digest.update(format!("{origin} {} ", job.queue).as_bytes());
    digest.update(&job.payload);
    format!("{import}/{}", short(&digest.finalize()))
}

fn short(digest: &blake3::Hash) -> String {
    digest.to_hex()[..DIGITS].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(lines: &[&str]) -> (String, Vec<String>) {
        keys_within("k", lines)
    }

    fn keys_within(import: &str, lines: &[&str]) -> (String, Vec<String>) {
        let mut keys = Keys::new();
        let of_lines =
            lines.iter().map(|text| keys.of_line(import, &raftdeck_http::lines::read(text).unwrap(), text)).collect();
        (keys.of_import(), of_lines)
    }

    #[test]
    fn an_exported_job_gets_another_key_only_from_the_user_or_for_another_payload() {
        let exported = r#"{"id":1,"submitted_at_ms":5,"handler":"a"}"#;
        let key_among = |lines: &[&str]| keys_within(&keys(lines).0, lines).1.remove(0);
        let alone = key_among(&[exported]);
        assert_eq!(key_among(&[exported, r#"{"handler":"b"}"#]), alone);
        assert_ne!(keys_within("again", &[exported]).1[0], alone);
        assert_ne!(key_among(&[&exported.replace('}', r#","payload":"corrected"}"#)]), alone);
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
