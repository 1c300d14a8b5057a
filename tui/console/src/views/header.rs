//! The first line: the cluster, its leader, the quorum, the jobs, and what time is shown. If the line is too short, it first
//! leaves out extras, then uses fewer words, and then leaves out parts by their weight.

use raftdeck_control::{
    cluster::quorum::{Share, is_frozen},
    text::{clock as clock_ms, span_ms, values},
};
use raftdeck_types::JobState;

use super::{
    SLOW_US,
    canvas::{Canvas, Line, Span},
    groups,
};
use crate::{
    model::{Model, Source},
    style::{
        text::{clock, count, span_us},
        theme::Tone,
    },
    world::{node::Node, overview::Overview},
};

/// A part of this weight or more is left out before the words are shortened.
const EXTRA: u8 = 5;

/// A part of the line. The part with the greatest weight is left out first, one of weight 0 never.
type Part = (u8, Line<'static>);

pub(super) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let state = state(model);
    let bar = model.skin.span(Tone::Dim, format!(" {} ", model.skin.glyphs.bar));
    let room = canvas.width().saturating_sub(state.width() + 2);
    let mut parts = parts(model, overview, false);
    if !shorten(&mut parts, EXTRA, room, bar.width()) {
        parts = self::parts(model, overview, true);
        shorten(&mut parts, 1, room, bar.width());
    }
    let parts: Vec<Vec<Span<'_>>> = parts.into_iter().map(|(_, part)| part.spans).collect();
    canvas.line(0, [vec![Span::raw(" ")], parts.join(&bar)].concat());
    canvas.line(0, state.right_aligned());
}

/// Leaves out parts down to a weight until the others fit. Returns false if they do not fit even then.
fn shorten(parts: &mut Vec<Part>, down_to: u8, room: usize, bar: usize) -> bool {
    while parts.iter().map(|(_, part)| part.width() + bar).sum::<usize>() > room + bar {
        let heaviest = (0..parts.len()).max_by_key(|at| parts[*at].0).filter(|at| parts[*at].0 >= down_to);
        let Some(heaviest) = heaviest else { return false };
        parts.remove(heaviest);
    }
    true
}

fn parts(model: &Model, overview: &Overview, brief: bool) -> Vec<Part> {
    let world = model.shown();
    let part = |weight, tone, text: String| (weight, Line::from(model.skin.span(tone, text)));
    let title = match world.cluster_id.as_str() {
        "" => "raftdeck".to_owned(),
        id if id.starts_with("raftdeck") => id.to_owned(),
        id => format!("raftdeck {id}"),
    };
    let mut parts = vec![part(4, Tone::Title, title)];
    if world.nodes.iter().all(|n| n.last_status().is_none()) {
        let first = world.nodes.first().map_or("a node", |n| &n.api);
        let others = match world.nodes.len() {
            0 | 1 => String::new(),
            n => format!(" and {} more", n - 1),
        };
        parts.push(part(1, Tone::Warn, format!("waiting for {first}{others}")));
        return parts;
    }
    let leader = overview.leader.and_then(|slot| world.node(slot));
    let best = leader.and_then(|node| node.id).or_else(|| overview.network.best_of(&overview.network.voters.all()));
    let Share { have, of } = best.map(|node| overview.network.share_of(node)).unwrap_or_default();
    let (mut leads, more) = match leader {
        Some(node) => {
            let reaches = if brief { String::new() } else { format!(" reaches {have} of {of}") };
            (part(0, Tone::Good, format!("leader {} {}", node.name, overview.term)), reaches)
        }
        None => {
            let lost = world.leadership.lost.map(|lost| span_ms(world.now.run_ms.saturating_sub(lost.run_ms)));
            let since = lost.map_or(String::new(), |since| format!(" for {since}"));
            (part(0, Tone::Bad, format!("NO LEADER{since}")), format!(" {}", overview.term))
        }
    };
    leads.1.push_span(more);
    let quorum = match overview.network.has_quorum() {
        true if brief => part(0, Tone::Good, format!("{have}/{of} quorum OK")),
        true => part(0, Tone::Good, "quorum OK".into()),
        false => part(0, Tone::Bad, format!("quorum LOST ({have} of {of})")),
    };
    if overview.groups.is_empty() {
        parts.extend([leads, quorum]);
    } else {
        // All that follows the name of the selected group is about it.
        leads.1.spans.insert(0, Span::raw(format!("{}: ", world.group())));
        parts.extend([(0, groups::summary(model, &overview.groups, brief)), (2, leads.1)]);
    }
    if !overview.network.voters.outgoing.is_empty() {
        parts.push(part(1, Tone::Warn, if brief { "members" } else { "members change" }.into()));
    }
    if let Some(latency) = leader.and_then(|node| node.last_status()?.commit_latency) {
        let (p50, p99) = (span_us(latency.p50_us), span_us(latency.p99_us));
        let text = if brief { format!("p99 {p99}") } else { format!("commit p50 {p50} p99 {p99}") };
        parts.push(part(2, if latency.p99_us >= SLOW_US { Tone::Warn } else { Tone::Plain }, text));
    }
    let jobs = &overview.jobs;
    // The same count as in the table of nodes.
    let waiting = count(jobs.count(JobState::Available));
    let text = match brief {
        true => format!("q {waiting}"),
        false => {
            format!("{waiting} waiting, {} running, {} done", count(jobs.count(JobState::Running)), count(jobs.ended()))
        }
    };
    parts.push(part(2, Tone::Plain, text));
    if let Some(throughput) = world.throughput.jobs_per_s(world.now.run_ms) {
        let unit = if brief { "/s" } else { " job/s" };
        parts.push(part(3, Tone::Plain, format!("{}{unit}", count(throughput))));
    }
    let discarded = jobs.count(JobState::Discarded);
    if discarded > 0 {
        parts.push(part(1, Tone::Warn, format!("{} discarded", count(discarded))));
    }
    parts.push(part(EXTRA + 1, Tone::Plain, format!("commit {}", overview.commit)));
    let (links, others) = world.faults();
    let faults = [(links, format!("{} cut", values::count(links, "link"))), (others, values::count(others, "fault"))];
    for (_, text) in faults.into_iter().filter(|(count, _)| *count > 0) {
        parts.push(part(1, Tone::Warn, text));
    }
    if model.read_only {
        parts.push(part(1, Tone::You, "read-only".into()));
    }
    parts
}

/// Returns what time is shown, and how many nodes are live.
fn state(model: &Model) -> Line<'static> {
    let world = model.shown();
    let glyphs = &model.skin.glyphs;
    let (tone, text, at) = if let Some(playback) = &model.playback {
        let mark = if playback.playing || model.goal().is_some() { glyphs.right } else { glyphs.paused };
        let speed = if playback.playing { format!(" {}", playback.speed()) } else { String::new() };
        let text = match &model.source {
            Source::Cluster => format!("{mark} PAST{speed} {}", clock_ms(playback.shown_ms())),
            Source::Recording => format!("{mark} REPLAY{speed} {}", clock_ms(playback.shown_ms())),
            Source::Simulation(run) => {
                let (seed, ms) = (run.of.seed, world.now.run_ms);
                format!("{mark} SIM seed {seed}{speed} {}.{:03}s", ms / 1000, ms % 1000)
            }
        };
        (Tone::You, text, None)
    } else {
        // A node that left the cluster may still run, and a frozen one still answers the console.
        let frozen = world.nodes.iter().filter_map(Node::live_status).filter(|status| is_frozen(status)).count();
        let (live, all) = (world.live().min(world.members()).saturating_sub(frozen), world.members());
        let (tone, text) = match live {
            0 => (Tone::Bad, format!("{} no node answers", glyphs.waiting)),
            _ if live == all => (Tone::Good, format!("{} LIVE", glyphs.live)),
            _ => (Tone::Warn, format!("{} LIVE {live}/{all}", glyphs.live)),
        };
        // The time of the newest status: the screen is not drawn again until something changes.
        (tone, text, world.nodes.iter().filter(|n| n.live()).filter_map(Node::last_status).map(|s| s.at_ms).max())
    };
    let recording = model.skin.span(Tone::Bad, if model.recording.is_some() { "REC " } else { "" });
    let at = at.map_or(String::new(), |at| format!(" as of {}", clock(at)));
    Line::from(vec![recording, model.skin.span(tone, text), Span::raw(at), Span::raw(" ")])
}
