//! Reports what cargo cannot: that a test was skipped, and how long it took.
//!
//! `.ci/run` sets `RAFTDECK_TEST_REPORT` to a directory, and prints the files in it at its end.

use std::{
    env,
    fs::File,
    io::{self, Write as _},
    path::Path,
    process::Command,
    thread,
    time::Duration,
};

/// Reports that the current test cannot run on this machine. The test should then return, which cargo counts as a pass.
pub fn skip(why: &str) {
    let line = format!("{} ({why})", test_name().unwrap_or_else(|| "a-test".into()));
    // Write directly to stderr, because the harness hides `eprintln!` output when a test passes.
    let _ = io::stderr().write_all(format!("SKIPPED {line}\n").as_bytes());
    append("skipped-tests", &line);
}

/// Returns true, and reports the current test as skipped, if any of these programs is not installed.
#[must_use]
pub fn lacks(programs: &[&str]) -> bool {
    let missing = programs.iter().find(|program| Command::new(program).arg("--help").output().is_err());
    missing.inspect(|program| skip(&format!("{program} is not installed"))).is_some()
}

/// Records how long a test took.
pub(crate) fn time(test: &str, took: Duration) {
    append("test-times", &format!("{:.1} {test}", took.as_secs_f64()));
}

/// Returns the current test's name, which the harness gives to its thread. Returns `None` on any other thread.
pub(crate) fn test_name() -> Option<String> {
    thread::current().name().filter(|name| name.contains("::")).map(str::to_owned)
}

/// Appends a line to a file in the report directory, if that directory is set.
fn append(file: &str, line: &str) {
    let Some(directory) = env::var_os("RAFTDECK_TEST_REPORT") else { return };
    let file = File::options().create(true).append(true).open(Path::new(&directory).join(file));
    file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes())).expect("the report can be written");
}
