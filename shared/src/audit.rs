//! Audit log entries: their ids, the local file that stores them, and paginated search.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
};

use prost::Message as _;

use crate::{
    client::PAGE_BYTES,
    describe::{Names, describe},
    system::flush,
    wire::{
        AuditReply, Observation, OperatorRequest, SearchAuditRequest, observation::What, operator_request::Request,
    },
};

/// The file in a node's data directory that holds the entries that are not replicated.
pub const FILE: &str = "audit.jsonl";

pub const DONE: &str = "done";
pub const REFUSED: &str = "refused";
/// The request was accepted and continues in further steps.
pub const BEGUN: &str = "begun";
pub const UNKNOWN: &str = "unknown";
pub const OUTCOMES: [&str; 4] = [DONE, REFUSED, BEGUN, UNKNOWN];

/// Builds an entry's id. Ids sort by time, then by source, then by number.
#[must_use]
pub fn id(at_ms: u64, source: &str, number: u64) -> String {
    format!("{at_ms:013}-{source}-{number:010x}")
}

/// Checks that a text has the form of an entry id.
///
/// # Errors
/// The text is malformed. The error gives an example.
pub fn parse_id(text: &str) -> Result<String, &'static str> {
    let has_time = text.split_once('-').is_some_and(|(time, _)| time.len() == 13 && time.parse::<u64>().is_ok());
    if has_time {
        Ok(text.to_owned())
    } else {
        Err("expected the id of an entry, such as 1790000000000-g1a-0000000000")
    }
}

#[must_use]
pub fn request(entry: &Observation) -> Option<&OperatorRequest> {
    if let Some(What::Operator(request)) = &entry.what { Some(request) } else { None }
}

/// Removes key names from an entry. For etcd calls, they are stored in `arguments`.
pub fn hide_keys(operator_request: &mut OperatorRequest) {
    if matches!(operator_request.request, Some(Request::Etcd(_))) {
        operator_request.arguments.clear();
    }
}

/// Appends lines to a file and syncs it. The file must be open for reading and appending.
///
/// # Errors
/// The disk failed, or is full.
pub fn append(mut file: &File, lines: &str) -> io::Result<()> {
    let mut last = [b'\n'];
    if let Some(offset) = file.metadata()?.len().checked_sub(1) {
        file.read_exact_at(&mut last, offset)?;
    }
    // A crash or a full disk may have torn the last line. Start a new line so that our entry stays readable.
    let start = if last == [b'\n'] { "" } else { "\n" };
    file.write_all(format!("{start}{lines}").as_bytes())?;
    flush::data(file)
}

/// Collects the newest entries that match a search. Entries may be added in any order, and duplicates are ignored.
#[derive(Debug)]
pub struct Page {
    search: SearchAuditRequest,
    entries: BTreeMap<String, Observation>,
    bytes: usize,
    /// The page has every match from this id onwards. Empty if no match has been dropped.
    complete_from: String,
}

impl Page {
    #[must_use]
    pub fn new(search: &SearchAuditRequest) -> Page {
        let search = SearchAuditRequest { text: search.text.to_lowercase(), ..search.clone() };
        Page { search, entries: BTreeMap::new(), bytes: 0, complete_from: String::new() }
    }

    /// Returns true if an entry at or before this time could still change the page.
    #[must_use]
    pub fn reaches(&self, at_ms: u64) -> bool {
        // `id(at_ms + 1, "", 0)` sorts after every id with the time `at_ms`.
        at_ms >= self.search.since_ms && id(at_ms + 1, "", 0) > self.complete_from
    }

    pub fn add(&mut self, mut entry: Observation, names: Names<'_>) {
        let Some(What::Operator(operator_request)) = &mut entry.what else { return };
        if operator_request.id.is_empty() {
            // Entries from earlier releases have no id, so derive one.
            operator_request.id =
                id(entry.at_ms, &format!("n{}", entry.node), crc32fast::hash(&operator_request.encode_to_vec()).into());
        }
        let id = operator_request.id.clone();
        if id < self.complete_from || self.entries.contains_key(&id) || !self.matches(&entry, names) {
            return;
        }
        self.bytes += entry.encoded_len();
        self.entries.insert(id, entry);
        // Evict the oldest entries until the page fits, but always keep at least one.
        while (self.entries.len() > self.search.limit as usize || self.bytes > PAGE_BYTES)
            && let Some(second) = self.entries.keys().nth(1)
        {
            self.drop_older_than(second.clone());
        }
    }

    /// Merges in the page from one node.
    pub fn merge(&mut self, page: AuditReply, names: Names<'_>) {
        // If that node has more entries, drop everything older than its page, or the result would have a hidden gap.
        if page.more
            && let Some(oldest) = page.requests.first().and_then(request)
        {
            self.drop_older_than(oldest.id.clone());
        }
        page.requests.into_iter().for_each(|entry| self.add(entry, names));
    }

    #[must_use]
    pub fn finish(self) -> AuditReply {
        AuditReply { more: !self.complete_from.is_empty(), requests: self.entries.into_values().collect() }
    }

    /// Drops the entries that are older than `id`, and records that the page is only complete from there on.
    fn drop_older_than(&mut self, id: String) {
        while let Some(oldest) = self.entries.first_entry().filter(|oldest| *oldest.key() < id) {
            self.bytes -= oldest.remove().encoded_len();
        }
        if id > self.complete_from {
            self.complete_from = id;
        }
    }

    /// Returns true if the entry passes all of the search's filters. An empty filter passes every entry.
    fn matches(&self, entry: &Observation, names: Names<'_>) -> bool {
        let SearchAuditRequest { before, user, outcome, text, since_ms, until_ms, .. } = &self.search;
        let Some(operator_request) = request(entry) else { return false };
        (before.is_empty() || operator_request.id < *before)
            && (user.is_empty() || operator_request.principal == *user)
            && (outcome.is_empty() || operator_request.outcome == *outcome)
            && entry.at_ms >= *since_ms
            && (*until_ms == 0 || entry.at_ms <= *until_ms)
            && (text.is_empty() || describe(entry, names).is_some_and(|line| line.to_lowercase().contains(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_of_several_nodes_have_each_entry_once_although_they_are_cut_by_bytes() {
        let entry = |at_ms: u64| {
            let detail = "x".repeat(if at_ms.is_multiple_of(4) { PAGE_BYTES / 2 } else { 0 });
            let operator_request = OperatorRequest { id: id(at_ms, "g1a", 0), detail, ..Default::default() };
            Observation { at_ms, what: Some(What::Operator(Box::new(operator_request))), ..Default::default() }
        };
        let mut search = SearchAuditRequest { limit: 5, ..Default::default() };
        let mut seen = Vec::new();
        loop {
            let mut merged = Page::new(&search);
            for node in 0..3 {
                let mut page = Page::new(&search);
                (1..=30).filter(|at_ms| at_ms % 3 != node).for_each(|at_ms| page.add(entry(at_ms), &|_| String::new()));
                merged.merge(page.finish(), &|_| String::new());
            }
            let page = merged.finish();
            seen.extend(page.requests.iter().rev().map(|entry| entry.at_ms));
            if !page.more {
                break;
            }
            search.before.clone_from(&request(&page.requests[0]).unwrap().id);
        }
        assert_eq!(seen, Vec::from_iter((1..=30).rev()));
    }
}
