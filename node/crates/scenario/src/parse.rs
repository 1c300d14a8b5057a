//! Parses the scenario language, which `docs/reference/scenarios.md` describes. Each command is one arm of a match.
//!
//! A scenario file also contains the transcript of its run, as lines that begin with two spaces. We skip those.

use std::cmp::Ordering;

use raftdeck_shared::{
    cluster::{GroupSettings, Timing},
    groups::GROUPS_MAX,
    wire::Role,
};
use raftdeck_types::NodeId;

use crate::{
    group_rows::GroupFilter,
    messages::{Arrival, Forgery, Traffic},
    part::{self, LessonLine},
    programs::{Metric, Program, Recipe},
    shell::{self, ShellLine},
    statement::{
        ClockSetting, Condition, Count, Expect, Line, LogIndex, NodeAction, ParseError, Request, RequestState,
        Scenario, Statement, View,
    },
    value::{self, Placeholders},
    words::{group, node, number},
};

/// Maximum number of nodes in a scenario.
const NODES_MAX: u64 = 50;

/// Maximum number of requests in one `submit`.
const SUBMIT_MAX: u64 = 10_000;

/// Maximum rate of `load`, in jobs per second.
const LOAD_MAX: u64 = 100;

/// Maximum duration in a command.
const TIME_US_MAX: u64 = 1_000 * 3_600_000_000;

/// The default timeout of `until`.
const UNTIL_US: u64 = 30_000_000;

impl Scenario {
    /// Parses a scenario.
    ///
    /// # Errors
    /// Returns the first line that is not a valid command.
    pub fn parse(text: &str) -> Result<Scenario, ParseError> {
        let mut lines = Vec::new();
        let mut placeholders = Placeholders::default();
        let mut has_cluster = false;
        // `kill leader` kills the leading node, unless a program is named `leader`.
        let mut has_program_leader = false;
        // Values in braces are not known until the scenario runs, so we parse with placeholders.
        for (number, text) in (1..).zip(text.lines()).filter(|(_, text)| !text.starts_with("  ")) {
            let error_at_line = |message: String| ParseError { line: number, message };
            let mut command = parse_with_values(text, |words| placeholders.value(words)).map_err(error_at_line)?;
            match &command {
                Some(Statement::Spawn(programs)) if has_cluster => {
                    has_program_leader |= programs.iter().any(|program| program.name == "leader");
                }
                Some(Statement::End { names, revoke: false })
                    if has_cluster && names == &["leader"] && !has_program_leader =>
                {
                    command = Some(Statement::Shell(ShellLine::parse(strip_comment(text)).map_err(error_at_line)?));
                }
                Some(Statement::Cluster { .. }) => has_cluster = true,
                Some(Statement::Let(name, value)) => placeholders.name(name, value),
                None | Some(Statement::Lesson(LessonLine::Title(_) | LessonLine::Simulated(_))) => {}
                Some(_) if !has_cluster => return Err(error_at_line(EXPECTED_CLUSTER.into())),
                Some(_) => {}
            }
            lines.push(Line { number, text: text.trim_end().to_owned(), command });
        }
        if has_cluster { Ok(Scenario { lines }) } else { Err(ParseError { line: 1, message: EXPECTED_CLUSTER.into() }) }
    }

    /// Returns a warning for each line that looks like a statement but is skipped because it is indented.
    #[must_use]
    pub fn warnings(text: &str) -> Vec<ParseError> {
        // A skipped line's values may be undefined, so substitute any value that parses.
        let is_statement = |line: &str| {
            let mut placeholders = Placeholders::default();
            let mut parse_with =
                |guess: &str| parse_with_values(line, |words| placeholders.value(words).or_else(|_| Ok(guess.into())));
            ["n1", "1"].into_iter().any(|guess| matches!(parse_with(guess), Ok(Some(_))))
        };
        let skipped = (1..).zip(text.lines()).filter(|(_, line)| line.starts_with("  ") && is_statement(line));
        let message = |text: &str| format!("{:?} is not run, because it is indented", text.trim());
        skipped.map(|(line, text)| ParseError { line, message: message(text) }).collect()
    }
}

impl Line {
    /// Replaces each `{...}` in the line with its value. `value` is called with the words between the braces.
    ///
    /// # Errors
    /// A value is unknown, or makes the command invalid.
    pub fn fill(&self, value: impl FnMut(&[&str]) -> Result<String, String>) -> Result<Line, String> {
        let code = strip_comment(&self.text);
        if !code.contains('{') || shell::is_quoted(code) {
            return Ok(self.clone());
        }
        let text = value::fill(code, value)?;
        Ok(Line { number: self.number, command: parse_line(&text)?, text: text.trim_end().to_owned() })
    }
}

const EXPECTED_CLUSTER: &str = "expected a cluster as the first command, such as: cluster 3";

fn strip_comment(text: &str) -> &str {
    text.split('#').next().unwrap_or_default()
}

/// Parses a whole line. `value` is called with the words between each pair of braces.
fn parse_with_values(
    text: &str,
    value: impl FnMut(&[&str]) -> Result<String, String>,
) -> Result<Option<Statement>, String> {
    if shell::is_quoted(strip_comment(text)) {
        return Ok(Some(Statement::Shell(ShellLine::parse(text)?)));
    }
    parse_line(&value::fill(strip_comment(text), value)?)
}

/// Parses a line without its comment; `None` if it has no command.
fn parse_line(code: &str) -> Result<Option<Statement>, String> {
    let words: Vec<&str> = code.split_whitespace().collect();
    if words.is_empty() {
        return Ok(None);
    }
    match parse_statement(&words) {
        Err(_) if shell::looks_like_shell(&words) => Ok(Some(Statement::Shell(ShellLine::parse(code)?))),
        statement => statement.map(Some),
    }
}

fn parse_statement(words: &[&str]) -> Result<Statement, String> {
    Ok(match words {
        ["cluster", nodes, speed @ ..] if let Some(timing) = timing(speed) => {
            Statement::Cluster { nodes: cluster_size(nodes)?, batch: None, timing, groups: None }
        }
        ["cluster", nodes, speed @ .., "batch", entries] if let Some(timing) = timing(speed) => {
            Statement::Cluster { nodes: cluster_size(nodes)?, batch: Some(batch(entries)?), timing, groups: None }
        }
        ["cluster", nodes, "groups", count, rest @ ..] => Statement::Cluster {
            nodes: cluster_size(nodes)?,
            batch: None,
            timing: Timing::default(),
            groups: Some(groups(count, rest)?),
        },
        ["run", time] => Statement::Run(duration_us(time)?),
        ["until", expected @ .., "within", time] => Statement::Until(expect(expected)?, duration_us(time)?),
        ["until", expected @ ..] => Statement::Until(expect(expected)?, UNTIL_US),
        ["lead", name] => Statement::Lead(node(name)?),
        ["transfer", arg, "to", name] => Statement::MoveLeader(group(arg)?, node(name)?),
        ["load", jobs] => match number(jobs)? {
            jobs @ 0..=LOAD_MAX => Statement::Load(jobs),
            _ => return Err(format!("expected 0 to {LOAD_MAX} jobs a second, got {jobs}")),
        },
        ["spawn", "lock", "limit", limit, programs @ ..] => match limit.parse() {
            Ok(limit @ 1..) => spawn(Recipe::Lock(limit), programs)?,
            _ => return Err(format!("expected a limit of 1 or more, got {limit}")),
        },
        ["spawn", recipe, programs @ ..] => spawn(Recipe::parse(recipe)?, programs)?,
        [verb @ ("stop" | "kill"), names @ ..] if !names.is_empty() => {
            Statement::End { names: client_names(names)?, revoke: *verb == "stop" }
        }
        ["let", name, "=", value @ ..] => Statement::Let(value_name(name)?, value.join(" ")),
        ["submit", name] => Statement::Ask(node(name)?, Request::Submit(1)),
        ["submit", name, count] => match number(count)? {
            count @ 1..=SUBMIT_MAX => Statement::Ask(node(name)?, Request::Submit(count)),
            _ => return Err(format!("expected 1 to {SUBMIT_MAX} jobs, got {count}")),
        },
        ["read", name] => Statement::Ask(node(name)?, Request::Read),
        ["write", name, value] => Statement::Ask(node(name)?, Request::Write(number(value)?)),
        ["session", name, client] => Statement::Ask(node(name)?, Request::Session(client_name(client)?)),
        ["call", name, client, "submit"] => Statement::Ask(node(name)?, Request::Call(client_name(client)?)),
        ["again", name, client] => Statement::Ask(node(name)?, Request::Again(client_name(client)?, None)),
        ["again", name, client, seq] => {
            Statement::Ask(node(name)?, Request::Again(client_name(client)?, Some(number(seq)?)))
        }
        ["claim", name, client, lease] => {
            Statement::Ask(node(name)?, Request::Claim(client_name(client)?, duration_us(lease)? / 1000))
        }
        ["ack", name, client] => Statement::Ask(node(name)?, Request::Ack(client_name(client)?)),
        ["transfer", from, "->", to] => Statement::Ask(node(from)?, Request::Transfer(node(to)?)),
        ["add", name, new] => Statement::Ask(node(name)?, Request::Add { node: node(new)?, learner: false }),
        ["add", name, new, "learner"] => Statement::Ask(node(name)?, Request::Add { node: node(new)?, learner: true }),
        ["remove", name, old] => Statement::Ask(node(name)?, Request::Remove(node(old)?)),
        ["voters", name, "=", voters @ ..] => Statement::Ask(node(name)?, Request::Voters(nodes(voters)?)),
        ["compact", name] => Statement::Ask(node(name)?, Request::Compact),
        ["cut", sides @ ..] => cut(sides)?,
        ["heal"] => Statement::Heal,
        ["clog", from, "->", to] => Statement::Clog(node(from)?, node(to)?, Traffic::All),
        ["clog", from, "->", to, kind] => Statement::Clog(node(from)?, node(to)?, traffic(kind)?),
        ["unclog", from, "->", to] => Statement::Unclog(node(from)?, node(to)?, Arrival::Once),
        ["unclog", from, "->", to, "twice"] => Statement::Unclog(node(from)?, node(to)?, Arrival::Twice),
        ["unclog", from, "->", to, "backwards"] => Statement::Unclog(node(from)?, node(to)?, Arrival::Backwards),
        ["unclog", from, "->", to, "lost"] => Statement::Unclog(node(from)?, node(to)?, Arrival::Never),
        ["forge", from, "->", to, kind] => Statement::Forge(node(from)?, node(to)?, forgery(kind)?),
        ["loss", rate] => Statement::Network(Condition::Loss(percent(rate)?)),
        ["duplicate", rate] => Statement::Network(Condition::Duplicate(percent(rate)?)),
        ["replay", rate] => Statement::Network(Condition::Replay(percent(rate)?)),
        ["delay", time] => delay(time)?,
        ["timeout", names @ ..] => node_action(NodeAction::Timeout, names)?,
        ["crash", names @ ..] => node_action(NodeAction::Crash, names)?,
        ["reset", names @ ..] => node_action(NodeAction::Reset, names)?,
        ["start", names @ ..] => node_action(NodeAction::Start, names)?,
        ["pause", names @ ..] => node_action(NodeAction::Pause, names)?,
        ["resume", names @ ..] => node_action(NodeAction::Resume, names)?,
        ["hold", names @ ..] => node_action(NodeAction::Hold, names)?,
        ["release", names @ ..] => node_action(NodeAction::Release, names)?,
        ["fill", names @ ..] => node_action(NodeAction::Fill, names)?,
        ["free", names @ ..] => node_action(NodeAction::Free, names)?,
        ["fail", names @ ..] => node_action(NodeAction::Fail, names)?,
        ["tear", names @ ..] => node_action(NodeAction::Tear, names)?,
        ["corrupt", names @ ..] => node_action(NodeAction::Corrupt, names)?,
        ["flip", names @ ..] => node_action(NodeAction::Flip, names)?,
        ["wipe", names @ ..] => node_action(NodeAction::Wipe, names)?,
        ["lose", names @ ..] => node_action(NodeAction::Lose, names)?,
        ["join", names @ ..] => node_action(NodeAction::Join, names)?,
        ["disk", name, time] => Statement::Disk(node(name)?, duration_us(time)?),
        ["age", name, index] => Statement::Age(node(name)?, number(index)?),
        ["clock", name, "rate", rate] => match rate.strip_suffix('%').and_then(|n| n.parse().ok()) {
            Some(rate @ 10..=1000) => Statement::Clock(node(name)?, ClockSetting::Rate(rate)),
            Some(_) | None => return Err(format!("expected a rate from 10% to 1000%, got {rate:?}")),
        },
        ["clock", name, ahead] => Statement::Clock(node(name)?, ClockSetting::Ahead(ahead_ms(ahead)?)),
        ["status"] => Statement::Show(View::Status),
        ["log"] => Statement::Show(View::Log),
        ["members"] => Statement::Show(View::Members),
        ["followers", name] => Statement::Show(View::Followers(node(name)?)),
        ["expect", what @ ..] => Statement::Expect(expect(what)?),
        _ => match part::parse_part(words) {
            Some(part) => Statement::Lesson(part?),
            None => return Err(format!("unknown command {:?}", words.join(" "))),
        },
    })
}

fn node_action(action: NodeAction, names: &[&str]) -> Result<Statement, String> {
    if names.is_empty() { Err("expected a node such as n1".into()) } else { Ok(Statement::Do(action, nodes(names)?)) }
}

fn spawn(recipe: Recipe, words: &[&str]) -> Result<Statement, String> {
    const EXPECTED: &str = "expected a program and its node, such as anna@n1";
    let program = |word: &&str| {
        let (name, at) = word.split_once('@').filter(|(name, _)| !name.is_empty()).ok_or(EXPECTED)?;
        Ok(Program { name: client_name(name)?, node: node(at)?, recipe })
    };
    if words.is_empty() {
        Err(EXPECTED.into())
    } else {
        words.iter().map(program).collect::<Result<_, _>>().map(Statement::Spawn)
    }
}

fn expect(words: &[&str]) -> Result<Expect, String> {
    Ok(match words {
        ["leader", name] => Expect::Leader(node(name)?),
        ["leader", "not", name] => Expect::LeaderOtherThan(node(name)?),
        ["leader", arg, name] => Expect::LeaderOf(group(arg)?, node(name)?),
        ["groups", words @ ..] => {
            let (filter, found) = GroupFilter::parse(words)?;
            Expect::Groups(filter, count(found)?)
        }
        ["leaders", found @ ..] => Expect::Leaders(count(found)?),
        ["a", "leader"] => Expect::ALeader,
        ["no", "leader"] => Expect::NoLeader,
        ["equal", arg @ ..] => Expect::Equal(nodes(arg)?),
        ["role", name, found] => Expect::Role(node(name)?, role(found)?),
        ["up", name] => Expect::Up(node(name)?, true),
        ["down", name] => Expect::Up(node(name)?, false),
        ["jobs", found @ ..] => Expect::Jobs(count(found)?),
        ["repaired", name, found @ ..] => Expect::Repaired(node(name)?, count(found)?),
        ["term", name, found @ ..] => Expect::Term(node(name)?, count(found)?),
        ["members", name, arg @ ..] => Expect::Members(node_and_colon(name)?, nodes(arg)?),
        ["learners", name, arg @ ..] => Expect::Learners(node_and_colon(name)?, nodes(arg)?),
        ["joint", name] => Expect::Joint(node(name)?),
        ["client", client, "as", other] => Expect::SameAnswer(number(client)?, number(other)?),
        ["client", client, state] => Expect::Client(
            number(client)?,
            match *state {
                "done" => RequestState::Done,
                "refused" => RequestState::Refused,
                "unknown" => RequestState::Unknown,
                "waiting" => RequestState::Waiting,
                _ => return Err(format!("expected done, refused, unknown or waiting, got {state:?}")),
            },
        ),
        [log_index @ ("last" | "durable" | "commit" | "applied"), name, found @ ..] => {
            Expect::LogIndex(LogIndex::parse(log_index)?, node(name)?, count(found)?)
        }
        ["holders", recipe, names @ ..] => {
            let mut names = client_names(names)?;
            names.sort();
            Expect::Holders(Recipe::parse(recipe.trim_end_matches(':'))?, names)
        }
        [figure, name, found @ ..] if let Some(figure) = Metric::parse(figure) => {
            Expect::Metric(figure, client_name(name)?, count(found)?)
        }
        _ => return Err(format!("unknown expectation {:?}", words.join(" "))),
    })
}

fn count(words: &[&str]) -> Result<Count, String> {
    let (is, than) = match words {
        [exactly] => (Ordering::Equal, exactly),
        [">", than] => (Ordering::Greater, than),
        ["<", than] => (Ordering::Less, than),
        _ => return Err(format!("expected a number such as 3, > 3 or < 3, got {:?}", words.join(" "))),
    };
    Ok(Count { is, than: number(than)? })
}

fn role(word: &str) -> Result<Role, String> {
    let all = [Role::Follower, Role::PreCandidate, Role::Candidate, Role::Leader];
    let role = all.into_iter().find(|role| raftdeck_shared::describe::role(*role) == word);
    role.ok_or_else(|| format!("expected follower, pre-candidate, candidate or leader, got {word:?}"))
}

fn value_name(word: &str) -> Result<String, String> {
    match value::is_reserved(word) {
        true => Err(format!("{{{word}}} is a reserved name")),
        false => client_name(word),
    }
}

/// Parses the optional speed of a `cluster` command.
fn timing(words: &[&str]) -> Option<Timing> {
    match words {
        [] => Some(Timing::default()),
        ["slow-motion"] => Some(Timing::slow_motion()),
        ["slow"] => Some(Timing::slow()),
        _ => None,
    }
}

fn cluster_size(word: &str) -> Result<u64, String> {
    let size = word.parse().ok().filter(|nodes| (1..=NODES_MAX).contains(nodes));
    size.ok_or_else(|| format!("expected 1 to {NODES_MAX} nodes, got {word}"))
}

/// Parses the `COUNT [replace TIME]` that follows `groups` in a `cluster` command.
fn groups(word: &str, rest: &[&str]) -> Result<GroupSettings, String> {
    let count = word.parse().ok().filter(|count| (2..=GROUPS_MAX).contains(count));
    let count = count.ok_or_else(|| format!("expected 2 to {GROUPS_MAX} groups, got {word}"))?;
    let settings = GroupSettings { count, ..GroupSettings::default() };
    match rest {
        [] => Ok(settings),
        ["replace", time] if let Ok(replace_after_s @ 1..) = u32::try_from(duration_us(time)? / 1_000_000) => {
            Ok(GroupSettings { replace_after_s, ..settings })
        }
        _ => Err(format!("expected replace and a time of 1s or more, got {:?}", rest.join(" "))),
    }
}

fn batch(word: &str) -> Result<usize, String> {
    let entries = word.parse().ok().filter(|entries| (1..=1024).contains(entries));
    entries.ok_or_else(|| format!("expected a batch of 1 to 1024 entries, got {word}"))
}

/// Parses the arguments of `cut`: either just nodes, or two sides separated by `/` (both ways) or `->` (one way).
fn cut(words: &[&str]) -> Result<Statement, String> {
    let Some(middle) = words.iter().position(|w| matches!(*w, "/" | "->")) else {
        let left = nodes(words)?;
        let right = Vec::new();
        return match left.is_empty() {
            true => Err("expected nodes, such as: cut n1, or: cut n1 / n2 n3".into()),
            false => Ok(Statement::Cut { left, right, one_way: false, traffic: Traffic::All }),
        };
    };
    let left = &words[..middle];
    let mut right = &words[middle + 1..];
    let mut what = Traffic::All;
    // If the last word is not a node, it names the kind of message to drop.
    if let [sides @ .., last] = right
        && node(last).is_err()
    {
        right = sides;
        what = traffic(last)?;
    }
    let left = nodes(left)?;
    let right = nodes(right)?;
    if left.is_empty() || right.is_empty() || left.iter().any(|n| right.contains(n)) {
        return Err("expected two sides that share no node".into());
    }
    Ok(Statement::Cut { left, right, one_way: words[middle] == "->", traffic: what })
}

fn traffic(word: &str) -> Result<Traffic, String> {
    match word {
        "votes" => Ok(Traffic::Votes),
        "entries" => Ok(Traffic::Entries),
        "heartbeats" => Ok(Traffic::Heartbeats),
        "orders" => Ok(Traffic::Orders),
        _ => Err(format!("expected a node or a kind of message (votes, entries, heartbeats, orders), got {word:?}")),
    }
}

fn forgery(word: &str) -> Result<Forgery, String> {
    match word {
        "term" => Ok(Forgery::Term),
        "entry" => Ok(Forgery::Entry),
        "garbage" => Ok(Forgery::Garbage),
        _ => Err(format!("expected a forged term, entry or garbage, got {word:?}")),
    }
}

fn nodes(words: &[&str]) -> Result<Vec<NodeId>, String> {
    words.iter().map(|w| node(w)).collect()
}

fn node_and_colon(word: &str) -> Result<NodeId, String> {
    node(word.strip_suffix(':').ok_or_else(|| format!("expected a colon after the node: {word}:"))?)
}

fn client_name(word: &str) -> Result<String, String> {
    let is_name = word.len() <= 16 && word.chars().all(|c| c.is_ascii_lowercase());
    if is_name { Ok(word.into()) } else { Err(format!("expected a name of up to 16 lowercase letters, got {word:?}")) }
}

fn client_names(words: &[&str]) -> Result<Vec<String>, String> {
    words.iter().map(|word| client_name(word)).collect()
}

fn percent(word: &str) -> Result<u8, String> {
    let part = word.strip_suffix('%').and_then(|n| n.parse().ok()).filter(|part| *part <= 100);
    part.ok_or_else(|| format!("expected a percentage from 0% to 100%, got {word:?}"))
}

/// Parses a fixed delay such as `5ms`, or a range such as `5ms..50ms`.
fn delay(word: &str) -> Result<Statement, String> {
    let (minimum, maximum) = word.split_once("..").unwrap_or((word, word));
    let minimum = duration_us(minimum)?;
    let maximum = duration_us(maximum)?;
    if minimum > maximum {
        return Err(format!("expected the smaller delay first, got {word:?}"));
    }
    Ok(Statement::Network(Condition::Delay(minimum, maximum)))
}

/// Parses a signed clock offset, such as `+5s`.
fn ahead_ms(word: &str) -> Result<i64, String> {
    let invalid = || format!("expected a clock setting such as +5s, -300ms or rate 120%, got {word:?}");
    let (sign, time) = match word.split_at_checked(1) {
        Some(("+", time)) => (1, time),
        Some(("-", time)) => (-1, time),
        Some(_) | None => return Err(invalid()),
    };
    let ms = i64::try_from(duration_us(time)? / 1000).map_err(|_| invalid())?;
    Ok(sign * ms)
}

fn duration_us(word: &str) -> Result<u64, String> {
    let time = raftdeck_types::duration::parse(word);
    let time = time.ok_or_else(|| format!("expected a time such as 500us, 20ms or 3s, got {word:?}"))?;
    let us = u64::try_from(time.as_micros()).ok().filter(|us| *us <= TIME_US_MAX);
    us.ok_or_else(|| format!("expected at most 1000 hours, got {word:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_parsed() {
        let text = "cluster 3\nrun 20ms # why\n  n1 was leader\n\ncut n1 / n2 n3\ncut n1 -> n2 votes\nexpect no leader\n\
            add n1 n4 learner\nclock n2 -5s\ndelay 5ms..50ms\nexpect members n1: n1 n2\nunclog n1 -> n2 twice\nage n1 3\ndisk n1 200ms\n";
        let commands: Vec<Statement> =
            Scenario::parse(text).unwrap().lines.into_iter().filter_map(|line| line.command).collect();
        let (n1, n2, n3) = (NodeId(1), NodeId(2), NodeId(3));
        assert_eq!(
            commands,
            [
                Statement::Cluster { nodes: 3, batch: None, timing: Timing::default(), groups: None },
                Statement::Run(20_000),
                Statement::Cut { left: vec![n1], right: vec![n2, n3], one_way: false, traffic: Traffic::All },
                Statement::Cut { left: vec![n1], right: vec![n2], one_way: true, traffic: Traffic::Votes },
                Statement::Expect(Expect::NoLeader),
                Statement::Ask(n1, Request::Add { node: NodeId(4), learner: true }),
                Statement::Clock(n2, ClockSetting::Ahead(-5_000)),
                Statement::Network(Condition::Delay(5_000, 50_000)),
                Statement::Expect(Expect::Members(n1, vec![n1, n2])),
                Statement::Unclog(n1, n2, Arrival::Twice),
                Statement::Age(n1, 3),
                Statement::Disk(n1, 200_000),
            ]
        );
    }

    #[test]
    fn an_invalid_line_gives_an_error_with_its_number() {
        for (text, error) in [
            ("run 1s", "line 1: expected a cluster as the first command, such as: cluster 3"),
            ("cluster 3\nfly n1", "line 2: unknown command \"fly n1\""),
            ("cluster 3\n\nrun 5", "line 3: expected a time such as 500us, 20ms or 3s, got \"5\""),
            ("cluster 3\ncrash 1", "line 2: expected a node such as n1, got \"1\""),
            ("cluster 3\ncut n1 / n1", "line 2: expected two sides that share no node"),
            (
                "cluster 3\ncut n1 -> n2 mail",
                "line 2: expected a node or a kind of message (votes, entries, heartbeats, orders), got \"mail\"",
            ),
            ("cluster 3\nclock n1 5s", "line 2: expected a clock setting such as +5s, -300ms or rate 120%, got \"5s\""),
            ("cluster 3\nloss 200%", "line 2: expected a percentage from 0% to 100%, got \"200%\""),
            ("cluster 3\nexpect luck", "line 2: unknown expectation \"luck\""),
            ("cluster 3\nexpect client 1 happy", "line 2: expected done, refused, unknown or waiting, got \"happy\""),
            ("cluster 3\nexpect members n1 n1", "line 2: expected a colon after the node: n1:"),
            ("cluster 3\nspawn lock anna", "line 2: expected a program and its node, such as anna@n1"),
            ("cluster 3\nspawn lock limit 0 anna@n1", "line 2: expected a limit of 1 or more, got 0"),
            ("cluster 4 groups 65", "line 1: expected 2 to 64 groups, got 65"),
            ("cluster 51", "line 1: expected 1 to 50 nodes, got 51"),
        ] {
            assert_eq!(Scenario::parse(text).unwrap_err().to_string(), error);
        }
    }
}
