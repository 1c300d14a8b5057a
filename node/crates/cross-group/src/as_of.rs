//! The point in time at which jobs were counted. Passing it to a bulk action limits the action to the counted jobs.
//!
//! Ages in the query are measured from the time of the count, and groups that were not counted are skipped. `cancel`
//! and `terminate` still apply to a job that has changed since, if the query covers all unfinished states and has no
//! free text and none of `error`, `cause`, `worker`, `heldby`, `row`, `attempt`, `ran` and `due`.

use std::{collections::BTreeMap, fmt};

use raftdeck_raft::GroupId;
use raftdeck_shared::plain::shown;
use raftdeck_types::LogTime;

use crate::PeerError;

/// The time and log indexes of a count. Callers see it as a string such as `1798570000000.2-417.3-96`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AsOf {
    /// The reference time for job ages. The first leader we ask sets it, since other nodes' clocks may be wrong.
    pub now: Option<LogTime>,
    /// The applied index of each counted group when its count began.
    pub applied: BTreeMap<GroupId, u64>,
}

impl AsOf {
    /// Parses the string form. An empty string means that the count has not started.
    pub fn parse(text: &str) -> Result<AsOf, PeerError> {
        if text.is_empty() {
            return Ok(AsOf { now: None, applied: BTreeMap::new() });
        }
        let group_and_index = |part: &str| {
            let (group, index) = part.split_once('-')?;
            Some((GroupId(group.parse().ok()?), index.parse().ok()?))
        };
        let mut parts = text.split('.');
        let now = parts.next().and_then(|part| part.parse().ok()).map(LogTime);
        match (now, parts.map(group_and_index).collect()) {
            (Some(now), Some(applied)) => Ok(AsOf { now: (now > LogTime::ZERO).then_some(now), applied }),
            _ => Err(invalid(text)),
        }
    }

    /// Like `parse`, but refuses a value with no groups. Otherwise a bare number, such as a job count, would parse.
    pub fn parse_finished(text: &str) -> Result<AsOf, PeerError> {
        let as_of = AsOf::parse(text)?;
        if !text.is_empty() && as_of.applied.is_empty() {
            return Err(invalid(text));
        }
        Ok(as_of)
    }
}

fn invalid(text: &str) -> PeerError {
    PeerError::invalid(format!("as_of is \"{}\", expected that of a count, such as 1798570000000.1-417", shown(text)))
}

impl fmt::Display for AsOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.now.unwrap_or(LogTime::ZERO))?;
        self.applied.iter().try_for_each(|(group, index)| write!(f, ".{}-{index}", group.0))
    }
}
