//! Reads the recorded logs. `record_rules.py` describes their layout.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fmt, fs,
    path::{Path, PathBuf},
};

use bytes::Buf as _;
use raftdeck_replica::{group::Command, storage::new_machine};
use raftdeck_types::GroupId;

use crate::outcome::ReplayedEntry;

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tui/tests/released");

/// The whole log of one group.
pub(crate) struct RecordedLog {
    file: PathBuf,
    group: GroupId,
    /// The state hash that the real node reported after the last entry.
    pub(crate) reported_hash: u64,
    /// From index 1 on. A leader's first entry and a change of members have no command.
    commands: Vec<Option<Command>>,
}

/// Returns the logs by version, for the releases that have any.
pub(crate) fn releases() -> BTreeMap<OsString, Vec<RecordedLog>> {
    let mut releases = BTreeMap::<_, Vec<_>>::new();
    for release in sorted_paths(Path::new(RELEASES)).iter().filter(|path| path.is_dir()) {
        let version = release.file_name().unwrap();
        for file in sorted_paths(release) {
            if file.extension().is_some_and(|extension| extension == "entries") {
                releases.entry(version.to_owned()).or_default().push(RecordedLog::read(file));
            }
        }
    }
    assert!(!releases.is_empty(), "no release has a recorded log");
    releases
}

fn sorted_paths(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()));
    paths.sort();
    paths
}

impl RecordedLog {
    fn read(file: PathBuf) -> RecordedLog {
        let mut rest = bytes::Bytes::from(fs::read(&file).unwrap());
        let group = GroupId(rest.get_u64_le());
        let reported_hash = rest.get_u64_le();
        let mut commands = Vec::new();
        while rest.has_remaining() {
            let length = rest.get_u32_le() as usize;
            if length == 0 {
                commands.push(None);
                continue;
            }
            match Command::decode(&rest.split_to(length)) {
                Ok(command) => commands.push(Some(command)),
                Err(error) => panic!("{}: entry {} cannot be read: {error}", file.display(), commands.len() + 1),
            }
        }
        RecordedLog { file, group, reported_hash, commands }
    }

    /// Returns the file that has each entry's [outcome](ReplayedEntry::outcome) in the release, one in each line.
    pub(crate) fn outcomes_file(&self) -> PathBuf {
        self.file.with_extension("outcomes")
    }

    /// Applies all entries to a new state machine.
    pub(crate) fn replay(&self) -> Vec<ReplayedEntry> {
        let mut machine = new_machine(self.group);
        let mut entries = Vec::new();
        for (index, command) in (1..).zip(&self.commands) {
            entries.push(ReplayedEntry::apply(&mut machine, index, command.as_ref()));
        }
        entries
    }
}

impl fmt::Display for RecordedLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.strip_prefix(RELEASES).unwrap().display().fmt(f)
    }
}
