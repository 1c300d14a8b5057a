//! Substitutes values such as `{leader}` in scenario lines, so that a scenario works whichever node wins an election.

use std::{collections::BTreeMap, time::Duration};

use raftdeck_shared::wire;
use raftdeck_types::NodeId;

use crate::{
    expect::leader,
    group_rows::{self, GroupFilter, GroupRows},
    programs::{Metric, Programs},
    statement::LogIndex,
    words,
    world::Nodes,
};

/// Replaces each `{words}` by its value.
pub(crate) fn fill(text: &str, mut value: impl FnMut(&[&str]) -> Result<String, String>) -> Result<String, String> {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('{') {
        let (words, after) = after.split_once('}').ok_or_else(|| format!("expected a }} after {{{after}"))?;
        filled += before;
        filled += &value(&words.split_whitespace().collect::<Vec<_>>())?;
        rest = after;
    }
    Ok(filled + rest)
}

/// Names that a scenario has given to values.
pub(crate) type Names = BTreeMap<String, String>;

/// The state from which values are computed.
pub(crate) struct ValueContext<'a> {
    pub(crate) nodes: &'a Nodes,
    pub(crate) groups: &'a GroupRows,
    pub(crate) names: &'a Names,
    pub(crate) programs: &'a Programs,
    /// The number of the last request.
    pub(crate) client: u64,
    /// How long after the last command the last `until` was satisfied.
    pub(crate) waited_us: u64,
}

impl ValueContext<'_> {
    /// Returns the value for the words between a pair of braces.
    pub(crate) fn value(&self, words: &[&str]) -> Result<String, String> {
        let known = |word: &str| self.names.get(word).cloned();
        match words {
            [name] if self.names.contains_key(*name) => Ok(known(name).unwrap_or_default()),
            ["client"] => Ok(self.client.to_string()),
            ["waited"] => Ok(format_duration(self.waited_us)),
            ["leader"] => self.leader().map(|node| node.to_string()),
            ["follower"] => self.follower(1),
            ["leader", group] => Ok(group_rows::leader(self.groups, words::group(group)?)?.to_string()),
            ["follower", group] if let Ok(group) = words::group(group) => {
                Ok(group_rows::follower(self.groups, group)?.to_string())
            }
            ["groups", filter @ ..] => Ok(group_filter(filter, self.names)?.count(self.groups).to_string()),
            ["follower", number] => self.follower(words::number(number)?),
            [figure, name] if let Some(figure) = Metric::parse(figure) => {
                Ok(self.programs.figure(figure, name)?.to_string())
            }
            [field] => self.number(field, self.leader()?),
            [field, node] => self.number(field, words::node(&known(node).unwrap_or_else(|| (*node).to_owned()))?),
            _ => Err(unknown_value(words)),
        }
    }

    fn leader(&self) -> Result<NodeId, String> {
        leader(self.nodes).ok_or_else(|| "there is no leader".into())
    }

    /// Returns the follower with this number. Followers that are up are numbered from 1, in order of their names.
    fn follower(&self, number: u64) -> Result<String, String> {
        let leader = leader(self.nodes);
        let mut followers = self.nodes.iter().filter(|(id, status)| status.is_some() && Some(**id) != leader);
        let index = usize::try_from(number).unwrap_or(usize::MAX).saturating_sub(1);
        followers.nth(index).map(|(id, _)| id.to_string()).ok_or_else(|| format!("there is no follower {number}"))
    }

    /// Returns a number from a node's status: its term, its job count or one of its log indexes.
    fn number(&self, field: &str, node: NodeId) -> Result<String, String> {
        let status = self.nodes.get(&node).and_then(Option::as_ref).ok_or_else(|| format!("{node} is down"))?;
        let number = match field {
            "term" => status.term,
            "jobs" => status.live_jobs,
            _ => LogIndex::parse(field)?.read_from(status),
        };
        Ok(number.to_string())
    }
}

impl LogIndex {
    pub(crate) fn parse(word: &str) -> Result<LogIndex, String> {
        Ok(match word {
            "last" => LogIndex::Last,
            "durable" => LogIndex::Durable,
            "commit" => LogIndex::Commit,
            "applied" => LogIndex::Applied,
            _ => return Err(unknown_value(&[word])),
        })
    }

    pub(crate) fn read_from(self, status: &wire::NodeStatus) -> u64 {
        match self {
            LogIndex::Last => status.last,
            LogIndex::Durable => status.durable,
            LogIndex::Commit => status.commit,
            LogIndex::Applied => status.applied,
        }
    }
}

fn group_filter(words: &[&str], names: &Names) -> Result<GroupFilter, String> {
    let filled: Vec<&str> = words.iter().map(|word| names.get(*word).map_or(*word, String::as_str)).collect();
    let (filter, rest) = GroupFilter::parse(&filled)?;
    if rest.is_empty() { Ok(filter) } else { Err(unknown_value(words)) }
}

fn unknown_value(words: &[&str]) -> String {
    format!("unknown value {{{}}}", words.join(" "))
}

/// Formats a time for people: `4.4 s`, `80 ms`.
fn format_duration(us: u64) -> String {
    match Duration::from_micros(us) {
        time if time >= Duration::from_secs(1) => format!("{:.1} s", time.as_secs_f64()),
        time => format!("{} ms", time.as_millis()),
    }
}

/// Placeholder values for checking a file's lines before anything runs. Different nodes get different placeholders.
#[derive(Debug, Default)]
pub(crate) struct Placeholders(Names);

/// The first node number used for placeholders.
const FIRST_PLACEHOLDER_NODE: usize = 51;

impl Placeholders {
    pub(crate) fn value(&mut self, words: &[&str]) -> Result<String, String> {
        match words {
            [name] if self.0.contains_key(*name) => Ok(self.0[*name].clone()),
            ["leader"] => Ok(self.node("leader")),
            ["follower"] => Ok(self.node("follower 1")),
            ["leader" | "follower", group] if words::group(group).is_ok() => Ok(self.node(&words.join(" "))),
            ["groups", filter @ ..] => group_filter(filter, &self.0).map(|_| "1".into()),
            ["follower", number] => {
                words::number(number)?;
                Ok(self.node(&words.join(" ")))
            }
            ["client" | "waited"] => Ok("1".into()),
            [figure, _] if Metric::parse(figure).is_some() => Ok("1".into()),
            [field] if is_number(field) => Ok("1".into()),
            [field, node] if is_number(field) => match self.0.contains_key(*node) {
                true => Ok("1".into()),
                false => words::node(node).map(|_| "1".into()),
            },
            _ => Err(unknown_value(words)),
        }
    }

    /// Records that a line has given a name to a value.
    pub(crate) fn name(&mut self, name: &str, value: &str) {
        if words::node(value).is_ok() {
            self.node(name);
        } else {
            self.0.insert(name.to_owned(), value.to_owned());
        }
    }

    /// Returns the placeholder node for `key`, assigning an unused one the first time.
    fn node(&mut self, key: &str) -> String {
        let next = format!("n{}", FIRST_PLACEHOLDER_NODE + self.0.len());
        self.0.entry(key.to_owned()).or_insert(next).clone()
    }
}

/// Returns whether a word names a number in a node's status.
fn is_number(field: &str) -> bool {
    matches!(field, "term" | "jobs") || LogIndex::parse(field).is_ok()
}

/// Returns whether a word has a built-in meaning between braces.
pub(crate) fn is_reserved(word: &str) -> bool {
    matches!(word, "leader" | "follower" | "client" | "waited") || is_number(word)
}
