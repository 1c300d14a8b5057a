//! `raftdeck submit`: submits one job, one for each of many files, or an [`Import`].
//!
//! Invariants:
//! - All files are checked before anything is sent. If one is too large, the error names it and no job is submitted.
//! - A job's id is printed only once a majority has stored the job.
//! - Files are sent in bulk requests, each of which is atomic. If a later request fails, the error says how many jobs
//!   were submitted.

use std::{
    ffi::{OsStr, OsString},
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use clap::{
    Args,
    builder::{FalseyValueParser, NonEmptyStringValueParser},
};
use raftdeck_cluster::{health::groups::State, snapshot::Snapshot};
use raftdeck_jobs::{JobState, limits};
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster_time,
    groups::GroupSet,
    ids::JobId,
    moment,
    plain::plain,
    query::error_line,
    tasks::Declarations,
    wire::{self, Fence, Job, NewJob, Submitted},
};
use raftdeck_text::{BytesField, excerpt, values};
use serde::Serialize;
use tokio::time::Instant;

use super::{
    by_id::JobReport,
    import::Import,
    named::GivenArgs,
    options::{JobArgs, as_stored, read_declarations},
    submission,
    text::{job_state, too_large},
};
use crate::{
    caller::Caller,
    command::{ActionKind, Change, Context, Impact, Outcome, Preview, Risk, Roles, Statuses, roles},
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
    list::Reader,
    out::Out,
    progress::ProgressLine,
    queues,
};

/// How many more bytes we read from an oversized payload in order to report its size.
const COUNTED_BYTES_MAX: u64 = 1 << 30;

#[derive(Clone, Debug, Args)]
pub struct Submit {
    // This must come first, because clap removes each argument as it reads it.
    #[command(flatten)]
    given: GivenArgs,
    /// Handler that runs the job: echo, sleep, fail, or one from the cluster file or a worker
    #[arg(required_unless_present = "import")]
    handler: Option<String>,
    /// Input of the job; `-` reads stdin
    #[arg(conflicts_with_all = ["file", "bulk"], allow_negative_numbers = true)]
    payload: Option<OsString>,
    /// Read the payload from a file; repeat for several jobs
    #[arg(long, value_name = "PATH")]
    file: Vec<PathBuf>,
    /// Submit one job per file; a directory means all files in it, except hidden ones
    #[arg(long, value_name = "PATH", num_args = 1..)]
    bulk: Vec<PathBuf>,
    /// With --bulk, also submit the hidden files of a directory
    #[arg(long, env = "RAFTDECK_BULK_HIDDEN", value_parser = FalseyValueParser::new())]
    hidden: bool,
    /// With --file or --bulk, submit a file of JSON Lines as the payload of one job
    #[arg(long)]
    whole_files: bool,
    /// Submit one job per line of JSON, with the fields of the HTTP API; `-` reads stdin
    #[arg(long, value_name = "PATH")]
    import: Option<PathBuf>,
    /// With --import, submit all lines, instead of continuing an unfinished import
    #[arg(long, requires = "import")]
    start_over: bool,
    #[command(flatten)]
    job: JobArgs,
    /// Start no sooner than this time: RFC 3339 or unix milliseconds
    #[arg(long, value_name = "TIME", conflicts_with = "delay", value_parser = moment::parse)]
    at: Option<u64>,
    /// Submit at most once per key (remembered for 24h)
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    idempotency_key: Option<String>,
    /// Submit only while this token holds the lock, e.g. `--fence nightly:$FENCE_TOKEN` under `lock nightly`
    #[arg(long, value_name = "LOCK:TOKEN", value_parser = fence)]
    fence: Option<Fence>,
    /// Send the job to this node, once: without a retry, and without following a redirect to the leader
    #[arg(long, value_name = "NODE", conflicts_with_all = ["file", "bulk"], value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// Wait for the job; fails unless it completes
    #[arg(long)]
    wait: bool,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = values::duration, requires = "wait")]
    within: Duration,
}

/// The jobs to submit.
#[derive(Clone, Debug)]
pub enum Jobs {
    OfArguments(Box<Submission>),
    Imported(Import),
}

/// The jobs that the arguments describe.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The job to submit or, with files, the template for each file's job.
    template: NewJob,
    /// The files of each bulk request.
    bulks: Vec<Vec<PathBuf>>,
    /// The number of jobs waiting in the queue. Only read for a preview.
    waiting: Option<(String, u64)>,
}

impl Submission {
    fn file_count(&self) -> usize {
        self.bulks.iter().map(Vec::len).sum()
    }
}

impl Change for Submit {
    const ROLES: Roles = roles::SUBMITTERS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Jobs;
    type Plan = Jobs;

    fn subject(&self) -> Option<&str> {
        Some(self.handler.as_deref().unwrap_or("--import"))
    }

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    fn check_in_console(&self, cluster: &Snapshot) -> Result<(), Failure> {
        if let Some(node) = &self.node {
            cluster.node(node)?;
        }
        refuse_stdin(self.payload.as_deref())
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        if let Some(path) = &self.import {
            let mut others = Submit::augment_args(clap::Command::new(""));
            others.build();
            let is_other =
                |id: &str| self.given.has(id) && !["import", "start_over", "allow_unknown_handler"].contains(&id);
            if let Some(other) = others.get_arguments().find(|argument| is_other(argument.get_id().as_str())) {
                return Err(Failure::Usage(format!("--import takes no {other}: each line has its own fields")));
            }
            let import = Import::check(path, self.start_over, self.job.allow_unknown_handler, context).await?;
            return Ok(Jobs::Imported(import));
        }
        let mut template = NewJob {
            idempotency_key: self.idempotency_key.clone().unwrap_or_default(),
            fence: self.fence.clone().map(Box::new),
            ..self.job.job(self.handler.as_deref().unwrap_or_default(), self.at)?
        };
        let files = collect_files(self, &context.out)?;
        for (option, key) in [("--idempotency-key", &self.idempotency_key), ("--unique", &self.job.unique)] {
            let count = files.len();
            if count > 1 && key.is_some() {
                return Err(Failure::Usage(format!("{option} names one job, and {count} files are {count} jobs")));
            }
        }
        // Report a missing cluster before the user starts typing a payload on stdin.
        let target = context.target()?;
        template.payload = payload(self.payload.as_deref(), &context.out.caller)?;
        let bulks = split_into_bulks(&files)?;
        let waiting = context.for_preview(count_waiting(&target, &template, self.node.as_deref())).await?;
        Ok(Jobs::OfArguments(Box::new(Submission { template, bulks, waiting })))
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let submission = match facts {
            Jobs::OfArguments(submission) => submission,
            Jobs::Imported(import) => return Ok((facts.clone(), import.preview())),
        };
        let Some((queue, waiting)) = &submission.waiting else { return Ok((facts.clone(), Preview::default())) };
        let job = &submission.template;
        let to_node = self.node.as_ref().map(|node| format!(" to {node}, once")).unwrap_or_default();
        let jobs = values::count(submission.file_count().max(1), "job");
        let mut preview = Preview::new(
            format!("Submit {jobs} for handler {}{to_node}?", job.handler),
            format!("queue {queue} has {waiting} waiting"),
            format!("{jobs} more"),
        );
        if let Some(unique) = &job.unique {
            preview.note = format!("If a job holds the unique key {}: {}.", unique.key, unique.if_exists);
        }
        Ok((facts.clone(), preview))
    }

    async fn apply(&self, jobs: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        match jobs {
            Jobs::OfArguments(submission) => {
                send(&context.target()?, self, *submission, &context.out).await?;
                Ok(Outcome::PRINTED)
            }
            Jobs::Imported(import) => import.submit(context).await,
        }
    }
}

/// Parses `LOCK:TOKEN`. It splits at the last colon, so the lock's name may contain colons.
fn fence(text: &str) -> Result<Fence, &'static str> {
    let fence =
        text.rsplit_once(':').and_then(|(lock, token)| Some(Fence { lock: lock.into(), token: token.parse().ok()? }));
    fence.ok_or("expected a lock and a token such as nightly:17")
}

/// Returns the job's queue with its number of waiting jobs, and fails if the cluster could not accept the job. This asks
/// every node, so we only do it for a preview.
async fn count_waiting(target: &Target, job: &NewJob, node: Option<&str>) -> Result<(String, u64), Failure> {
    let snapshot = target.snapshot().await?;
    if let Some(node) = node
        && !snapshot.node(node)?.answers()
    {
        return Err(format!("{node} is not reachable").into());
    }
    let health = &snapshot.health;
    let has_quorum = |id| health.group(id).is_some_and(|group| group.state < State::NoQuorum);
    let declarations = if GroupSet::all(health.groups().len()).iter().any(has_quorum) {
        read_declarations(&target.interactive_client()?).await?
    } else {
        Declarations::default()
    };
    let job = as_stored(job.clone(), &declarations)?;
    let candidate_groups = GroupSet::of_new_job(&job, health.groups().len())?;
    // The job needs a quorum in at least one of the groups that could hold it. States are ordered from best to worst.
    if !candidate_groups.iter().any(has_quorum) {
        return Err(format!("queue {} cannot accept jobs: there is no quorum", job.queue).into());
    }
    let queues =
        queues::list::read(&Reader::of(target)?.with_snapshot(snapshot.clone().into()), usize::MAX).await?.found;
    let waiting = queues.iter().find(|queue| queue.name == job.queue).map_or(0, |queue| queue.sum().waiting());
    Ok((job.queue, waiting))
}

/// Submits the jobs and prints their ids. With `--wait`, prints how each job ended instead.
async fn send(target: &Target, args: &Submit, submission: Submission, out: &Out) -> Result<(), Failure> {
    let file_count = submission.file_count();
    let Submission { template, bulks, .. } = submission;
    let client = target.interactive_client()?;
    let wait = args.wait.then_some(args.within);
    if file_count == 0 {
        let submitted = match &args.node {
            Some(node) => submission::once(target, node, template).await?,
            None => submission::with_retries(target, template).await?,
        };
        return print_results(&client, &[(submitted, None)], wait, out).await;
    }
    // With a single `--file`, we print only the job's id. Otherwise each id is followed by its file name.
    let is_single = args.bulk.is_empty() && file_count == 1;
    let mut waiting = Vec::new();
    let mut done = 0;
    let progress = ProgressLine::new(&target.caller);
    for bulk in bulks {
        progress.count("submitting jobs", done as u64, Some(file_count as u64));
        let jobs = bulk.iter().map(|path| Ok(NewJob { payload: read_payload_file(path)?, ..template.clone() }));
        let submitted = client.submit_bulk(jobs.collect::<Result<_, Failure>>()?, CALL_TIMEOUT).await;
        let submitted = submitted.map_err(|error| match done {
            0 => error.to_string(),
            _ => format!("{error}; {done} of {file_count} jobs were submitted"),
        })?;
        done += submitted.len();
        progress.clear();
        let files = bulk.into_iter().map(|path| (!is_single).then_some(path));
        waiting.extend(submitted.into_iter().zip(files));
        // Without `--wait`, print the ids now, so that the user has them even if a later request fails.
        if wait.is_none() {
            print_results(&client, &std::mem::take(&mut waiting), None, out).await?;
        }
    }
    print_results(&client, &waiting, wait, out).await
}

pub(crate) fn refuse_stdin(payload: Option<&OsStr>) -> Result<(), Failure> {
    if payload.is_some_and(|payload| payload == "-") {
        return Err("the payload - means stdin, which the console does not have: use --file".into());
    }
    Ok(())
}

/// Returns the payload from the command line, or reads it from stdin if it is `-`.
pub(crate) fn payload(given: Option<&OsStr>, caller: &Caller) -> Result<Bytes, Failure> {
    if !caller.is_command_line() {
        refuse_stdin(given)?;
    }
    let text = given.unwrap_or_default();
    if text != "-" {
        return Ok(Bytes::copy_from_slice(text.as_encoded_bytes()));
    }
    read_limited(io::stdin().lock()).context("cannot read the payload from stdin")?.map_err(Into::into)
}

/// Reads a payload. If it is too large, keeps reading in order to report its size, but stops after
/// [`COUNTED_BYTES_MAX`] because a device may never end.
fn read_limited(mut input: impl Read) -> io::Result<Result<Bytes, String>> {
    let mut bytes = Vec::new();
    let limit = limits::PAYLOAD_BYTES_MAX as u64;
    input.by_ref().take(limit + 1).read_to_end(&mut bytes)?;
    if bytes.len() <= limits::PAYLOAD_BYTES_MAX {
        return Ok(Ok(bytes.into()));
    }
    let rest = io::copy(&mut input.take(COUNTED_BYTES_MAX), &mut io::sink())?;
    Ok(Err(too_large(limit + 1 + rest)))
}

fn read_payload_file(path: &Path) -> Result<Bytes, Failure> {
    let read = fs::File::open(path).and_then(read_limited);
    let read = read.with_context(|| format!("cannot read {}", path.display()))?;
    read.map_err(|why| format!("{}: {why}", path.display()).into())
}

/// Returns all files to submit. A directory expands to its files, sorted by name, without recursing.
fn collect_files(args: &Submit, out: &Out) -> Result<Vec<PathBuf>, Failure> {
    let mut files = args.file.clone();
    for path in &args.bulk {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.with_context(|| format!("cannot read {}", path.display()))?;
        let all = entries.iter().map(fs::DirEntry::path).filter(|path| path.is_file());
        let (mut included, skipped): (Vec<_>, Vec<_>) = all.partition(|file| args.hidden || !is_hidden(file));
        if let Some(first) = skipped.iter().min() {
            let count = values::count(skipped.len(), "hidden file");
            out.warn(&format!("skipped {count}, such as {}; --hidden submits them", plain(&first.to_string_lossy())));
        }
        if included.is_empty() {
            return Err(format!("no file in {}", path.display()).into());
        }
        included.sort();
        files.extend(included);
    }
    if !args.whole_files
        && let Some(file) = files.iter().find(|file| is_json_lines(file))
    {
        return Err(Failure::Usage(format!(
            "{} would be one job: `submit --import PATH` makes a job of each line, and --whole-files of the whole file",
            plain(&file.to_string_lossy())
        )));
    }
    // The console only reads regular files. A device could be its own terminal, and a read from a pipe cannot be
    // interrupted.
    let is_special = |file: &&PathBuf| fs::metadata(file).is_ok_and(|found| !found.is_file() && !found.is_dir());
    if !out.caller.is_command_line()
        && let Some(file) = files.iter().find(is_special)
    {
        return Err(format!("{} is no regular file, so the console does not read it", file.display()).into());
    }
    Ok(files)
}

fn is_json_lines(file: &Path) -> bool {
    file.extension().is_some_and(|end| ["jsonl", "ndjson"].iter().any(|known| end.eq_ignore_ascii_case(known)))
}

fn is_hidden(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Splits the files into bulk requests, in order, making each as large as the limits allow.
fn split_into_bulks(files: &[PathBuf]) -> Result<Vec<Vec<PathBuf>>, Failure> {
    let mut bulks: Vec<Vec<PathBuf>> = Vec::new();
    let mut remaining_bytes = 0;
    for path in files {
        let metadata = fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
        if metadata.is_dir() {
            return Err(format!("{} is a directory: use --bulk to submit the files in it", path.display()).into());
        }
        let bytes = metadata.len();
        if bytes > limits::PAYLOAD_BYTES_MAX as u64 {
            return Err(format!("{}: {}", path.display(), too_large(bytes)).into());
        }
        // Add the file to the current request if it fits.
        match bulks.last_mut() {
            Some(bulk) if bulk.len() < limits::BULK_JOBS_MAX && bytes <= remaining_bytes => bulk.push(path.clone()),
            _ => {
                remaining_bytes = limits::BULK_BYTES_MAX as u64;
                bulks.push(vec![path.clone()]);
            }
        }
        remaining_bytes -= bytes;
    }
    Ok(bulks)
}

/// Prints the submitted jobs. With `wait`, waits for each and prints how it ended.
async fn print_results(
    client: &Client,
    submitted: &[(Submitted, Option<PathBuf>)],
    wait: Option<Duration>,
    out: &Out,
) -> Result<(), Failure> {
    let deadline = wait.map(|timeout| cluster_time::now() + timeout);
    let mut first_failure = None;
    for (job, file) in submitted {
        let file = file.as_ref().map(|path| path.display().to_string());
        let label = file.as_ref().map_or_else(|| job.id.to_string(), |file| format!("{} {}", job.id, plain(file)));
        let Some(deadline) = deadline else {
            // A duplicate refers to an earlier job with the same key, which may have run by now.
            let known = if job.duplicate {
                client.get(JobId(job.id), job.index, CALL_TIMEOUT).await.ok().and_then(|reply| reply.job)
            } else {
                None
            };
            // Scripts read the bare id.
            let text = if out.caller.is_command_line() { label } else { format!("job {label} submitted") };
            out.print(&report(job, known.as_ref(), file), || text)?;
            continue;
        };
        let ended = wait_final(client, job, deadline).await?;
        let id = job.id;
        let state = job_state(ended.state);
        let has_completed = ended.state() == wire::JobState::Completed;
        out.print(&report(job, Some(&ended), file), || {
            let shown = match ended.result() {
                Ok(bytes) => excerpt(bytes, 0, &format!("raftdeck job {id} --output")),
                Err(_) if has_completed => plain(error_line(&ended.error)),
                Err(_) => return format!("{label} {state}"),
            };
            format!("{label} completed in attempt {}: {shown}", ended.attempt)
        })?;
        if !has_completed {
            let cause = if ended.error.is_empty() { String::new() } else { format!(": {}", error_line(&ended.error)) };
            first_failure.get_or_insert(format!("job {id} was {state}{cause}"));
        }
    }
    first_failure.map_or(Ok(()), |message| Err(message.into()))
}

#[derive(Serialize)]
struct SubmitReport<'a> {
    #[serde(flatten)]
    job: JobReport,
    #[serde(flatten)]
    progress: Option<JobProgress<'a>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    duplicate: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
}

/// The job's state, if we read it back after the submit.
#[derive(Serialize)]
struct JobProgress<'a> {
    /// The field `result`, and also `result_base64` if the result is not text.
    #[serde(flatten)]
    result: BytesField,
    error: Option<&'a str>,
    attempt: u32,
}

fn report<'a>(job: &Submitted, ended: Option<&'a Job>, file: Option<String>) -> SubmitReport<'a> {
    let state = job_state(ended.map_or(job.state, |ended| ended.state));
    let progress = ended.map(|ended| {
        let result = BytesField::new("result", ended.result().ok());
        JobProgress { result, error: (!ended.error.is_empty()).then_some(ended.error.as_str()), attempt: ended.attempt }
    });
    SubmitReport { job: JobReport { id: job.id, state, index: job.index }, progress, duplicate: job.duplicate, file }
}

/// Waits until a job reaches a final state, and returns it. If the deadline passes first, the error describes the job's
/// last known state.
pub async fn wait_final(client: &Client, job: &Submitted, deadline: Instant) -> Result<Job, Failure> {
    let Submitted { id, index, .. } = *job;
    let last_seen = match client.wait(JobId(id), cluster_time::until(deadline)).await {
        Ok(Some(finished)) => return Ok(finished),
        Ok(None) => client.get(JobId(id), index, CALL_TIMEOUT).await.ok().and_then(|reply| reply.job),
        Err(refused @ ClientError::Refused { .. }) => return Err(refused.into()),
        Err(ClientError::NotDone(_) | ClientError::Unknown(_)) => None,
    };
    let state = job_state(last_seen.as_ref().map_or(job.state, |seen| seen.state));
    // The job may have finished between the end of the wait and our last read.
    match last_seen {
        Some(finished) if state.parse().is_ok_and(JobState::is_final) => Ok(finished),
        unfinished => {
            let reason = unfinished.map(|job| plain(&job.wait_reason)).unwrap_or_default();
            let reason = if reason.is_empty() { reason } else { format!(", and waits: {reason}") };
            let text = format!("job {id} is still {state} at the end of the wait (--within)");
            Err(format!("{text}; it was submitted at index {index}{reason}").into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submitted_jobs_have_exact_json() {
        let submitted =
            Submitted { id: 17, state: JobState::Available.number().into(), index: 42, ..Default::default() };
        let json = |ended, file| serde_json::to_string(&report(&submitted, ended, file)).unwrap();
        assert_eq!(json(None, None), r#"{"id":17,"state":"available","index":42}"#);
        let state = JobState::Completed.number().into();
        let ended = Job { state, result: "hi".into(), attempt: 1, ..Job::default() };
        assert_eq!(
            json(Some(&ended), Some("a.txt".into())),
            r#"{"id":17,"state":"completed","index":42,"result":"hi","error":null,"attempt":1,"file":"a.txt"}"#
        );
    }

    #[test]
    fn files_are_split_into_bulk_requests_within_the_limits_unless_one_is_too_large() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, bytes: usize| {
            let path = dir.path().join(name);
            fs::File::create(&path).unwrap().set_len(bytes as u64).unwrap();
            path
        };
        let full: Vec<PathBuf> = (0..5).map(|i| file(&format!("full{i}"), limits::PAYLOAD_BYTES_MAX)).collect();
        let small = file("small", 1);
        let sizes = |files: &[PathBuf]| split_into_bulks(files).unwrap().iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(sizes(&full), [4, 1]);
        assert_eq!(sizes(&vec![small.clone(); 1001]), [1000, 1]);
        assert_eq!(sizes(&[&full[..4], std::slice::from_ref(&small)].concat()), [4, 1]);
        let large = file("large", limits::PAYLOAD_BYTES_MAX + 1);
        let expected = format!("{}: payload is 1048577 bytes, the limit is 1048576", large.display());
        assert_eq!(split_into_bulks(&[small, large]).unwrap_err(), Failure::Refused(expected));
    }
}
