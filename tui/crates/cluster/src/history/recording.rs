//! Reads and writes recordings. A recording is a header line followed by a session's facts, one JSON value per line.
//!
//! ```json
//! {"raftdeck":"recording","version":3}
//! {"at":{"run_ms":0,"unix_ms":1790000000000},"fact":{"member":{"id":1,"name":"n1","api":"127.0.0.1:7101"}}}
//! {"at":{"run_ms":15,"unix_ms":1790000000015},"fact":{"node":[0,{"observed":{"seq":7,"node":1,"what":{..},..}}]}}
//! ```
//!
//! A recording holds no key presses or screens, only what came from outside. The same facts always rebuild the same
//! worlds, so a recording can serve as a demo, a bug report or a test. Since recordings get shared, they omit user
//! data.
//!
//! If the last line is incomplete, for example because the machine died, we read up to that line.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, BufWriter, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use raftdeck_text::cells::clean;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{facts::History, old_recording};
use crate::world::{
    World,
    fact::{Fact, NodeMsg, Record, Time},
    node::Conn,
};

/// Maximum size of a recording that we read.
const BYTES_MAX: u64 = 512 << 20;

const LINE_MAX: usize = 1 << 20;

/// Maximum number of items that we read from a list.
const LIST_MAX: usize = 4096;

/// Version 1 was written by release 0.1: see [`old_recording`]. Version 2 lacks sent messages and the steps of submits.
const VERSION: u32 = 3;

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    raftdeck: String,
    version: u32,
}

/// Writes a recording while the history grows.
#[derive(Debug)]
pub struct Writer {
    out: BufWriter<File>,
    pub path: PathBuf,
    /// How many of the history's facts have been written, or predate the recording.
    arrivals: u64,
    pub written: u64,
}

impl Writer {
    /// Creates the file and writes the current state: the members and the last status of each.
    pub fn begin(path: &Path, world: &World, history: &History) -> io::Result<Writer> {
        let out = BufWriter::new(File::options().write(true).create_new(true).mode(0o600).open(path)?);
        let mut writer = Writer { out, path: path.to_owned(), arrivals: history.arrivals, written: 0 };
        writer.line(&Header { raftdeck: "recording".into(), version: VERSION })?;
        if let Some(group) = world.selected {
            writer.fact(world.now, Fact::Group(group))?;
        }
        for node in &world.nodes {
            let name = node.name.clone();
            let api = node.api.clone();
            writer.fact(world.now, Fact::Member { id: node.id, name, api })?;
        }
        for (slot, node) in world.slots() {
            if let Some((status, _)) = &node.status {
                writer.fact(world.now, Fact::Node(slot, NodeMsg::Snapshot(Arc::clone(status))))?;
            }
            if let Conn::Retrying { at_run_ms, why, cause } = &node.conn {
                let message = NodeMsg::Retrying { at_run_ms: *at_run_ms, why: why.clone(), cause: *cause };
                writer.fact(world.now, Fact::Node(slot, message))?;
            }
        }
        if let Some(followed) = world.following.job {
            writer.fact(world.now, Fact::Follow(Some(followed)))?;
            if let Some(job) = world.job.as_ref().filter(|job| job.id == followed) {
                writer.fact(world.now, Fact::Job(Arc::clone(job)))?;
            }
        }
        Ok(writer)
    }

    fn fact(&mut self, at: Time, fact: Fact) -> io::Result<()> {
        self.written += 1;
        self.line(&Record { at, fact: redact(fact) })
    }

    fn line(&mut self, value: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.out, value)?;
        self.out.write_all(b"\n")
    }

    /// Writes the facts that have arrived since the last call.
    pub fn follow(&mut self, history: &History) -> io::Result<()> {
        for record in history.since(self.arrivals) {
            if matches!(record.fact, Fact::Journal(_)) {
                continue;
            }
            self.fact(record.at, record.fact.clone())?;
        }
        self.arrivals = history.arrivals;
        self.out.flush()
    }
}

/// Removes the values of keys, the payloads, results and steps of jobs, and the keys that not every viewer may see.
fn redact(mut fact: Fact) -> Fact {
    const REMOVED: &str = "(not recorded)";
    match &mut fact {
        Fact::Keys(_, Some(Ok(summary))) => {
            let summary = Arc::make_mut(summary);
            if summary.guarded {
                summary.keep_only_counts();
            }
            summary.locks.iter_mut().for_each(|lock| lock.client = REMOVED.into());
            for key in &mut summary.keys {
                key.value = REMOVED.into();
                key.whole_value = None;
            }
        }
        Fact::Job(job) => {
            let job = Arc::make_mut(job);
            job.payload.clear();
            job.result.clear();
            job.progress.iter_mut().flat_map(|progress| &mut progress.steps).for_each(|step| step.value.clear());
        }
        _ => {}
    }
    fact
}

pub fn read(path: &Path) -> Result<Vec<Record>, String> {
    let name = path.display();
    let file = File::open(path).map_err(|e| format!("{name}: {e}"))?;
    let bytes = file.metadata().map_err(|e| format!("{name}: {e}"))?.len();
    if bytes > BYTES_MAX {
        return Err(format!(
            "{name}: the recording has {bytes} bytes, the limit is {BYTES_MAX}; `head -c {BYTES_MAX}` gives a part that can be played"
        ));
    }
    let records = parse(BufReader::new(file)).map_err(|(line, why)| format!("{name}:{line}: {why}"))?;
    if records.is_empty() { Err(format!("{name}: nothing was recorded")) } else { Ok(records) }
}

/// Parses a recording. An error holds the line number and the reason.
fn parse(mut input: impl io::BufRead) -> Result<Vec<Record>, (usize, String)> {
    let mut version = 0;
    let mut records: Vec<Record> = Vec::new();
    for number in 1.. {
        let mut text = String::new();
        let read = io::Read::take(&mut input, LINE_MAX as u64 + 1)
            .read_line(&mut text)
            .map_err(|e| (number, e.to_string()))?;
        if text.len() > LINE_MAX {
            return Err((number, format!("a line of more than {LINE_MAX} bytes")));
        }
        if number == 1 {
            let header: Header =
                serde_json::from_str(&text).map_err(|_| (1, "this is not a recording of raftdeck".to_owned()))?;
            if header.raftdeck != "recording" || header.version > VERSION {
                return Err((1, format!("expected version {VERSION} or older, got version {}", header.version)));
            }
            version = header.version;
            continue;
        }
        if read == 0 {
            break;
        }
        match parse_record(&text, version) {
            Ok(mut record) => {
                // Never let time run backwards.
                record.at.run_ms = record.at.run_ms.max(records.last().map_or(0, |before| before.at.run_ms));
                records.push(record);
            }
            Err(_) if !text.ends_with('\n') => break,
            Err(why) => return Err((number, why.to_string())),
        }
    }
    Ok(records)
}

fn parse_record(line: &str, version: u32) -> serde_json::Result<Record> {
    let mut value: Value = serde_json::from_str(line)?;
    if version == 1 {
        value = old_recording::upgrade(value)?;
    }
    sanitize(&mut value);
    serde_json::from_value(value)
}

/// Sanitises a value as we do for network input, by making its texts safe to draw and truncating its lists.
fn sanitize(value: &mut Value) {
    match value {
        Value::String(text) => *text = clean(text),
        Value::Array(list) => {
            list.truncate(LIST_MAX);
            list.iter_mut().for_each(sanitize);
        }
        Value::Object(fields) => fields.values_mut().for_each(sanitize),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<usize, (usize, String)> {
        parse(text.as_bytes()).map(|records| records.len())
    }

    #[test]
    fn keys_that_a_viewer_may_not_see_are_only_counted() {
        use raftdeck_shared::wire::{KeyRow, KeysSummary};
        for guarded in [false, true] {
            let keys = vec![KeyRow { key: "db/password".into(), value: "hunter2".into(), ..Default::default() }];
            let summary = Arc::new(KeysSummary { keys, guarded, ..Default::default() });
            let line =
                serde_json::to_string(&redact(Fact::Keys(crate::world::fact::Slot(0), Some(Ok(summary))))).unwrap();
            assert!(!line.contains("hunter2") && line.contains("db/password") != guarded, "{line}");
        }
    }

    #[test]
    fn an_incomplete_last_line_is_ignored_and_any_other_invalid_line_is_an_error() {
        let header = "{\"raftdeck\":\"recording\",\"version\":1}\n";
        let line = "{\"run\":1,\"unix\":2,\"you\":\"YOU kill n1\"}\n";
        assert_eq!(parsed(&format!("{header}{line}{line}{{\"run\":3,\"un")), Ok(2));
        let (at, _) = parsed(&format!("{header}{line}{{\"run\":3\n{line}")).unwrap_err();
        assert_eq!(at, 3);
        assert_eq!(parsed("[]\n").unwrap_err(), (1, "this is not a recording of raftdeck".into()));
        assert!(parsed("{\"raftdeck\":\"recording\",\"version\":9}\n").unwrap_err().1.contains("version 9"));
        assert!(parsed("").is_err());
    }

    /// Whether a value has all fields of another one, with the same content.
    fn includes(read: &Value, stored: &Value) -> bool {
        match (read, stored) {
            (Value::Object(read), Value::Object(stored)) => {
                stored.iter().all(|(name, stored)| read.get(name).is_some_and(|read| includes(read, stored)))
            }
            (Value::Array(read), Value::Array(stored)) => {
                read.len() == stored.len() && read.iter().zip(stored).all(|(read, stored)| includes(read, stored))
            }
            _ => read == stored,
        }
    }

    #[test]
    fn the_recordings_of_all_releases_are_read_whole() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released")).unwrap();
        let archives = releases.map(|release| release.unwrap().path());
        let archives =
            archives.flat_map(|release| ["one-group.tar.gz", "four-groups.tar.gz"].map(|name| release.join(name)));
        let archives: Vec<PathBuf> = archives.filter(|archive| archive.exists()).collect();
        assert!(!archives.is_empty());
        for archive in archives {
            let tar = std::process::Command::new("tar").arg("-xzOf").arg(&archive).arg("recording").output().unwrap();
            let text = String::from_utf8(tar.stdout).unwrap();
            let records = parse(text.as_bytes()).unwrap();
            assert_eq!(records.len(), text.lines().count() - 1);
            for (record, line) in records.iter().zip(text.lines().skip(1)) {
                let (read, stored) = (serde_json::to_value(record).unwrap(), serde_json::from_str(line).unwrap());
                assert!(includes(&read, &stored), "{}:\nstored {stored}\nread {read}", archive.display());
            }
        }
    }

    #[test]
    fn control_characters_in_a_recording_are_removed() {
        let text = "{\"raftdeck\":\"recording\",\"version\":1}\n{\"run\":1,\"unix\":2,\"you\":\"a\\u001b[2Jb\"}\n";
        let records = parse(text.as_bytes()).unwrap();
        assert!(matches!(&records[0].fact, Fact::Did { text, .. } if text == "a[2Jb"));
    }
}
