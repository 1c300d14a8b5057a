//! The version of the running program.

use std::sync::OnceLock;

const VERSION: &str = env!("CARGO_PKG_VERSION");

static WITH_COMMIT: OnceLock<String> = OnceLock::new();

/// Records the commit that the program was built from, or nothing if `commit` is empty. The first call counts.
///
/// Only `main` knows the commit: in a library, each commit would rebuild all crates above it.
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
