//! The state that every list has: the replies from the cluster, the sort order, the cursor and the marked rows.
//!
//! A list fetches its rows, its total count and a row's details with separate requests. A [`Feed`] tracks each of them.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_cluster::world::fact::Slot;
use raftdeck_shared::ids::GroupId;
use raftdeck_types::{JobState, Role};

use super::{Model, Source, view::View};
use crate::lists::{
    self,
    declaration::{List, Scope},
    row::{self, Row, Table, Value},
    source::{LocalData, Query},
};

/// Data older than this is labelled with its age.
pub(crate) const STALE_AFTER_MS: u64 = 2_000;

/// The number of rows of a list that fit on the smallest screen.
const ANCHOR_ROWS_MAX: usize = 12;

/// The kinds of data that a list requests from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FeedKind {
    Rows,
    Count,
    Details,
    /// Every page of rows, one after another, in order to mark all rows.
    Marks,
}

/// The last request and the last reply for one kind of data.
#[derive(Clone, Debug, Default)]
pub(crate) struct Feed {
    /// The last query that we sent, and when we sent it.
    pub(crate) last_request: Option<(Query, u64)>,
    pub(crate) is_in_flight: bool,
    /// The last reply, with its query and the time it arrived.
    pub(crate) answer: Option<(Query, Arc<Table>, u64)>,
    /// The partial result of an unfinished search for `last_request`. The next request continues from it.
    pub(crate) partial_reply: Option<Arc<raftdeck_shared::wire::ListReply>>,
    pub(crate) error: Option<String>,
}

/// The UI state of one list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing {
    /// The id of the row on which the operator has put the cursor.
    pub(crate) cursor: Option<String>,
    /// The id of the row that the cursor rests on until the operator first moves it. Once new rows push this row too
    /// far down, the cursor returns to the top, so that the new rows stay in view.
    pub(crate) anchor: Option<String>,
    /// The position of the cursor's row. If the row disappears, the cursor stays at this position.
    pub(crate) cursor_index: usize,
    pub(crate) marks: BTreeMap<String, Row>,
    /// True if all rows that match the filter are marked, including those on other pages.
    pub(crate) is_all_marked: bool,
    /// While all rows are being marked, the start of the next page to fetch.
    pub(crate) marking: Option<String>,
    /// The index of the column to sort by, or `None` to keep the order in which the rows arrived.
    pub(crate) sort: Option<usize>,
    pub(crate) is_reversed: bool,
    /// The start of each page from the second to the current one. Empty on the first page.
    pub(crate) pages: Vec<String>,
    pub(crate) feeds: BTreeMap<FeedKind, Feed>,
}

static DEFAULT_LISTING: Listing = Listing {
    cursor: None,
    anchor: None,
    cursor_index: 0,
    marks: BTreeMap::new(),
    is_all_marked: false,
    marking: None,
    sort: None,
    is_reversed: false,
    pages: Vec::new(),
    feeds: BTreeMap::new(),
};

/// The details page of a row.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) list: &'static List,
    pub(crate) id: String,
    /// The first visible line. If this is beyond the maximum scroll position, the page follows the end of its text.
    pub(crate) top: usize,
}

/// A list after filtering and sorting.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) table: Arc<Table>,
    /// The indexes of the rows in `table` that match the filter, in display order.
    order: Vec<usize>,
    pub(crate) cursor: usize,
    /// True if the list fits on one page. We only sort in that case, because the top of one sorted page would be
    /// mistaken for the top of the whole list.
    pub(crate) is_single_page: bool,
}

impl Listed {
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    pub(crate) fn get(&self, index: usize) -> Option<&Row> {
        self.order.get(index).map(|index| &self.table.rows[*index])
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &Row> + Clone {
        self.order.iter().map(|index| &self.table.rows[*index])
    }
}

impl Model {
    pub(crate) fn listing(&self, list: &List) -> &Listing {
        self.browse.listings.get(list.name).unwrap_or(&DEFAULT_LISTING)
    }

    pub(crate) fn listing_mut(&mut self, list: &List) -> &mut Listing {
        self.browse.listings.entry(list.name).or_default()
    }

    /// Returns the focused list, or the list whose row is open. Until a key is pressed, the focus is on the view's
    /// first non-empty list.
    pub(crate) fn list(&self) -> Option<&'static List> {
        if self.view == View::Page {
            return self.browse.page.as_ref().map(|page| page.list);
        }
        let first = || self.view.lists().find(|list| !self.table(list).rows.is_empty()).or(self.view.lists().next());
        self.browse.focused.get(&self.view).copied().or_else(first)
    }

    pub(crate) fn lists_shown(&self) -> Vec<&'static List> {
        let is_alone = self.zoom || matches!(self.view, View::Admin | View::Page);
        if is_alone { Vec::from_iter(self.list()) } else { self.view.lists().collect() }
    }

    /// Returns true if the screen shows a running cluster in the present.
    pub(crate) fn is_live(&self) -> bool {
        self.playback.is_none() && matches!(self.source, Source::Cluster)
    }

    /// Returns the query for the data of this kind that the list should currently show.
    pub(crate) fn query(&self, list: &List, kind: FeedKind) -> Query {
        let group = self.live.selected.filter(|group| list.scope != Scope::Cluster && *group != GroupId::FIRST);
        let node = match list.scope {
            Scope::Replica => self.live.node(Slot(self.cursor)).map(|node| node.name.clone()),
            Scope::Cluster | Scope::Group => None,
        };
        let filter = match kind {
            FeedKind::Details => Default::default(),
            _ => self.filters.get(list.name).cloned().unwrap_or_default(),
        };
        let from = match kind {
            FeedKind::Rows => self.listing(list).pages.last().cloned(),
            FeedKind::Count => None,
            FeedKind::Marks => self.listing(list).marking.clone(),
            FeedKind::Details if self.view == View::Page => self.browse.page.as_ref().map(|page| page.id.clone()),
            FeedKind::Details => {
                let listed = self.listed(list);
                listed.get(listed.cursor).map(|row| row.id.clone())
            }
        };
        Query { filter, from: from.unwrap_or_default(), group, node: node.unwrap_or_default() }
    }

    /// Returns the reply to the current query, if there is one, and its age in milliseconds.
    pub(crate) fn answer(&self, list: &List, kind: FeedKind) -> Option<(&Arc<Table>, u64)> {
        let (query, table, at_ms) = self.listing(list).feeds.get(&kind)?.answer.as_ref()?;
        (self.is_live() && *query == self.query(list, kind)).then(|| (table, self.now.run_ms.saturating_sub(*at_ms)))
    }

    /// Returns the rows to show. After the filter or page changes, the old rows stay until the new reply arrives.
    fn table(&self, list: &List) -> Arc<Table> {
        let answer = self.listing(list).feeds.get(&FeedKind::Rows).and_then(|feed| feed.answer.as_ref());
        let now = self.query(list, FeedKind::Rows);
        // Old rows are only usable if they came from the same group and node. Failing that, derive the rows from what
        // the console already knows.
        match answer.filter(|(query, ..)| self.is_live() && (query.group, &query.node) == (now.group, &now.node)) {
            // The console cannot evaluate this list's queries itself, so it cannot tell which old rows still match.
            Some((sent, ..)) if list.has_query && sent.filter != now.filter && !now.filter.is_empty() => Arc::default(),
            Some((_, table, _)) => Arc::clone(table),
            None => Arc::new(
                list.local_rows
                    .map(|local_rows| local_rows(&LocalData { world: self.shown(), outputs: &self.outputs }))
                    .unwrap_or_default(),
            ),
        }
    }

    /// Filters and sorts the list's rows, and finds the cursor's position among them.
    pub(crate) fn listed(&self, list: &List) -> Listed {
        let table = self.table(list);
        let listing = self.listing(list);
        let filter = self.filters.get(list.name).filter(|filter| !filter.is_empty());
        let mut order = Vec::from_iter(
            (0..table.rows.len()).filter(|index| filter.is_none_or(|filter| row::matches(&table.rows[*index], filter))),
        );
        let is_single_page = table.next.is_none() && listing.pages.is_empty();
        if is_single_page && let Some(column) = listing.sort.map(|index| list.columns[index].field) {
            let value = |index: &usize| table.rows[*index].get(column).map(|(value, _)| value);
            order.sort_by(|a, b| Value::order(value(a), value(b)));
        }
        if is_single_page && listing.is_reversed {
            order.reverse();
        }
        let index_of = |id: &String| order.iter().position(|index| table.rows[*index].id == *id);
        let cursor = match &listing.cursor {
            Some(id) => index_of(id).unwrap_or(listing.cursor_index).min(order.len().saturating_sub(1)),
            None => {
                listing.anchor.as_ref().and_then(index_of).filter(|index| *index < ANCHOR_ROWS_MAX).unwrap_or_default()
            }
        };
        Listed { table, order, cursor, is_single_page }
    }

    /// Returns the row whose details page is open, or else the row under the cursor.
    pub(crate) fn row(&self) -> Option<Row> {
        let list = self.list()?;
        let (View::Page, Some(page)) = (self.view, &self.browse.page) else {
            let listed = self.listed(list);
            return listed.get(listed.cursor).cloned();
        };
        let details = self.answer(list, FeedKind::Details).and_then(|(table, _)| table.rows.first().cloned());
        details.or_else(|| self.table(list).rows.iter().find(|row| row.id == page.id).cloned())
    }

    /// Returns the known names of the given kind, such as `node` or `queue`, for completion.
    pub(crate) fn names(&self, kind: &str) -> Vec<String> {
        let mut names: Vec<String> = match kind {
            "node" => {
                return self
                    .live
                    .nodes
                    .iter()
                    .filter(|node| !self.live.has_left(node))
                    .map(|node| node.name.clone())
                    .collect();
            }
            "state" => return JobState::ALL.map(|state| state.to_string()).into(),
            "role" => return Role::ALL.map(|role| role.to_string()).into(),
            "handler" => {
                let tasks =
                    self.listing(&lists::tasks::LIST).feeds.get(&FeedKind::Rows).and_then(|feed| feed.answer.as_ref());
                let jobs =
                    tasks.into_iter().flat_map(|(_, table, _)| &table.tasks).filter_map(|task| task.job.as_ref());
                self.handlers.iter().cloned().chain(jobs.map(|job| job.handler.clone())).collect()
            }
            "queue" => self.live.queues().iter().map(|queue| queue.name.clone()).collect(),
            "worker" | "schedule" | "user" | "key" => Vec::new(),
            _ => return Vec::new(),
        };
        // Add the names that appear in the rows of any list that we have fetched.
        let answers =
            lists::ALL.iter().filter_map(|list| self.listing(list).feeds.get(&FeedKind::Rows)?.answer.as_ref());
        for text in answers.flat_map(|(_, table, _)| &table.rows).filter_map(|row| row.argument_value(kind)) {
            // A worker's row lists several handlers, separated by spaces.
            names.extend(
                text.split(|c| c == ' ' && kind == "handler").filter(|name| !name.is_empty()).map(str::to_owned),
            );
        }
        names.sort_unstable();
        names.dedup();
        names
    }
}
