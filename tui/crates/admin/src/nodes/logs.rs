//! `raftdeck logs`: the logs of the nodes, merged by time.
//!
//! Each log line starts with a timestamp (RFC 3339, UTC), so we merge by comparing the first word. A line without a
//! timestamp, such as part of a backtrace, stays with the line before it. The merged order is as
//! exact as the nodes' clocks agree.
//!
//! We read the files of local nodes, which cover earlier runs and nodes that are down. We ask other nodes for the lines
//! that they have in memory.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use futures_util::future::join_all;
use raftdeck_shared::{plain::plain, wire::ProcessLogRequest};
use serde::Serialize;

use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Shown},
    connect::Target,
    failure::Failure,
    launch::Log,
    list::Reader,
    out::Out,
};

#[derive(Debug, Args)]
pub struct Logs {
    /// Only this node
    pub(crate) node: Option<String>,
    /// Follow: keep printing new lines
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Number of lines to start with
    #[arg(short = 'n', long, value_name = "N", default_value_t = 50)]
    pub(crate) lines: usize,
}

impl Execute for Logs {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const SHOWN: Shown = Shown::Followed;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&context.target()?, self, &context.out).await
    }
}

/// Maximum number of bytes to read from the end of each log.
const TAIL_BYTES: u64 = 4 << 20;

const FILE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const NODE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// ANSI colours, assigned to the nodes in turn. They are readable on dark and light backgrounds.
const COLORS: [&str; 6] = ["36", "33", "35", "32", "34", "31"];

/// Reads the log of one node as it grows.
struct Tail {
    node: String,
    source: Source,
    /// The most recent timestamp in the log.
    time: String,
    /// Why the last read failed, if it did.
    error: Option<String>,
}

enum Source {
    File(Log),
    Node { reader: Reader, api: String, last_line: Option<String> },
}

impl Source {
    /// Returns the complete lines that have been appended since the last call.
    async fn more(&mut self) -> anyhow::Result<Vec<String>> {
        match self {
            Source::File(log) => log.more().with_context(|| format!("cannot read {}", log.path.display())),
            Source::Node { reader, api, last_line } => {
                let ask = reader.admin((api, None), ProcessLogRequest {}, |mut admin, request| async move {
                    admin.process_log(request).await
                });
                let mut lines = ask.await.map_err(anyhow::Error::msg)?.lines;
                let known = lines.iter().rposition(|line| Some(line) == last_line.as_ref());
                *last_line = lines.last().cloned();
                Ok(lines.split_off(known.map_or(0, |position| position + 1)))
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Line {
    node: String,
    line: String,
    #[serde(skip)]
    time: String,
}

impl Tail {
    fn new(node: &str, source: Source) -> Tail {
        Tail { node: node.to_owned(), source, time: String::new(), error: None }
    }

    /// Returns the new lines. If there is a new error, returns that instead.
    async fn more(&mut self) -> Result<Vec<Line>, String> {
        match self.source.more().await {
            Ok(lines) => {
                self.error = None;
                Ok(lines.iter().map(|line| self.line(line)).collect())
            }
            Err(_) if self.error.is_some() => Ok(Vec::new()),
            Err(error) => Err(self.error.insert(format!("no log of {}: {error:#}", self.node)).clone()),
        }
    }

    /// Tags a line with its node and time. A line without a timestamp inherits the time of the previous line.
    fn line(&mut self, line: &str) -> Line {
        if let Some(time) = line.split_whitespace().next().filter(|word| is_timestamp(word)) {
            time.clone_into(&mut self.time);
        }
        Line { node: self.node.clone(), line: plain(line), time: self.time.clone() }
    }
}

/// Whether a word starts like `2026-01-31T12:00:00`.
fn is_timestamp(word: &str) -> bool {
    let fits_format = |(index, byte): (usize, u8)| match index {
        4 | 7 => byte == b'-',
        10 => byte == b'T',
        13 | 16 => byte == b':',
        _ => byte.is_ascii_digit(),
    };
    word.len() >= 19 && word.bytes().take(19).enumerate().all(fits_format)
}

/// Returns the tails of the node with this name, or of all nodes.
async fn tails(target: &Target, name: Option<&str>) -> Result<Vec<Tail>, Failure> {
    if let Some(directory) = &target.directory {
        let nodes = match name {
            Some(name) => vec![directory.node(name)?],
            None => directory.file.nodes.iter().collect(),
        };
        let file = |node| Source::File(Log::new(directory.log(node), 0, TAIL_BYTES));
        return Ok(nodes.into_iter().map(|node| Tail::new(&node.name, file(node))).collect());
    }
    let reader = Reader::of(target)?;
    let snapshot = reader.snapshot().await?;
    let nodes = match name {
        Some(name) => vec![snapshot.node(name)?],
        None => snapshot.present().collect(),
    };
    let source = |api: &str| Source::Node { reader: reader.clone(), api: api.to_owned(), last_line: None };
    Ok(nodes.into_iter().map(|node| Tail::new(&node.name, source(&node.api))).collect())
}

async fn run(target: &Target, args: &Logs, out: &Out) -> Result<Outcome, Failure> {
    let mut tails = tails(target, args.node.as_deref()).await?;
    let names = Vec::from_iter(tails.iter().map(|tail| tail.node.clone()));
    let width = tails.iter().map(|tail| tail.node.len()).max().unwrap_or(0);
    let report = |lines: &[Line]| {
        let format_line = |line: &Line| {
            let node = format!("{:width$}", line.node);
            let text = &line.line;
            let index = names.iter().position(|name| *name == line.node).unwrap_or(0);
            let text = if out.color {
                format!("\x1b[{}m{node}\x1b[0m | {text}", COLORS[index % COLORS.len()])
            } else {
                format!("{node} | {text}")
            };
            Ok(Outcome::new(line, text))
        };
        Outcome::of_each(lines.iter().map(format_line).collect())
    };
    let (lines, errors) = read_all(&mut tails).await;
    if errors.len() == tails.len() {
        return Err(errors.join("; ").into());
    }
    errors.iter().for_each(|error| out.warn(error));
    let latest = report(&lines[lines.len().saturating_sub(args.lines)..]);
    if !args.follow {
        return Ok(latest);
    }
    latest.print(out)?;
    loop {
        tokio::time::sleep(if target.directory.is_some() { FILE_POLL_INTERVAL } else { NODE_POLL_INTERVAL }).await;
        let (lines, errors) = read_all(&mut tails).await;
        errors.iter().for_each(|error| out.warn(error));
        report(&lines).print(out)?;
    }
}

/// Returns the new lines of all logs, sorted by time, and the new errors. Lines with equal times keep their order.
async fn read_all(tails: &mut [Tail]) -> (Vec<Line>, Vec<String>) {
    let mut lines = Vec::new();
    let mut errors = Vec::new();
    for read in join_all(tails.iter_mut().map(Tail::more)).await {
        match read {
            Ok(more) => lines.extend(more),
            Err(error) => errors.push(error),
        }
    }
    lines.sort_by(|a, b| a.time.cmp(&b.time));
    (lines, errors)
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        io::Write as _,
    };

    use super::*;

    fn tail(node: &str, path: std::path::PathBuf) -> Tail {
        Tail::new(node, Source::File(Log::new(path, 0, TAIL_BYTES)))
    }

    #[tokio::test]
    async fn lines_are_merged_by_time_and_continuation_lines_stay_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (dir.path().join("1"), dir.path().join("2"));
        fs::write(&one, "2026-01-01T00:00:01Z a\n  more of a\n2026-01-01T00:00:03Z c\n").unwrap();
        fs::write(&two, "2026-01-01T00:00:02Z b\x1b[31m\n2026-01-01T00:00:04Z unfini").unwrap();
        let mut tails = [tail("n1", one), tail("n2", two)];
        let (merged, _) = read_all(&mut tails).await;
        let texts: Vec<&str> = merged.iter().map(|line| line.line.as_str()).collect();
        let expected = ["2026-01-01T00:00:01Z a", "  more of a", "2026-01-01T00:00:02Z b", "2026-01-01T00:00:03Z c"];
        assert_eq!(texts, expected);
    }

    #[tokio::test]
    async fn a_log_is_read_incrementally_and_from_its_start_after_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut tail = tail("n1", path.clone());
        let texts =
            async |tail: &mut Tail| tail.more().await.unwrap().into_iter().map(|line| line.line).collect::<Vec<_>>();
        assert!(texts(&mut tail).await.is_empty());
        let mut log = File::create(&path).unwrap();
        log.write_all(b"one\ntw").unwrap();
        assert_eq!(texts(&mut tail).await, ["one"]);
        log.write_all(b"o\n").unwrap();
        assert_eq!(texts(&mut tail).await, ["two"]);
        fs::write(&path, "x\n").unwrap();
        assert_eq!(texts(&mut tail).await, ["x"]);
    }
}
