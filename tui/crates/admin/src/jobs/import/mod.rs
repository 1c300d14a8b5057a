//! `raftdeck submit --import`: submits one job for each line of JSON.
//!
//! We hold one bulk of the input at a time. The nodes check every job in the first pass, and get them in the second.
//! Each group records how far it has got, so that a repeated command continues.

mod input;
mod record;

use std::{collections::BTreeMap, path::Path, sync::Arc};

use futures_util::future::join_all;
use raftdeck_jobs::Payload;
use raftdeck_shared::{
    client::{Client, ClientError},
    ids::GroupId,
    wire::{ExportedJob, ImportProgress, ImportRequest, Progress},
};
use serde::Serialize;

use self::{
    input::{Input, Item},
    record::{Record, Start, count},
};
use super::text::count_jobs;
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
    start: Start,
    checked: Arc<Checked>,
}

/// What the first pass has found.
#[derive(Debug, Default)]
struct Checked {
    /// The jobs to submit.
    jobs: u64,
    /// How many of them were completed or cancelled before their export, or have expired.
    closed: u64,
    /// The lines that an earlier run has submitted.
    continued: u64,
    /// The numbers of the lines whose exported jobs still exist, in order.
    existing: Vec<u64>,
}

#[derive(Default, Serialize)]
struct Report {
    submitted: u64,
    /// All skipped lines, including those of the next two fields.
    duplicates: u64,
    continued: u64,
    existing: u64,
}

/// Lines to submit, each with the record that its group has after it.
type Part = Vec<(Item, ImportProgress)>;

/// The first line whose job may be missing, and why.
type Stop = (u64, ClientError);

impl Import {
    /// Checks every line of a file, or of stdin if the path is `-`.
    pub(super) async fn check(
        path: &Path,
        starts_over: bool,
        allows_unknown_handlers: bool,
        context: &Context,
    ) -> Result<Import, Failure> {
        if !context.out.caller.is_command_line() {
            return Err("the console does not import: run this in a shell".into());
        }
        let client = context.target()?.interactive_client()?;
        let group_count = client.group_count(CALL_TIMEOUT).await?;
        let declarations = super::options::read_declarations(&client).await?;
        let input = Input::open(path, group_count, declarations, allows_unknown_handlers)?;
        let start = Start::find(&input, &client.imports(Vec::new(), CALL_TIMEOUT).await?.unfinished, starts_over)?;
        let progress = ProgressLine::new(&context.out.caller);
        let mut checked = Checked::default();
        let mut counts: BTreeMap<GroupId, ImportProgress> = BTreeMap::new();
        let mut bulks = input.bulks()?;
        while let Some(mut bulk) = bulks.next_bulk()? {
            let lines = bulk.len();
            bulk.retain(|item| !start.record.covers(item.group, count(counts.entry(item.group).or_default(), item)));
            checked.continued += (lines - bulk.len()) as u64;
            let existing = find_existing(&client, &input, &bulk).await?;
            bulk.retain(|item| existing.binary_search(&item.number).is_err());
            checked.existing.extend(existing);
            check_jobs(&client, &input, &bulk).await?;
            checked.jobs += bulk.len() as u64;
            checked.closed += bulk.iter().filter(|item| item.line.is_closed).count() as u64;
            progress.count("checking jobs", checked.jobs, None);
        }
        if checked.jobs == 0 && checked.continued == 0 && !checked.existing.is_empty() {
            let why = "all exported jobs still exist, so nothing was submitted; \
                       `retry` runs failed ones again, and a line without `id` makes a second job";
            return Err(format!("{}: {why}", input.name).into());
        }
        Ok(Import { input, start, checked: Arc::new(checked) })
    }

    pub(super) fn preview(&self) -> Preview {
        let jobs = count_jobs(self.checked.jobs);
        let mut preview = Preview::new(format!("Import {jobs}?"), "no line is bad", format!("up to {jobs} more"));
        if self.checked.closed > 0 {
            preview.warn_of_unnamed([format!(
                "{} would run although completed, cancelled or expired; \
                 `jobs --export --state unfinished` leaves finished jobs out",
                count_jobs(self.checked.closed)
            )]);
        }
        preview
    }

    pub(super) async fn submit(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.interactive_client()?;
        for abandoned in &self.start.abandoned {
            forget(&client, abandoned).await?;
        }
        let progress = ProgressLine::new(&context.out.caller);
        let mut record = self.start.record.clone();
        let mut sent = 0;
        let mut submitted = 0;
        let mut whole = ImportProgress::default();
        let mut counts: BTreeMap<GroupId, ImportProgress> = BTreeMap::new();
        let mut bulks = self.input.bulks()?;
        while let Some(bulk) = bulks.next_bulk()? {
            let mut new = Vec::new();
            for item in bulk {
                count(&mut whole, &item);
                let counted = count(counts.entry(item.group).or_default(), &item);
                if !record.covers(item.group, counted) && self.checked.existing.binary_search(&item.number).is_err() {
                    new.push((item, counted));
                }
            }
            sent += new.len() as u64;
            submitted += submit_bulk(&client, &mut record, new).await.map_err(|stop| self.stopped(&stop))?;
            progress.count("submitting jobs", sent, Some(self.checked.jobs));
        }
        let ended = end(&client, record, whole).await;
        ended.map_err(|error| {
            format!("all lines are submitted, but the import has not ended: {error}; repeat the command")
        })?;
        Ok(self.outcome(submitted, sent - submitted))
    }

    fn stopped(&self, (line, error): &Stop) -> String {
        format!(
            "{}; the lines before it are submitted. To continue, repeat the command with the whole input, in which you \
             may correct or remove that line",
            self.input.at_line(*line, &error.to_string())
        )
    }

    fn outcome(&self, submitted: u64, with_known_keys: u64) -> Outcome {
        let continued = self.checked.continued;
        let existing = self.checked.existing.len() as u64;
        let mut text = format!("{} submitted", count_jobs(submitted));
        for (lines, why) in [
            (continued, "an unfinished import had submitted them"),
            (existing, "the exported jobs still exist"),
            (with_known_keys, "their idempotency or unique keys are known"),
        ] {
            if lines > 0 {
                text += &format!("; {lines} skipped, as {why}");
            }
        }
        Outcome::new(
            &Report { submitted, duplicates: continued + existing + with_known_keys, continued, existing },
            text,
        )
    }
}

/// Returns the numbers of the lines whose exported jobs still exist, in order.
async fn find_existing(client: &Client, input: &Input, bulk: &[Item]) -> Result<Vec<u64>, Failure> {
    let to_wire = |item: &Item| {
        let (origin, job) = (item.line.origin?, &item.line.job);
        let exported = ExportedJob {
            id: origin.id,
            submitted_at_ms: origin.submitted_at_ms,
            queue: job.queue.clone(),
            handler: job.handler.clone(),
            payload_digest: Payload::from(job.payload.clone()).digest(),
        };
        Some((item.number, exported))
    };
    let (numbers, exported): (Vec<u64>, Vec<ExportedJob>) = bulk.iter().filter_map(to_wire).unzip();
    if exported.is_empty() {
        return Ok(Vec::new());
    }
    let found = client.imports(exported, CALL_TIMEOUT).await?;
    let number_at = |position: u32| numbers.get(position as usize).copied();
    if let Some(line) = found.changed.into_iter().filter_map(number_at).min() {
        let why = "the exported job still exists, with another queue, handler or payload; \
                   cancel and purge it first, or remove `id` to submit a second job";
        return Err(input.at_line(line, why).into());
    }
    let mut existing = Vec::from_iter(found.existing.into_iter().filter_map(number_at));
    existing.sort_unstable();
    Ok(existing)
}

/// Fails at the first line that a submit would refuse.
async fn check_jobs(client: &Client, input: &Input, bulk: &[Item]) -> Result<(), Failure> {
    for item in bulk {
        item.line.check_dependencies().map_err(|why| input.at_line(item.number, &why))?;
    }
    let checked = client.check_jobs(bulk.iter().map(|item| item.line.job.clone()).collect(), CALL_TIMEOUT).await?;
    match checked.position.and_then(|position| bulk.get(position as usize)) {
        Some(item) => Err(input.at_line(item.number, &checked.refusal).into()),
        None => Ok(()),
    }
}

/// Submits the next lines, and advances `record`. Returns how many jobs are new.
///
/// No line after a refused one should be submitted. So we only send to several groups at once if all expect to accept
/// their lines. Otherwise we go line by line.
async fn submit_bulk(client: &Client, record: &mut Record, mut lines: Part) -> Result<u64, Stop> {
    let has_one_group = lines.iter().all(|(item, _)| item.group == lines[0].0.group);
    let jobs = || lines.iter().map(|(item, _)| item.line.job.clone()).collect();
    let mut submitted = 0;
    if has_one_group || client.would_accept(jobs(), CALL_TIMEOUT).await.map_err(|error| (lines[0].0.number, error))? {
        let mut parts: BTreeMap<GroupId, Part> = BTreeMap::new();
        for line in lines.drain(..) {
            parts.entry(line.0.group).or_default().push(line);
        }
        let outcomes = join_all(parts.values().map(|part| advance(client, record, part))).await;
        for ((group, part), outcome) in parts.into_iter().zip(outcomes) {
            match outcome {
                Ok(new) => {
                    submitted += new;
                    record.groups.extend(part.last().map(|(_, counted)| (group, *counted)));
                }
                Err((_, ClientError::Refused { .. })) => lines.extend(part),
                Err(stop) => return Err(stop),
            }
        }
        lines.sort_by_key(|(item, _)| item.number);
    }
    for line @ (item, counted) in &lines {
        submitted += advance(client, record, std::slice::from_ref(line)).await?;
        record.groups.insert(item.group, *counted);
    }
    Ok(submitted)
}

/// Submits lines of one group. Returns how many jobs are new.
async fn advance(client: &Client, record: &Record, items: &[(Item, ImportProgress)]) -> Result<u64, Stop> {
    let group = items[0].0.group;
    let with_steps = items.iter().zip(0..).filter(|((item, _), _)| !item.line.steps.is_empty());
    let steps = with_steps
        .map(|((item, _), position)| (position, Progress { steps: item.line.steps.clone(), ..Progress::default() }));
    let request = ImportRequest {
        id: record.id,
        from_lines: record.lines_in(group),
        to: items.last().map(|(_, counted)| *counted),
        jobs: items.iter().map(|(item, _)| item.line.job.clone()).collect(),
        steps: steps.collect(),
        session: None,
    };
    let reply = client.in_group(group).call(request, CALL_TIMEOUT).await.map_err(|error| (items[0].0.number, error))?;
    Ok(reply.jobs.iter().filter(|job| !job.duplicate).count() as u64)
}

/// Forgets an import whose lines are all submitted. We may be killed between two groups, and a repeated command must
/// not take a group without a record for one without lines. So one group first records that the import is complete.
async fn end(client: &Client, mut record: Record, whole: ImportProgress) -> Result<(), ClientError> {
    if record.groups.len() > 1
        && !record.is_complete()
        && let Some((group, progress)) = record.groups.iter_mut().next()
    {
        let complete = ImportProgress { complete: true, ..whole };
        let from_lines = std::mem::replace(progress, complete).lines;
        let request = ImportRequest { id: record.id, from_lines, to: Some(complete), ..ImportRequest::default() };
        client.in_group(*group).call(request, CALL_TIMEOUT).await?;
    }
    forget(client, &record).await
}

/// Deletes an import's records. One that says that it is complete goes last.
async fn forget(client: &Client, record: &Record) -> Result<(), ClientError> {
    let mut groups = Vec::from_iter(&record.groups);
    groups.sort_by_key(|(_, progress)| progress.complete);
    for (group, _) in groups {
        client.in_group(*group).call(ImportRequest { id: record.id, ..ImportRequest::default() }, CALL_TIMEOUT).await?;
    }
    Ok(())
}
