//! The state in which jobs were counted. A bulk action that is given it affects no job that the count has not seen.

use std::{collections::BTreeMap, fmt};

use raftdeck_raft::GroupId;
use raftdeck_shared::plain::shown;

use crate::PeerError;

/// Callers hold it as text, such as `1798570000000.2-417.3-96`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AsOf {
    /// The time from which ages count. The first leader that is asked sets it, because the clock of any other node may be wrong.
    pub now_ms: Option<u64>,
    /// For each group that was counted, the last entry that was applied when its count began.
    pub applied: BTreeMap<GroupId, u64>,
}

impl AsOf {
    /// An empty text stands for a count that has not begun.
    pub fn parse(text: &str) -> Result<AsOf, PeerError> {
        if text.is_empty() {
            return Ok(AsOf { now_ms: None, applied: BTreeMap::new() });
        }
        let group_and_index = |part: &str| {
            let (group, index) = part.split_once('-')?;
            Some((GroupId(group.parse().ok()?), index.parse().ok()?))
        };
        let mut parts = text.split('.');
        let now_ms = parts.next().and_then(|part| part.parse().ok());
        match (now_ms, parts.map(group_and_index).collect()) {
            (Some(now_ms), Some(applied)) => Ok(AsOf { now_ms: (now_ms > 0).then_some(now_ms), applied }),
            _ => Err(invalid(text)),
        }
    }

    /// Also refuses a count of no group. A bare number, such as that of the counted jobs, reads as one.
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
        write!(f, "{}", self.now_ms.unwrap_or(0))?;
        self.applied.iter().try_for_each(|(group, index)| write!(f, ".{}-{index}", group.0))
    }
}
