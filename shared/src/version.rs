//! The version of the running program.

use std::sync::OnceLock;

const VERSION: &str = env!("CARGO_PKG_VERSION");

static WITH_COMMIT: OnceLock<String> = OnceLock::new();

/// Records the commit that the program was built from, unless `commit` is empty. Only the first commit is kept.
///
/// Only `main` knows the commit. If a library embedded it, every commit would rebuild all crates that depend on it.
pub fn set_commit(commit: &str) {
    if !commit.is_empty() {
        WITH_COMMIT.get_or_init(|| format!("{VERSION} ({commit})"));
    }
}

/// Returns the version and, if it is known, the commit: `0.3.0 (1a2b3c4)`.
#[must_use]
pub fn with_commit() -> &'static str {
    WITH_COMMIT.get().map_or(VERSION, String::as_str)
}
