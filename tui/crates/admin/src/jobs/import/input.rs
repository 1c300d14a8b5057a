//! Reads the lines of an import, one bulk at a time.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Seek as _},
    path::Path,
    sync::Arc,
};

use anyhow::Context as _;
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use prost::Message as _;
use raftdeck_http::lines::{self, IMPORTED_LINE_BYTES_MAX, Line};
use raftdeck_jobs::limits::{BULK_BYTES_MAX, BULK_JOBS_MAX, PAYLOAD_BYTES_MAX};
use raftdeck_shared::{
    groups::GroupSet,
    ids::GroupId,
    plain::plain,
    system::host_name,
    tasks::{self, Declarations},
};
use raftdeck_text::now_ms;

use crate::{failure::Failure, jobs::text::too_large};

const GZIP_START: [u8; 2] = [0x1f, 0x8b];

/// A file that can be read several times.
#[derive(Clone, Debug)]
pub(super) struct Input {
    pub(super) name: String,
    /// Names a regular file among those of all machines.
    place: Option<u64>,
    file: Arc<File>,
    group_count: usize,
    /// These decide the groups of the jobs that leave out their queues.
    declarations: Arc<Declarations>,
    allows_unknown_handlers: bool,
}

/// A line that is not blank.
pub(super) struct Item {
    pub(super) number: u64,
    pub(super) line: Line,
    pub(super) group: GroupId,
    /// Tells whether a line of another run is the same. It ignores what has become of an exported job.
    pub(super) digest: u64,
}

pub(super) fn digest_of(parts: &[&[u8]]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    u64::from_le_bytes(*hasher.finalize().as_bytes().first_chunk().expect("a digest has 32 bytes"))
}

impl Input {
    /// Opens a regular file, or copies any other input to a temporary one.
    pub(super) fn open(
        path: &Path,
        group_count: usize,
        declarations: Declarations,
        allows_unknown_handlers: bool,
    ) -> Result<Input, Failure> {
        let is_stdin = path == "-";
        let name = if is_stdin { "stdin".into() } else { plain(&path.to_string_lossy()) };
        let spool = |from: &mut dyn io::Read| {
            let mut copy = tempfile::tempfile()?;
            io::copy(from, &mut copy).map(|_| copy)
        };
        let regular = path.canonicalize().ok().filter(|path| !is_stdin && path.is_file());
        let file = match &regular {
            Some(path) => File::open(path),
            None if is_stdin => spool(&mut io::stdin()),
            None => File::open(path).and_then(|mut pipe| spool(&mut pipe)),
        };
        let file = Arc::new(file.with_context(|| format!("cannot read {name}"))?);
        let place = regular.map(|path| digest_of(&[host_name().as_bytes(), path.as_os_str().as_encoded_bytes()]));
        Ok(Input { name, place, file, group_count, declarations: Arc::new(declarations), allows_unknown_handlers })
    }

    /// Returns the id that each run of the same command gives its import. A pipe is known by its first line.
    pub(super) fn id(&self) -> Result<u64, Failure> {
        match self.place {
            Some(place) => Ok(place),
            None => Ok(self.bulks()?.next_item()?.map_or(0, |first| first.digest)),
        }
    }

    pub(super) fn bulks(&self) -> Result<Bulks<'_>, Failure> {
        let mut file = &*self.file;
        file.rewind().with_context(|| format!("cannot read {}", self.name))?;
        let text = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(file);
        Ok(Bulks { input: self, text: BufReader::new(text), now_ms: now_ms(), line: 0, left_over: None })
    }

    pub(super) fn at_line(&self, line: u64, why: &str) -> String {
        format!("{}, line {line}: {}", self.name, plain(why))
    }
}

/// One pass over the input.
pub(super) struct Bulks<'a> {
    input: &'a Input,
    text: BufReader<DecodeReaderBytes<&'a File, Vec<u8>>>,
    now_ms: u64,
    line: u64,
    /// The item that did not fit into the last bulk.
    left_over: Option<Item>,
}

impl Bulks<'_> {
    /// Returns as many items as one request can hold.
    pub(super) fn next_bulk(&mut self) -> Result<Option<Vec<Item>>, Failure> {
        let mut bulk = Vec::new();
        let mut bytes = 0;
        while let Some(item) = self.next_item()? {
            bytes += item.line.job.encoded_len()
                + item.line.steps.iter().map(|step| step.name.len() + step.value.len()).sum::<usize>();
            if bulk.len() == BULK_JOBS_MAX || (bytes > BULK_BYTES_MAX && !bulk.is_empty()) {
                self.left_over = Some(item);
                break;
            }
            bulk.push(item);
        }
        Ok((!bulk.is_empty()).then_some(bulk))
    }

    pub(super) fn next_item(&mut self) -> Result<Option<Item>, Failure> {
        if self.left_over.is_some() {
            return Ok(self.left_over.take());
        }
        let item = self.next_line().and_then(|text| text.map(|text| self.item_of(&text)).transpose());
        Ok(item.map_err(|why| self.input.at_line(self.line, &why))?)
    }

    fn item_of(&self, text: &str) -> Result<Item, String> {
        let mut line = lines::read(text, self.now_ms)?;
        let job = &mut line.job;
        if job.payload.len() > PAYLOAD_BYTES_MAX {
            return Err(too_large(job.payload.len() as u64));
        }
        job.allow_unknown_handler |= self.input.allows_unknown_handlers;
        let digest = match line.origin {
            Some(origin) => digest_of(&[
                &origin.id.to_le_bytes(),
                &origin.submitted_at_ms.to_le_bytes(),
                job.queue.as_bytes(),
                job.handler.as_bytes(),
                &job.payload,
            ]),
            None => digest_of(&[text.as_bytes()]),
        };
        // If several partitions may take the job, each run must choose the same one.
        // An export has all options of its job. The copy must not take a unique key that the job has released.
        if line.origin.is_some() && self.input.declarations.has(&job.handler) {
            job.unset = tasks::OPTIONS.map(String::from).into();
        }
        let mut filled = job.clone();
        self.input.declarations.fill(&mut filled, None)?;
        let groups = GroupSet::of_new_job(&filled, self.input.group_count)?;
        let group = groups.iter().nth(digest as usize % groups.iter().count()).expect("a job has a group");
        Ok(Item { number: self.line, line, group, digest })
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
            if bytes.starts_with(&GZIP_START) {
                return Err("it is compressed with gzip; pipe it through zcat to `--import -`".into());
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

    fn read(bytes: &[u8]) -> Result<Vec<Vec<Item>>, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let input = Input { name: "in".into(), ..Input::open(file.path(), 1, Default::default(), false)? };
        let mut bulks = input.bulks()?;
        std::iter::from_fn(|| bulks.next_bulk().transpose()).collect()
    }

    #[test]
    fn a_file_gives_the_same_jobs_and_digests_however_it_was_saved() {
        let clean = "{\"handler\":\"a\",\"payload\":\"é\"}\n{\"handler\":\"b\",\"idempotency_key\":\"own\"}\n";
        let saved = format!("\u{feff}\r\n{}", clean.trim_end().replace('\n', " \r\n\r\n"));
        let contents = |items: &[Item]| Vec::from_iter(items.iter().map(|item| (item.line.job.clone(), item.digest)));
        let expected = contents(&read(clean.as_bytes()).unwrap()[0]);
        assert_eq!([&expected[0].0.idempotency_key, &expected[1].0.idempotency_key], ["", "own"]);
        for bytes in [saved.clone().into_bytes(), saved.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            let items = read(&bytes).unwrap().remove(0);
            assert_eq!(contents(&items), expected);
            assert_eq!(Vec::from_iter(items.iter().map(|item| item.number)), [2, 4]);
        }
    }

    #[test]
    fn a_bulk_ends_at_either_limit() {
        let line = |bytes| format!("{{\"handler\":\"a\",\"payload\":\"{}\"}}\n", "x".repeat(bytes));
        let bulks = read((line(1).repeat(1001) + &line(PAYLOAD_BYTES_MAX).repeat(4)).as_bytes()).unwrap();
        let firsts = Vec::from_iter(bulks.iter().map(|bulk| (bulk[0].number, bulk.len())));
        assert_eq!(firsts, [(1, 1000), (1001, 4), (1005, 1)]);
    }

    #[test]
    fn a_bad_line_is_named_with_its_cause() {
        for (bad, cause) in [
            (&b"{\"handler\":\"M\xfcller\"}"[..], "UTF-8"),
            (b"{\"handler\":", "EOF"),
            (b"[]", "one JSON object"),
            (b"{}", "handler"),
            (b"```json", "U+0060"),
            ("{“handler”: 1}".as_bytes(), "U+201C"),
            (b"{\"handler\":\"a\"}\r{\"handler\":\"a\"}", "U+000D"),
            (&GZIP_START, "gzip"),
        ] {
            let Err(Failure::Refused(why)) = read(&[b"{\"handler\":\"a\"}\n\n", bad].concat()) else {
                panic!("{cause}")
            };
            assert!(why.starts_with("in, line 3: ") && why.contains(cause), "{why}");
        }
    }
}
