//! The election view. It shows one election's candidates, each voter's reply and the reasons for refusals. Below that,
//! a chart shows the messages from the first pre-vote to the new leader's first commit.

use raftdeck_cluster::world::{
    messages::{trace::TraceStep, votes::Election},
    node::Node,
    overview::Overview,
};
use raftdeck_shared::wire::{Role, VoteRefusal, observation::What};
use raftdeck_text::{format_span_ms, tone::Tone};

use super::{
    chart::Chart,
    in_group, votes,
    widgets::canvas::{Canvas, Line, Span, wrap_with_label},
};
use crate::{model::Model, style::text::fit};

/// The widths of the table's first column and of each voter's column.
const WIDTHS: (usize, usize) = (11, 6);

/// The width reserved to the right of the voters' columns, for a candidate's vote count and last log entry.
const RESULT_CELLS: usize = 30;

/// Minimum height of the chart, including its header.
const CHART_MIN: usize = 4;

pub(super) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let skin = &model.skin;
    let elections = world.elections();
    let index = model.browse.election.min(elections.len().saturating_sub(1));
    let state = match elections.len() {
        0 | 1 => String::new(),
        n => format!("{} of {n} (up, down)", index + 1),
    };
    let mut canvas = canvas.frame(&in_group(model, "Election"), Tone::Dim, &state);
    let width = canvas.width();
    let Some(election) = elections.get(index) else {
        let hint = match overview.leader.and_then(|slot| world.node(slot)) {
            Some(leader) => format!("{} is the leader; no election on record", leader.name),
            None if world.live() == 0 => "no node answers yet, retrying".into(),
            None => "no election on record".into(),
        };
        let mut hints = vec![hint.as_str()];
        if model.live.is_local() && !model.read_only {
            hints.push("to start one, kill the leader: press 1, then K");
        }
        canvas.lines(
            hints.into_iter().flat_map(|hint| wrap_with_label(" ".into(), &skin.span(Tone::Dim, hint), width - 1)),
        );
        return;
    };
    let lines = [
        title(model, overview, election, index == 0),
        table(model, overview, election, width),
        votes::refusals(model, election, width),
    ]
    .concat();
    let used = lines.len() + 1;
    canvas.lines(lines);
    if canvas.height() >= used + CHART_MIN {
        messages(model, overview, election, canvas.below(used));
    }
}

/// Returns two lines: the election's term, time and outcome, and a reminder of the voting rule.
fn title(model: &Model, overview: &Overview, election: &Election, is_newest: bool) -> Vec<Line<'static>> {
    let world = model.shown();
    let skin = &model.skin;
    let needed = overview.network.voters.needed();
    let (what, rule) = match election.pre {
        true => ("Pre-votes for", " they bind no voter, but show whether an election could be won".to_owned()),
        false => ("Votes for", format!(" each voter has one vote per term; a candidate needs {needed}")),
    };
    let mut first = Line::from(vec![
        skin.span(Tone::Title, format!(" {what} ")),
        skin.span(Tone::Term(election.term.0), format!("term {}", election.term.0)),
        skin.span(Tone::Dim, format!("  {}", super::events::time_of(model, election.at_ms))),
    ]);
    if let Some((leader, _)) = election.won {
        let votes = election.granted(leader).len();
        first.push_span(skin.span(Tone::Good, format!("  {} won with {votes} votes", world.name(leader))));
    }
    if let (true, Some(lost)) = (is_newest, world.leadership.lost) {
        let gap = format_span_ms(world.age_ms(lost.unix_ms));
        first.push_span(skin.span(Tone::Bad, format!("  no leader for {gap}")));
    }
    vec![first, skin.span(Tone::Dim, rule).into()]
}

fn has_answered(election: &Election, node: &Node) -> bool {
    node.id.is_some_and(|id| election.candidates.keys().any(|candidate| election.answer(*candidate, id).is_some()))
}

fn takes_part(model: &Model, election: &Election, node: &Node) -> bool {
    model.shown().has_replica(node) || has_answered(election, node)
}

/// Returns the voters that get a column. If not all fit, keeps only those that replied.
fn voters<'a>(model: &'a Model, election: &Election, width: usize) -> Vec<&'a Node> {
    let world = model.shown();
    let max_columns = width.saturating_sub(WIDTHS.0 + RESULT_CELLS) / WIDTHS.1;
    let mut nodes: Vec<&Node> = world.nodes.iter().filter(|node| takes_part(model, election, node)).collect();
    if nodes.len() > max_columns {
        nodes.retain(|n| has_answered(election, n));
        nodes.truncate(max_columns);
    }
    nodes
}

/// Returns the table of votes, with a row for each candidate and a column for each voter.
fn table(model: &Model, overview: &Overview, election: &Election, width: usize) -> Vec<Line<'static>> {
    let world = model.shown();
    let skin = &model.skin;
    let voters = voters(model, election, width);
    let head = fit(" candidate", WIDTHS.0, false) + &votes::head(&voters, WIDTHS.1) + "   votes  its log ends at";
    let mut lines: Vec<Line<'_>> = vec![skin.span(Tone::Dim, head).into()];
    for candidate in election.candidates.keys() {
        let mut row = votes::row(model, (election, *candidate), &voters, WIDTHS);
        let granted = election.granted(*candidate);
        let share = overview.network.voters.count(|voter| granted.contains(&voter));
        let tone = if share.is_majority() { Tone::Good } else { Tone::Plain };
        row.push(skin.span(tone, format!("{:>8}", format!("{} of {}", share.have, share.of))));
        let log = world.leadership.logs.get(&(election.term, *candidate));
        if let Some((term, last)) = log {
            row.extend([
                Span::raw(format!("  entry {last}, ")),
                skin.span(Tone::Term(term.0), format!("term {}", term.0)),
            ]);
        }
        lines.push(row.into());
    }
    // A vote that was granted after the winner already had its majority is shown in brackets, which we explain.
    let is_late = |voter: &&Node| {
        election.won.zip(voter.id).is_some_and(|((winner, _), id)| {
            election.is_late(winner, id)
                && election.answer(winner, id).is_some_and(|vote| vote.refusal() == VoteRefusal::None)
        })
    };
    if voters.iter().any(is_late) {
        lines.push(skin.span(Tone::Dim, " (yes): granted after the win").into());
    }
    let hidden = world.nodes.iter().filter(|node| takes_part(model, election, node)).count() - voters.len();
    if hidden > 0 {
        let nodes = if hidden == 1 { "node" } else { "nodes" };
        lines.push(skin.span(Tone::Dim, format!(" +{hidden} {nodes} (widen the terminal)")).into());
    }
    lines
}

/// Draws the election's sequence chart. If it does not fit, drops the pre-votes first, and then the oldest rows.
fn messages(model: &Model, overview: &Overview, election: &Election, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let max_rows = canvas.height() - 1;
    let mut rows = world.trace().election(election);
    if rows.len() > max_rows && !election.pre {
        let is_pre_vote = |row: &TraceStep<'_>| match row {
            TraceStep::Heard(o) => match &o.what {
                Some(What::VoteCast(vote)) => vote.pre,
                _ => o.new_role() == Some(Role::PreCandidate),
            },
            TraceStep::Acks(_) => false,
        };
        rows.retain(|row| !is_pre_vote(row));
    }
    let rows = &rows[rows.len().saturating_sub(max_rows)..];
    let chart = Chart::new(model, overview, rows, canvas.width());
    canvas.line(0, chart.head(model, overview));
    for (index, row) in rows.iter().enumerate() {
        chart.row(model, *row, &mut canvas.below(1 + index));
    }
}
