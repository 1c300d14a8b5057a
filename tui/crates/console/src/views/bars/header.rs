//! Draws the header. The left side has the *verdict* (a short statement of the cluster's health), the leader and the
//! quorum. The right side has the cluster's name and the time.
//!
//! Each [`Item`] has a weight. If the header is too narrow, the heaviest items are dropped first.

use raftdeck_admin::users::rows::role_list;
use raftdeck_cluster::world::log::replication::difference;
use raftdeck_cluster::{
    diagnosis::Finding,
    world::{node::Node, overview::Overview},
};
use raftdeck_shared::wire::{ClusterClock, Role};
use raftdeck_text::{cells::width, format_span_ms, tone::Tone, values};

use super::verdict;
use crate::{
    model::{Model, Source, clock::Mode},
    style::{
        text::{count, fit, span_us},
        theme::Surface,
    },
    views::{
        overview::groups,
        widgets::canvas::{Canvas, Line, Span},
    },
};

const NAME_CELLS_MAX: usize = 16;
const CLUSTER_CELLS_MAX: usize = 24;

/// Minimum width for showing the time zone, and a count of groups for every state rather than just the worst two.
const WIDE_LAYOUT_MIN: usize = 130;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    /// On the left side, separated from the previous item by a vertical line.
    Left,
    /// On the left side, directly after the previous item.
    Attached,
    Right,
}

/// The item with the highest weight is dropped first, and weight 0 is never dropped.
struct Item {
    side: Side,
    weight: u8,
    line: Line<'static>,
}

fn item(side: Side, weight: u8, line: impl Into<Line<'static>>) -> Item {
    Item { side, weight, line: line.into() }
}

pub(crate) fn draw(model: &Model, overview: &Overview, findings: Option<&[Finding]>, mut canvas: Canvas<'_>) {
    let is_wide = canvas.width() >= WIDE_LAYOUT_MIN;
    let verdict = verdict::chip(model, overview, findings);
    let mut items = cluster_items(model, overview, findings, is_wide);
    items.extend(identity_items(model));
    items.extend(time_items(model, overview, is_wide));
    let (left, right) = loop {
        let (left, right) = join_items(model, &verdict, &items);
        let heaviest =
            (0..items.len()).max_by_key(|index| items[*index].weight).filter(|index| items[*index].weight > 0);
        match heaviest {
            Some(heaviest) if left.width() + right.width() > canvas.width() => drop(items.remove(heaviest)),
            _ => break (left, right),
        }
    };
    canvas.fill(model.skin.surface(Surface::Bar));
    canvas.line(0, left);
    canvas.overlay_right(0, 0, right);
}

fn join_items(model: &Model, verdict: &Span<'static>, items: &[Item]) -> (Line<'static>, Line<'static>) {
    let mut left = Line::from(verdict.clone());
    let mut right = Line::default();
    for item in items {
        match item.side {
            Side::Left if left.spans.len() == 1 => left.push_span("  "),
            Side::Left => left.push_span(Span::styled(format!(" {} ", model.skin.glyphs.bar), model.skin.frame())),
            Side::Attached => {}
            Side::Right => right.push_span(" "),
        }
        let line = if item.side == Side::Right { &mut right } else { &mut left };
        line.extend(item.line.spans.iter().cloned());
    }
    (left, right)
}

/// Returns the items on the left side: leader, quorum, waiting jobs and commit latency.
fn cluster_items(model: &Model, overview: &Overview, findings: Option<&[Finding]>, is_wide: bool) -> Vec<Item> {
    let world = model.shown();
    let skin = &model.skin;
    if let Some(why) = world.refusal() {
        return vec![item(Side::Left, 1, skin.span(Tone::Bad, why.to_owned()))];
    }
    if world.nodes.iter().all(|node| node.last_status().is_none()) {
        let first = world.nodes.first().map_or("a node", |node| &node.api);
        let others = match world.nodes.len() {
            0 | 1 => String::new(),
            all => format!(" and {} more", all - 1),
        };
        return vec![item(Side::Left, 1, skin.span(Tone::Warn, format!("waiting for {first}{others}")))];
    }
    let mut items = Vec::new();
    let mut leadership = leadership(model, overview);
    if overview.groups.is_empty() {
        items.push(item(Side::Left, 1, leadership));
        items.extend(quorum(model, overview));
    } else {
        leadership.spans.insert(0, skin.span(Tone::Dim, format!("{}: ", world.group())));
        items.push(item(Side::Left, 1, groups::summary(model, &overview.groups, !is_wide)));
        items.push(item(Side::Left, 4, leadership));
    }
    let figure = |before: &'static str, number: String, after: &'static str| {
        vec![skin.span(Tone::Dim, before), Span::raw(number), skin.span(Tone::Dim, after)]
    };
    if !overview.network.voters.outgoing.is_empty() {
        items.push(item(Side::Left, 4, skin.span(Tone::Warn, "members change")));
    }
    // The overview already shows this in its table of queues.
    if !model.is_overview() && overview.jobs.waiting() > 0 {
        items.push(item(Side::Left, 2, figure("", count(overview.jobs.waiting()), " waiting")));
    }
    let latency = overview.leader.and_then(|slot| world.node(slot)?.last_status()?.commit_latency);
    if let Some(latency) = latency
        && !world.is_slow_motion()
    {
        // One slow commit is no cause for a warning. Only warn if there are problems too, or in a lesson or simulation.
        let is_slow = latency.p99_us >= crate::views::SLOW_US && findings.is_none_or(|all| !all.is_empty());
        let p99 = span_us(latency.p99_us);
        items.push(if is_slow {
            item(Side::Left, 4, skin.span(Tone::Warn, format!("commit p99 {p99}")))
        } else {
            item(Side::Left, 7, figure("commit p99 ", p99, ""))
        });
    }
    items
}

/// Names the leader, or explains why there is none.
fn leadership(model: &Model, overview: &Overview) -> Line<'static> {
    let world = model.shown();
    let skin = &model.skin;
    let term = |term: u64| skin.span(Tone::Term(term), format!("term {term}"));
    if let Some(leader) = overview.leader.and_then(|slot| world.node(slot)) {
        return Line::from(vec![
            skin.span(Tone::Good, format!("{} ", skin.glyphs.leader)),
            skin.span(Tone::Title, world.short_name(&leader.name, NAME_CELLS_MAX)),
            Span::raw(" leads "),
            term(overview.term.0),
        ]);
    }
    let candidates = world.nodes.iter().filter_map(Node::live_status).filter(|status| status.role() == Role::Candidate);
    let lost = world.leadership.lost.map(|lost| format!(" for {}", format_span_ms(world.age_ms(lost.unix_ms))));
    match candidates.map(|status| status.term).max() {
        Some(contested) => Line::from(vec![Span::raw("election for "), term(contested)]),
        None if overview.term.0 == 0 => "no leader yet".into(),
        None if world.live() == 0 => Line::from(vec![Span::raw("last seen in "), term(overview.term.0)]),
        None if !overview.stale.is_empty() => "no leader with a majority".into(),
        None => Line::from(vec![term(overview.term.0), Span::raw(format!(", no leader{}", lost.unwrap_or_default()))]),
    }
}

/// Describes how many nodes are working together, and how many more failures the cluster can survive.
fn quorum(model: &Model, overview: &Overview) -> Vec<Item> {
    let skin = &model.skin;
    let have = overview.votes.have;
    let of = overview.network.seats(overview.votes);
    let needed = overview.votes.needed();
    // If no node answers, we know nothing about the quorum.
    if model.shown().live() == 0 {
        return Vec::new();
    }
    // The first election waits for all members, and there is no quorum to lose until then.
    if overview.term.0 == 0 {
        let up = overview.network.voters.count(|voter| overview.up(voter)).have.max(model.shown().live());
        let of = of.max(model.shown().members());
        let verb = if of == 1 { "is" } else { "are" };
        return vec![item(Side::Left, 2, format!("{up} of {} {verb} up", values::count(of, "node")))];
    }
    let world = model.shown();
    let conflicts =
        |node: &&Node| node.live() && difference(world, overview, node).is_some_and(|own| own.conflicting > 0);
    let to_repair = if world.repair().is_some() { world.nodes.iter().filter(conflicts).count().max(1) } else { 0 };
    let (tone, margin) = if !overview.network.has_quorum() {
        (Tone::Bad, format!(", needs {needed}"))
    } else if to_repair > 0 {
        (Tone::Plain, format!(", {} to repair", values::count(to_repair, "log")))
    } else if overview.network.has_spare_vote() {
        // With partial cuts, the leader may have no vote to spare although another node could take over.
        let spare = overview.network.spare_votes().unwrap_or(0).min(have.saturating_sub(needed));
        (Tone::Plain, if spare > 0 { format!(", can lose {spare}") } else { String::new() })
    } else if !overview.network.takes_submits() {
        (Tone::Bad, ", too few can take submits".to_owned())
    } else {
        // A cluster of one or two nodes never has a vote to spare.
        let is_whole = have >= of && overview.network.short_voters().next().is_none();
        (if is_whole { Tone::Plain } else { Tone::Warn }, ", one more failure stops it".to_owned())
    };
    // A warning about the quorum stays on a narrow screen longer than good news does.
    let (margin_tone, margin_weight) = if tone == Tone::Plain { (Tone::Dim, 5) } else { (tone, 3) };
    vec![
        item(Side::Left, 2, skin.span(tone, format!("{have} of {}", values::count(of, "node")))),
        item(Side::Attached, margin_weight, skin.span(margin_tone, margin)),
    ]
}

/// Names the cluster and the user. A context's name is never dropped, since it may be the only way to tell production
/// from a test cluster.
fn identity_items(model: &Model) -> Vec<Item> {
    let skin = &model.skin;
    let name = |name: &str| format!(" {}", fit(name, width(name).min(CLUSTER_CELLS_MAX), false));
    let mut items = vec![match &model.context {
        Some(context) => item(Side::Right, 0, skin.span(Tone::Title, name(context))),
        // A cluster with users is not just a demo, so its name gets a higher priority.
        None if model.user.is_some() => item(Side::Right, 2, skin.span(Tone::Dim, name(&model.shown().cluster_id))),
        None => item(Side::Right, 6, skin.span(Tone::Dim, name(&model.shown().cluster_id))),
    }];
    if let Some((user, roles)) = &model.user {
        items.push(item(Side::Right, 3, format!(" {user} ({})", role_list(roles))));
    }
    if model.read_only {
        items.push(item(Side::Right, 2, " read-only"));
    }
    if model.recording.is_some() {
        items.push(item(Side::Right, 0, skin.span(Tone::Bad, " REC")));
    }
    items
}

/// Shows whether the screen is live or in the past, and as of what time.
fn time_items(model: &Model, overview: &Overview, is_wide: bool) -> Vec<Item> {
    let world = model.shown();
    let skin = &model.skin;
    let glyphs = &skin.glyphs;
    let chip = |text: String| vec![item(Side::Right, 0, Span::styled(format!(" {text} "), skin.solid(Tone::Plain)))];
    if let Some(playback) = &model.playback {
        let mark = if playback.playing || model.goal().is_some() { glyphs.right } else { glyphs.paused };
        let speed = match (playback.playing, playback.is_replaying()) {
            (true, true) => " slowly".to_owned(),
            (true, false) => format!(" {}", playback.speed()),
            (false, _) => String::new(),
        };
        return chip(match &model.source {
            Source::Cluster => format!("{mark} PAST{speed} {}", skin.zone.stamp(playback.shown_ms())),
            Source::Recording => format!("{mark} REPLAY{speed} {}", skin.zone.stamp(playback.shown_ms())),
            Source::Simulation(run) => {
                let seed = run.of.seed;
                let ms = world.now.run_ms;
                format!("{mark} SIM seed {seed}{speed} {}.{:03}s", ms / 1000, ms % 1000)
            }
        });
    }
    if world.live() == 0 {
        return Vec::new();
    }
    let speed = match model.clock.speed_percent {
        percent if percent == ClusterClock::NORMAL_SPEED || model.clock.mode == Mode::Following => String::new(),
        percent => format!(" {}x", f64::from(percent) / f64::from(ClusterClock::NORMAL_SPEED)),
    };
    if model.is_time_stopped() {
        let word = if world.is_clock_confirmed() { "TIME STOPPED" } else { "stopping" };
        return chip(format!("{} {word}{speed}", glyphs.paused));
    }
    let mut items = Vec::new();
    // Skip nodes that are down for everyone, since the quorum already accounts for them.
    let is_unreachable = |node: &Node| !node.live() && !world.has_left(node) && !world.is_down(overview, node);
    if world.nodes.iter().any(is_unreachable) {
        let seen = world.live().min(world.members());
        items.push(item(Side::Right, 2, skin.span(Tone::Warn, format!(" console sees {seen} of {}", world.members()))));
    }
    let live = vec![skin.span(Tone::Good, format!(" {}", glyphs.live)), Span::raw(format!(" LIVE{speed}"))];
    items.push(item(Side::Right, 0, live));
    if let Some(at_ms) = world.nodes.iter().filter_map(Node::live_status).map(|status| status.at_ms).max() {
        // An idle cluster's screen is not redrawn until something changes, so say that the time is not ticking.
        let prefix = if model.tick_interval().is_none() { "as of " } else { "" };
        let zone = if is_wide { format!(" {}", skin.zone.name(at_ms)) } else { String::new() };
        items.push(item(Side::Right, 6, skin.span(Tone::Dim, format!("{prefix}{}{zone}", skin.zone.clock(at_ms)))));
    }
    items.push(item(Side::Right, 0, ""));
    items
}
