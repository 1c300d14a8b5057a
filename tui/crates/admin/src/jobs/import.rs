//! `raftdeck submit --import`: submits one job for each line of JSON.
//!
//! We read the input twice, and hold one bulk of it at a time. The nodes check every job in the first pass, and get
//! them in the second. A job without an idempotency key gets one, so that a repeated import skips it.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Seek as _},
    path::Path,
    sync::Arc,
};

use anyhow::Context as _;
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use futures_util::future::join_all;
use prost::Message as _;
use raftdeck_http::lines::{self, IMPORTED_LINE_BYTES_MAX};
use raftdeck_jobs::limits::{BULK_BYTES_MAX, BULK_JOBS_MAX, PAYLOAD_BYTES_MAX};
use raftdeck_shared::{
    client::{Client, ClientError},
    groups::GroupSet,
    ids::GroupId,
    plain::plain,
    wire::{NewJob, Submitted},
};
use serde::Serialize;
use tonic::Code;

use super::{
    import_keys::Keys,
    text::{count_jobs, too_large},
};
use crate::{
    command::{Context, Outcome, Preview},
    connect::CALL_TIMEOUT,
    failure::Failure,
    progress::ProgressLine,
};

/// An input in which the nodes have found no bad line.
#[derive(Clone, Debug)]
pub struct Import {
    input: Input,
    /// The idempotency keys of the jobs begin with this one.
    key: String,
    jobs: u64,
    /// How many lines were exported from completed or cancelled jobs.
    closed: u64,
}

#[derive(Default, Serialize)]
struct Report {
    submitted: u64,
    duplicates: u64,
    idempotency_key: String,
}

impl Import {
    /// Checks every line of a file, or of stdin if the path is `-`. By default, the key is a digest of the lines.
    pub(super) async fn check(
        path: &Path,
        key: Option<&str>,
        allows_unknown_handlers: bool,
        context: &Context,
    ) -> Result<Import, Failure> {
        if !context.out.caller.is_command_line() {
            return Err("the console does not import: run this in a shell".into());
        }
        let client = context.target()?.interactive_client()?;
        let input = Input { allows_unknown_handlers, ..Input::open(path)? };
        let progress = ProgressLine::new(&context.out.caller);
        let mut bulks = input.bulks(key.unwrap_or("unknown"))?;
        while let Some(Bulk { lines, jobs }) = bulks.next_bulk()? {
            let checked = client.check_jobs(jobs, CALL_TIMEOUT).await?;
            if let Some(line) = checked.position.and_then(|position| lines.get(position as usize)) {
                return Err(input.at_line(line.number, &checked.refusal).into());
            }
            progress.count("checking jobs", bulks.jobs, None);
        }
        let key = key.map_or_else(|| bulks.keys.of_import(), str::to_owned);
        let Bulks { jobs, closed, .. } = bulks;
        Ok(Import { input, key, jobs, closed })
    }

    pub(super) fn preview(&self) -> Preview {
        let jobs = count_jobs(self.jobs);
        let mut preview = Preview::new(format!("Import {jobs}?"), "no line is bad", format!("up to {jobs} more"));
        if self.closed > 0 {
            preview.warn_of_unnamed([format!(
                "{} would run although completed or cancelled before the export; \
                 `jobs --export --state unfinished` leaves such jobs out",
                count_jobs(self.closed)
            )]);
        }
        preview
    }

    pub(super) async fn submit(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.interactive_client()?;
        let progress = ProgressLine::new(&context.out.caller);
        let group_count = client.group_count(CALL_TIMEOUT).await?;
        let mut report = Report { idempotency_key: self.key.clone(), ..Report::default() };
        let mut bulks = self.input.bulks(&self.key)?;
        while let Some(bulk) = bulks.next_bulk()? {
            let parts = bulk.by_group(group_count).into_values().map(|part| submit_part(&client, part));
            let (submitted, stops): (Vec<_>, Vec<_>) = join_all(parts).await.into_iter().partition(Result::is_ok);
            if let Some((line, error)) = stops.into_iter().filter_map(Result::err).min_by_key(|(line, _)| *line) {
                return Err(self.stopped(line, &error).into());
            }
            for job in submitted.into_iter().flatten().flatten() {
                if job.duplicate {
                    report.duplicates += 1;
                } else {
                    report.submitted += 1;
                }
            }
            progress.count("submitting jobs", bulks.jobs, Some(self.jobs));
        }
        let mut text = format!("{} submitted", count_jobs(report.submitted));
        if report.duplicates > 0 {
            text += &format!("; {} skipped, as their idempotency or unique keys are known", report.duplicates);
        }
        Ok(Outcome::new(&report, text))
    }

    fn stopped(&self, line: u64, error: &ClientError) -> String {
        let stop = self.input.at_line(line, &error.to_string());
        format!(
            "{stop}; the lines before it are submitted. To continue, even without that line, repeat with --idempotency-key {}",
            self.key
        )
    }
}

/// Submits the jobs of one group. An error comes with the first line whose job may be missing.
async fn submit_part(client: &Client, Bulk { lines, jobs }: Bulk) -> Result<Vec<Submitted>, (u64, ClientError)> {
    match client.submit_bulk(jobs.clone(), CALL_TIMEOUT).await {
        Err(ClientError::Refused { .. }) => {}
        outcome => return outcome.map_err(|error| (lines[0].number, error)),
    }
    // Only single jobs tell us which line is refused.
    let mut submitted = Vec::new();
    for (line, job) in lines.into_iter().zip(jobs) {
        match client.submit_bulk(vec![job], CALL_TIMEOUT).await {
            Ok(job) => submitted.extend(job),
            // An earlier export had this job, whose time or options have changed since, as by a failed attempt.
            Err(ClientError::Refused { code: Code::AlreadyExists, .. }) if line.is_copy => {
                submitted.push(Submitted { duplicate: true, ..Submitted::default() });
            }
            Err(error) => return Err((line.number, error)),
        }
    }
    Ok(submitted)
}

/// A file that can be read twice.
#[derive(Clone, Debug)]
struct Input {
    name: String,
    file: Arc<File>,
    allows_unknown_handlers: bool,
}

impl Input {
    /// Opens a regular file, or copies any other input to a temporary one.
    fn open(path: &Path) -> Result<Input, Failure> {
        let is_stdin = path == "-";
        let name = if is_stdin { "stdin".into() } else { plain(&path.to_string_lossy()) };
        let spool = |from: &mut dyn io::Read| {
            let mut copy = tempfile::tempfile()?;
            io::copy(from, &mut copy).map(|_| copy)
        };
        let file = if is_stdin {
            spool(&mut io::stdin())
        } else if path.is_file() {
            File::open(path)
        } else {
            File::open(path).and_then(|mut pipe| spool(&mut pipe))
        };
        let file = file.with_context(|| format!("cannot read {name}"))?;
        Ok(Input { name, file: Arc::new(file), allows_unknown_handlers: false })
    }

    fn bulks<'a>(&'a self, key: &'a str) -> Result<Bulks<'a>, Failure> {
        let mut file = &*self.file;
        file.rewind().with_context(|| format!("cannot read {}", self.name))?;
        let text = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(file);
        let text = BufReader::new(text);
        Ok(Bulks { input: self, key, text, keys: Keys::new(), line: 0, jobs: 0, closed: 0, left_over: None })
    }

    fn at_line(&self, line: u64, why: &str) -> String {
        format!("{}, line {line}: {}", self.name, plain(why))
    }
}

/// The line that a job comes from.
#[derive(Clone, Copy)]
struct Source {
    number: u64,
    /// The job's idempotency key names the exported job.
    is_copy: bool,
}

/// As many jobs as one request can hold, with their lines.
#[derive(Default)]
struct Bulk {
    lines: Vec<Source>,
    jobs: Vec<NewJob>,
}

impl Bulk {
    /// Splits the jobs, since a request must stay in one group. A job that fits no group is left for a node to refuse.
    fn by_group(self, group_count: usize) -> BTreeMap<Option<GroupId>, Bulk> {
        let mut parts: BTreeMap<_, Bulk> = BTreeMap::new();
        for (line, job) in self.lines.into_iter().zip(self.jobs) {
            let group = GroupSet::of_new_job(&job, group_count).ok().and_then(GroupSet::only);
            let part = parts.entry(group).or_default();
            part.lines.push(line);
            part.jobs.push(job);
        }
        parts
    }
}

/// One pass over the input.
struct Bulks<'a> {
    input: &'a Input,
    key: &'a str,
    text: BufReader<DecodeReaderBytes<&'a File, Vec<u8>>>,
    keys: Keys,
    line: u64,
    jobs: u64,
    closed: u64,
    /// The job that did not fit into the last bulk.
    left_over: Option<(Source, NewJob)>,
}

impl Bulks<'_> {
    fn next_bulk(&mut self) -> Result<Option<Bulk>, Failure> {
        let mut bulk = Bulk::default();
        let mut bytes = 0;
        while let Some((source, job)) = self.next_job().map_err(|why| self.input.at_line(self.line, &why))? {
            bytes += job.encoded_len();
            if bulk.jobs.len() == BULK_JOBS_MAX || (bytes > BULK_BYTES_MAX && !bulk.jobs.is_empty()) {
                self.left_over = Some((source, job));
                break;
            }
            bulk.lines.push(source);
            bulk.jobs.push(job);
        }
        Ok((!bulk.jobs.is_empty()).then_some(bulk))
    }

    fn next_job(&mut self) -> Result<Option<(Source, NewJob)>, String> {
        if self.left_over.is_some() {
            return Ok(self.left_over.take());
        }
        let Some(text) = self.next_line()? else { return Ok(None) };
        let line = lines::read(&text)?;
        let key = self.keys.of_line(self.key, &line, &text);
        let mut job = line.job;
        let source = Source { number: self.line, is_copy: line.origin.is_some() && job.idempotency_key.is_empty() };
        if job.payload.len() > PAYLOAD_BYTES_MAX {
            return Err(too_large(job.payload.len() as u64));
        }
        if job.idempotency_key.is_empty() {
            job.idempotency_key = key;
        }
        job.allow_unknown_handler |= self.input.allows_unknown_handlers;
        self.jobs += 1;
        self.closed += u64::from(line.was_closed);
        Ok(Some((source, job)))
    }

    /// Returns the next line that is not blank, trimmed.
    fn next_line(&mut self) -> Result<Option<String>, String> {
        loop {
            self.line += 1;
            let mut bytes = Vec::new();
            let read = self.text.by_ref().take(IMPORTED_LINE_BYTES_MAX + 1).read_until(b'\n', &mut bytes);
            if read.map_err(|error| error.to_string())? == 0 {
                return Ok(None);
            }
            if bytes.len() as u64 > IMPORTED_LINE_BYTES_MAX {
                return Err(format!("the line has more than {IMPORTED_LINE_BYTES_MAX} bytes, which is the limit"));
            }
            let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
            // Files that were joined with `cat` may have a byte order mark on any line.
            let text = text.ok_or("it is not valid text; save it as UTF-8")?.trim_start_matches('\u{feff}').trim();
            if !text.is_empty() {
                return Ok(Some(text.to_owned()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the digest of an input, and the bulks.
    fn read(bytes: &[u8]) -> Result<(String, Vec<Bulk>), Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let input = Input { name: "in".into(), ..Input::open(file.path())? };
        let mut bulks = input.bulks("k")?;
        let all = std::iter::from_fn(|| bulks.next_bulk().transpose()).collect::<Result<_, _>>()?;
        Ok((bulks.keys.of_import(), all))
    }

    #[test]
    fn a_file_gives_the_same_jobs_and_keys_however_it_was_saved() {
        let clean = "{\"handler\":\"a\",\"payload\":\"é\"}\n{\"handler\":\"b\",\"idempotency_key\":\"own\"}\n";
        let saved = format!("\u{feff}\r\n{}", clean.trim_end().replace('\n', " \r\n\r\n"));
        let (digest, bulks) = read(clean.as_bytes()).unwrap();
        assert!(bulks[0].jobs[0].idempotency_key.starts_with("k/") && bulks[0].jobs[1].idempotency_key == "own");
        for bytes in [saved.clone().into_bytes(), saved.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            let (saved_digest, saved) = read(&bytes).unwrap();
            assert_eq!((&saved_digest, &saved[0].jobs), (&digest, &bulks[0].jobs));
            assert_eq!(Vec::from_iter(saved[0].lines.iter().map(|line| line.number)), [2, 4]);
        }
    }

    #[test]
    fn a_bulk_ends_at_either_limit() {
        let line = |bytes| format!("{{\"handler\":\"a\",\"payload\":\"{}\"}}\n", "x".repeat(bytes));
        let (_, bulks) = read((line(1).repeat(1001) + &line(PAYLOAD_BYTES_MAX).repeat(4)).as_bytes()).unwrap();
        let firsts = Vec::from_iter(bulks.iter().map(|bulk| (bulk.lines[0].number, bulk.jobs.len())));
        assert_eq!(firsts, [(1, 1000), (1001, 4), (1005, 1)]);
    }

    #[test]
    fn a_bad_line_is_named() {
        for bad in [&b"{\"handler\":\"M\xfcller\"}"[..], b"{\"handler\":", b"[]", b"{}"] {
            let Err(Failure::Refused(why)) = read(&[b"{\"handler\":\"a\"}\n\n", bad].concat()) else { panic!() };
            assert!(why.starts_with("in, line 3: "), "{why}");
        }
    }
}
