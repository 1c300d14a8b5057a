//! `raftdeck logs`: the logs of the nodes, merged by time.
//!
//! Each log line starts with a timestamp (RFC 3339, UTC), so we merge by comparing the first word. A line without a
//! timestamp, such as part of a backtrace, stays with the line before it. Local nodes share a clock, so the merged
//! order is the true order of events, up to the clock's precision.

use std::{io, path::PathBuf, time::Duration};

use anyhow::Context as _;
use clap::Args;
use raftdeck_shared::plain::plain;
use serde::Serialize;

use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Shown},
    connect::ClusterArgs,
    failure::Failure,
    launch::{ClusterDirectory, Log},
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
        run(&context.cluster_args, self, &context.out).await
    }
}

/// Maximum number of bytes to read from the end of each log.
const TAIL_BYTES: u64 = 4 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// ANSI colours, assigned to the nodes in turn. They are readable on dark and light backgrounds.
const COLORS: [&str; 6] = ["36", "33", "35", "32", "34", "31"];

/// Reads the log of one node as it grows.
struct Tail {
    node: String,
    log: Log,
    /// The most recent timestamp in the log.
    time: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Line {
    node: String,
    line: String,
    #[serde(skip)]
    time: String,
}

impl Tail {
    fn new(node: &str, path: PathBuf) -> Tail {
        Tail { node: node.to_owned(), log: Log::new(path, 0, TAIL_BYTES), time: String::new() }
    }

    /// Returns the complete lines that have been appended since the last call.
    fn more(&mut self) -> io::Result<Vec<Line>> {
        Ok(self.log.more()?.iter().map(|line| self.line(line)).collect())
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

/// Sorts lines from several logs by time. The sort is stable, so lines with equal times keep their order.
fn merge(mut lines: Vec<Line>) -> Vec<Line> {
    lines.sort_by(|a, b| a.time.cmp(&b.time));
    lines
}

async fn run(cluster_args: &ClusterArgs, args: &Logs, out: &Out) -> Result<Outcome, Failure> {
    let directory = ClusterDirectory::open(&cluster_args.local_dir("logs")?)?;
    let nodes = match &args.node {
        Some(name) => vec![directory.node(name)?],
        None => directory.file.nodes.iter().collect(),
    };
    let mut tails: Vec<Tail> = nodes.iter().map(|node| Tail::new(&node.name, directory.log(node))).collect();
    let width = tails.iter().map(|tail| tail.node.len()).max().unwrap_or(0);
    let report = |lines: &[Line]| {
        let format_line = |line: &Line| {
            let node = format!("{:width$}", line.node);
            let text = &line.line;
            let index = directory.file.nodes.iter().position(|node| node.name == line.node).unwrap_or(0);
            let text = if out.color {
                format!("\x1b[{}m{node}\x1b[0m | {text}", COLORS[index % COLORS.len()])
            } else {
                format!("{node} | {text}")
            };
            Ok(Outcome::new(line, text))
        };
        Outcome::of_each(lines.iter().map(format_line).collect())
    };
    let lines = merge(read_all(&mut tails)?);
    let latest = report(&lines[lines.len().saturating_sub(args.lines)..]);
    if !args.follow {
        return Ok(latest);
    }
    latest.print(out)?;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        report(&merge(read_all(&mut tails)?)).print(out)?;
    }
}

fn read_all(tails: &mut [Tail]) -> Result<Vec<Line>, Failure> {
    let mut all = Vec::new();
    for tail in tails {
        all.extend(tail.more().with_context(|| format!("cannot read {}", tail.log.path.display()))?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        io::Write as _,
    };

    use super::*;

    #[test]
    fn lines_are_merged_by_time_and_continuation_lines_stay_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (dir.path().join("1"), dir.path().join("2"));
        fs::write(&one, "2026-01-01T00:00:01Z a\n  more of a\n2026-01-01T00:00:03Z c\n").unwrap();
        fs::write(&two, "2026-01-01T00:00:02Z b\x1b[31m\n2026-01-01T00:00:04Z unfini").unwrap();
        let mut tails = [Tail::new("n1", one), Tail::new("n2", two)];
        let merged = merge(read_all(&mut tails).unwrap());
        let texts: Vec<&str> = merged.iter().map(|line| line.line.as_str()).collect();
        let expected = ["2026-01-01T00:00:01Z a", "  more of a", "2026-01-01T00:00:02Z b", "2026-01-01T00:00:03Z c"];
        assert_eq!(texts, expected);
    }

    #[test]
    fn a_log_is_read_incrementally_and_from_its_start_after_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut tail = Tail::new("n1", path.clone());
        let texts = |tail: &mut Tail| tail.more().unwrap().into_iter().map(|line| line.line).collect::<Vec<_>>();
        assert!(texts(&mut tail).is_empty());
        let mut log = File::create(&path).unwrap();
        log.write_all(b"one\ntw").unwrap();
        assert_eq!(texts(&mut tail), ["one"]);
        log.write_all(b"o\n").unwrap();
        assert_eq!(texts(&mut tail), ["two"]);
        fs::write(&path, "x\n").unwrap();
        assert_eq!(texts(&mut tail), ["x"]);
    }
}
