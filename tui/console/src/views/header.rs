//! The header: the cluster, its user, its leader, the quorum, the jobs, and what time is shown. It has colour only for what is
//! wrong. A narrow screen has fewer words, and parts that do not fit are left out by their weight.

use raftdeck_control::{
    cluster::{
        diagnosis::Finding,
        quorum::{VoteCount, is_frozen},
    },
    text::{span_ms, values},
};
use raftdeck_shared::wire::ClusterClock;
use raftdeck_types::JobState;

use super::{
    canvas::{Canvas, Line, Span},
    groups,
};
use crate::{
    lists::problems,
    model::{Model, Source, clock::Mode, section::Tab, view::View},
    style::{
        text::{count, fit, rate, span_us, width},
        theme::Tone,
    },
    world::{node::Node, overview::Overview, queues::waiting},
};

const NAME_CELLS_MAX: usize = 16;

/// The least widths at which the header has the time of day, and all its words.
const WIDTH_WITH_TIME: usize = 110;
const WIDTH_WORDY: usize = 150;

/// A part of a line. The part with the greatest weight is left out first, one of weight 0 never.
type Part = (u8, Line<'static>);

pub(super) fn draw(model: &Model, overview: &Overview, findings: Option<&[Finding]>, mut canvas: Canvas<'_>) {
    let (mut end, time) = state(model);
    let bar = model.skin.span(Tone::Dim, format!(" {} ", model.skin.glyphs.bar));
    if canvas.width() >= WIDTH_WITH_TIME {
        end.extend(time.spans);
    }
    // The wording follows from the width alone, so that it does not change with the numbers.
    let mut parts = parts(model, overview, findings, canvas.width() < WIDTH_WORDY);
    let room = canvas.width().saturating_sub(end.width() + 2) + bar.width();
    while parts.iter().map(|(_, part)| part.width() + bar.width()).sum::<usize>() > room {
        let heaviest = (0..parts.len()).max_by_key(|at| parts[*at].0).filter(|at| parts[*at].0 > 0);
        let Some(heaviest) = heaviest else { break };
        parts.remove(heaviest);
    }
    let line = Vec::from_iter(parts.into_iter().map(|(_, part)| part.spans)).join(&bar);
    canvas.line(0, [vec![Span::raw(" ")], line].concat());
    canvas.line(0, end.right_aligned());
}

fn parts(model: &Model, overview: &Overview, findings: Option<&[Finding]>, brief: bool) -> Vec<Part> {
    let world = model.shown();
    let part = |weight, tone, text: String| (weight, Line::from(model.skin.span(tone, text)));
    let title = match (&model.context, world.cluster_id.as_str()) {
        (Some(context), _) => context.clone(),
        (_, "") => "raftdeck".to_owned(),
        (_, id) if brief || id.starts_with("raftdeck") => id.to_owned(),
        (_, id) => format!("raftdeck {id}"),
    };
    let mut parts = vec![part(0, Tone::Title, fit(&title, width(&title).min(if brief { 20 } else { 40 }), false))];
    parts.extend(model.user.as_ref().map(|(user, roles)| {
        part(2, Tone::Plain, format!("{user} ({})", raftdeck_control::read::users::role_list(roles)))
    }));
    parts.extend(model.read_only.then(|| part(2, Tone::Plain, "read-only".into())));
    if let Some(why) = world.refusal() {
        parts.push(part(1, Tone::Bad, why.to_owned()));
        return parts;
    }
    if world.nodes.iter().all(|n| n.last_status().is_none()) {
        let first = world.nodes.first().map_or("a node", |n| &n.api);
        let others = match world.nodes.len() {
            0 | 1 => String::new(),
            n => format!(" and {} more", n - 1),
        };
        parts.push(part(1, Tone::Warn, format!("waiting for {first}{others}")));
        return parts;
    }
    if model.tab() == Tab::Picture && model.context.is_none() {
        parts[0].0 = 3;
    }
    // The overview and the stage name their problems themselves.
    match findings.filter(|_| model.view != View::Cluster || model.zoom) {
        None => {}
        Some([]) => parts.push(part(3, Tone::Plain, "no problems".into())),
        Some(all) => parts.push(part(1, problems::tone(&all[0]), values::count(all.len(), "problem"))),
    }
    let leader = overview.leader.and_then(|slot| world.node(slot));
    let VoteCount { have, of } = overview.votes;
    let (mut leads, more) = match leader {
        Some(node) => {
            let reaches = if brief { String::new() } else { format!(" reaches {have} of {of}") };
            (
                part(
                    1,
                    Tone::Plain,
                    format!("leader {} {}", world.short_name(&node.name, NAME_CELLS_MAX), overview.term),
                ),
                reaches,
            )
        }
        // On the stage, a first election is how things begin.
        None if overview.term.0 == 0 && model.is_stage() => {
            (part(1, Tone::Plain, "no leader yet".into()), String::new())
        }
        None => {
            let lost = world.leadership.lost.map(|lost| span_ms(world.age_ms(lost.unix_ms)));
            let since = lost.map_or(String::new(), |since| format!(" for {since}"));
            (part(1, Tone::Bad, format!("NO LEADER{since}")), format!(" {}", overview.term))
        }
    };
    leads.1.push_span(more);
    // A cluster of one or two nodes never has a vote to spare.
    let no_spare = if have < of { Tone::Warn } else { Tone::Plain };
    let quorum = match overview.network.has_quorum() {
        true if overview.is_stalled => part(1, Tone::Bad, "NO COMMITS".into()),
        // The other nodes only redirect to it, so clients may fail as this console does.
        true if leader.is_some_and(|node| !node.live()) => part(1, Tone::Bad, "UNREACHABLE".into()),
        true if !overview.network.has_spare_vote() && brief => part(2, no_spare, format!("{have}/{of} no spare")),
        true if !overview.network.has_spare_vote() => part(2, no_spare, "quorum, no vote to spare".into()),
        true if brief => part(2, Tone::Plain, format!("{have}/{of} quorum OK")),
        true => part(2, Tone::Plain, "quorum OK".into()),
        false => part(1, Tone::Bad, format!("quorum LOST ({have} of {of})")),
    };
    if overview.groups.is_empty() && overview.term.0 == 0 && !overview.network.has_quorum() {
        // Before the first election, there was no quorum to lose.
        parts.push(leads);
    } else if overview.groups.is_empty() {
        parts.extend([leads, quorum]);
    } else {
        // All that follows the name of the selected group is about it.
        leads.1.spans.insert(0, Span::raw(format!("{}: ", world.group())));
        parts.extend([(1, groups::summary(model, &overview.groups, brief)), (5, leads.1)]);
        let mut leaders = overview.groups.iter().filter_map(|group| world.by_id(group.leader?));
        parts.extend(leaders.any(|node| !node.live()).then(|| part(1, Tone::Bad, "leader UNREACHABLE".into())));
    }
    let jobs = &overview.jobs;
    parts.push(part(
        if model.tab() == Tab::Picture { 0 } else { 3 },
        Tone::Plain,
        format!("{} waiting", count(waiting(jobs))),
    ));
    if !overview.network.voters.outgoing.is_empty() {
        parts.push(part(4, Tone::Warn, if brief { "members" } else { "members change" }.into()));
    }
    let (links, others) = world.faults();
    let faults = [(links, format!("{} cut", values::count(links, "link"))), (others, values::count(others, "fault"))];
    if !model.is_overview() {
        parts.extend(faults.into_iter().filter(|(count, _)| *count > 0).map(|(_, text)| part(4, Tone::Warn, text)));
    }
    parts.push(part(6, Tone::Plain, format!("{} running", count(jobs.count(JobState::Running)))));
    if let Some(work) = world.work_per_s().filter(|_| !model.is_overview()) {
        parts.push(part(6, Tone::Plain, format!("{} jobs/s", rate(work.completed))));
    }
    if let Some(latency) =
        leader.and_then(|node| node.last_status()?.commit_latency).filter(|_| !world.is_slow_motion())
    {
        let (p50, p99) = (span_us(latency.p50_us), span_us(latency.p99_us));
        let text = if brief { format!("commit p99 {p99}") } else { format!("commit p50 {p50} p99 {p99}") };
        // One slow commit is no trouble, unless there is a problem or a lesson points at it.
        let is_slow = latency.p99_us >= super::SLOW_US && findings.is_none_or(|all| !all.is_empty());
        parts.push(if is_slow { part(4, Tone::Warn, text) } else { part(6, Tone::Plain, text) });
    }
    parts
}

/// Returns whether the present is shown and how many nodes are live; and the time of day with its zone.
fn state(model: &Model) -> (Line<'static>, Line<'static>) {
    let world = model.shown();
    let glyphs = &model.skin.glyphs;
    let (tone, text, at) = if let Some(playback) = &model.playback {
        let mark = if playback.playing || model.goal().is_some() { glyphs.right } else { glyphs.paused };
        let speed = match (playback.playing, playback.is_replaying()) {
            (true, true) => " slowly".to_owned(),
            (true, false) => format!(" {}", playback.speed()),
            (false, _) => String::new(),
        };
        let text = match &model.source {
            Source::Cluster => format!("{mark} PAST{speed} {}", model.skin.zone.stamp(playback.shown_ms())),
            Source::Recording => format!("{mark} REPLAY{speed} {}", model.skin.zone.stamp(playback.shown_ms())),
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
        let speed = match model.clock.speed_percent {
            percent if percent == ClusterClock::NORMAL_SPEED || model.clock.mode == Mode::Following => String::new(),
            percent => format!(" {}x", f64::from(percent) / f64::from(ClusterClock::NORMAL_SPEED)),
        };
        let (tone, text) = match live {
            0 if world.refusal().is_some() => (Tone::Bad, format!("{} access refused", glyphs.waiting)),
            0 => (Tone::Bad, format!("{} no node answers", glyphs.waiting)),
            _ if model.is_time_stopped() && world.is_clock_confirmed() => {
                (Tone::You, format!("{} STOPPED{speed}", glyphs.paused))
            }
            _ if model.is_time_stopped() => (Tone::You, format!("{} stopping{speed}", glyphs.paused)),
            _ if live == all => (Tone::Good, format!("{} LIVE{speed}", glyphs.live)),
            _ => (Tone::Warn, format!("{} LIVE {live}/{all}{speed}", glyphs.live)),
        };
        // The time of the newest status: the screen is not drawn again until something changes.
        (tone, text, world.nodes.iter().filter(|n| n.live()).filter_map(Node::last_status).map(|s| s.at_ms).max())
    };
    let recording = model.skin.span(Tone::Bad, if model.recording.is_some() { "REC " } else { "" });
    let zone = model.skin.zone;
    let time = match (at, &model.source) {
        (Some(at), _) => format!("as of {} {} ", zone.clock(at), zone.name(at)),
        (None, Source::Simulation(_)) => String::new(),
        (None, _) => format!("{} ", zone.name(world.now.unix_ms)),
    };
    (Line::from(vec![recording, model.skin.span(tone, text), Span::raw(" ")]), model.skin.span(Tone::Dim, time).into())
}
