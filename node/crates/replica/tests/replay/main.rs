//! Replays the logs that releases have recorded, and compares the outcome of each entry with that of the release.
//!
//! A failure means that an old entry now does something else, so nodes of two releases would diverge. Put the new rule
//! behind a `Feature` of a new log format, and leave the recorded files as they are.
//!
//! `tui/tests/released/record_rules.py` records the logs. With `RAFTDECK_RECORD_RELEASE=VERSION`, the test first stores
//! the outcomes for the logs of that version.

mod cases;
mod log;
mod outcome;

use std::{env, fs};

use self::{
    cases::CASES,
    log::{RecordedLog, releases},
};

#[test]
fn each_entry_of_a_released_log_has_the_outcome_that_it_had_in_its_release() {
    let recorded_version = env::var_os("RAFTDECK_RECORD_RELEASE");
    for (version, logs) in releases() {
        for log in logs {
            let entries = log.replay();
            if recorded_version.as_ref() == Some(&version) {
                // Only the code of the release may say what is right.
                assert_ends_as_reported(&log, &entries);
                let lines: String = entries.iter().map(|entry| format!("{}\n", entry.outcome())).collect();
                fs::write(log.outcomes_file(), lines).unwrap();
            }
            let released = fs::read_to_string(log.outcomes_file()).expect("the outcomes of each log are recorded");
            for (entry, released) in entries.iter().zip(released.lines()) {
                let today = entry.outcome();
                assert!(
                    today == released,
                    "{log}: entry {} differs: {}\nreleased: {released}\n   today: {today}\n{:#?}",
                    entry.index,
                    entry.operations(),
                    entry.calls,
                );
            }
            assert_eq!(entries.len(), released.lines().count(), "{log}: the number of entries");
            assert_ends_as_reported(&log, &entries);
        }
    }
}

fn assert_ends_as_reported(log: &RecordedLog, entries: &[outcome::ReplayedEntry]) {
    let last_hash = entries.last().map(|entry| entry.state_hash);
    assert_eq!(last_hash, Some(log.reported_hash), "{log}: the replay ends in another state than the real node");
}

#[test]
fn the_logs_of_each_release_contain_every_case() {
    for (version, logs) in releases() {
        let calls = Vec::from_iter(logs.iter().flat_map(RecordedLog::replay).flat_map(|entry| entry.calls));
        let missing = CASES.iter().filter(|case| !calls.iter().any(case.matches));
        let missing = Vec::from_iter(missing.map(|case| case.name));
        assert!(missing.is_empty(), "the logs of {} lack: {missing:#?}", version.display());
    }
}
