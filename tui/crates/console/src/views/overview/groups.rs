//! Draws the pane of Raft groups, least healthy group first. Each group normally has a row. If there are many groups,
//! we use a *compact form* instead, with a row for each node and one character per group.

use raftdeck_admin::groups::list::tone;
use raftdeck_cluster::{
    health::groups::{Group, State},
    world::{node::Node, overview::Overview},
};
use raftdeck_text::{cells::width, tone::Tone};

use crate::{
    model::{Hit, Model, view::Pane},
    style::text::{count, fit},
    views::{
        is_lit,
        widgets::canvas::{Canvas, Line, Span},
    },
};

/// Minimum number of groups for the compact form.
const COMPACT_FROM: usize = 30;

/// The rows that the compact form needs apart from the nodes: the frame, and two rows for the groups' digits.
const COMPACT_ROWS: usize = 4;

/// The width of a table row, excluding the node columns.
const TABLE_CELLS: usize = 49;

/// Returns a state's name, in capitals if the state is as bad as having no quorum.
fn word(state: State) -> String {
    if state >= State::NoQuorum { state.to_string().to_uppercase() } else { state.to_string() }
}

/// Counts the groups in each state, for the header. The brief form has only the two worst states.
pub(crate) fn summary(model: &Model, groups: &[Group], brief: bool) -> Line<'static> {
    let states = groups.chunk_by(|a, b| a.state == b.state).take(if brief { 2 } else { usize::MAX });
    let states = states.map(|same| {
        vec![model.skin.span(
            same.iter().map(tone).find(|tone| *tone != Tone::Good).unwrap_or(Tone::Plain),
            format!("{} {}", same.len(), word(same[0].state)),
        )]
    });
    [vec![Span::raw(format!("{} groups: ", groups.len()))], states.collect::<Vec<_>>().join(&Span::raw(", "))]
        .concat()
        .into()
}

pub(crate) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let (world, groups, glyphs) = (model.shown(), &overview.groups, &model.skin.glyphs);
    let nodes: Vec<&Node> = world.nodes.iter().filter(|node| !world.gone(node)).collect();
    let names = nodes.iter().map(|node| width(&node.name)).max().unwrap_or_default().clamp(2, 12);
    let fits = nodes.len() + COMPACT_ROWS <= canvas.height() && names + groups.len() + 4 <= canvas.width();
    let is_compact = groups.len() >= COMPACT_FROM && fits && !model.zoom;
    let hidden = if is_compact { 0 } else { (groups.len() + 3).saturating_sub(canvas.height()) };
    let more = if hidden > 0 { format!(", {hidden} more") } else { String::new() };
    let keys = ["group-up", "group-down"].map(|name| model.keys.label(name)).join(" ");
    let legend = format!("{} leader  o follower  {} missing  + new   {keys} select{more}", glyphs.leader, glyphs.down);
    let mut canvas = canvas.frame(Pane::Groups.title(), Tone::Dim, &legend);
    if is_compact {
        canvas.lines(compact(model, groups, &nodes, names));
    } else {
        table(model, groups, &nodes, names, canvas);
    }
}

/// Returns the symbol for a node's part in a group: none, missing, leader, new replica or follower.
fn replica(model: &Model, group: &Group, node: &Node) -> (&'static str, Tone) {
    let glyphs = &model.skin.glyphs;
    match node.id.filter(|id| group.uses(*id)) {
        None => (glyphs.missing, Tone::Dim),
        Some(id) if group.missing.contains(&id) || !node.live() => (glyphs.down, Tone::Bad),
        Some(id) if group.leader == Some(id) => (glyphs.leader, Tone::Good),
        Some(id) if !group.replicas.contains(&id) => ("+", Tone::Focus),
        Some(_) => ("o", Tone::Plain),
    }
}

/// Returns how many replicas a node has, and how many groups it leads.
pub(crate) fn sums(groups: &[Group], node: &Node) -> [usize; 2] {
    let own = || groups.iter().filter(|group| node.id.is_some_and(|id| group.replicas.contains(&id)));
    [own().count(), own().filter(|group| group.leader == node.id).count()]
}

fn table(model: &Model, groups: &[Group], nodes: &[&Node], names: usize, mut canvas: Canvas<'_>) {
    let (world, skin) = (model.shown(), &model.skin);
    let room = canvas.width().saturating_sub(TABLE_CELLS);
    let cell = (room / nodes.len().max(1)).min(names + 2);
    // If there is no room for a column per node, each row lists its replicas by name.
    let has_columns = cell > names;
    let name = |node: &&Node| {
        skin.span(
            if is_lit(model, node) { Tone::Cursor } else { Tone::Title },
            fit(&model.shown().short_name(&node.name, names), cell, true),
        )
    };
    let head = if has_columns {
        nodes.iter().map(name).collect()
    } else {
        vec![skin.span(Tone::Dim, fit(" replicas", room, false))]
    };
    canvas.line(
        0,
        [vec![skin.span(Tone::Dim, " group")], head, vec![skin.span(Tone::Dim, " term commit behind  jobs  state")]]
            .concat(),
    );
    // If not all groups fit, show the worst. The selected group takes the last row if it would otherwise be hidden.
    let mut shown: Vec<&Group> = groups.iter().take(canvas.height().saturating_sub(1)).collect();
    let selected = groups[shown.len()..].iter().find(|group| group.id == world.group());
    if let Some((last, selected)) = shown.last_mut().zip(selected) {
        *last = selected;
    }
    for (at, group) in shown.iter().enumerate() {
        canvas.hit(1 + at, 0..usize::MAX, Hit::Group(group.id));
    }
    canvas.below(1).list(shown.len(), shown.iter().position(|group| group.id == world.group()), |at| {
        let group = shown[at];
        let mut row = vec![skin.span(Tone::Title, fit(&format!(" {}", group.id), 5, false))];
        let marks = nodes.iter().map(|node| (node, replica(model, group, node)));
        if has_columns {
            row.extend(marks.map(|(_, (mark, tone))| skin.span(tone, fit(mark, cell, true))));
        } else {
            let used = marks.filter(|(node, _)| node.id.is_some_and(|id| group.uses(id)));
            let names: String = used
                .map(|(node, (mark, _))| format!(" {mark} {:<names$} ", model.shown().short_name(&node.name, names)))
                .collect();
            row.push(Span::raw(fit(&names, room, false)));
        }
        let share = group.network.strongest().len();
        let detail = match (group.state, group.moving) {
            (State::NoQuorum, _) => format!("{share} of {}", group.network.voters.current.len()),
            (_, Some((from, to))) => format!("{}->{}", world.name(from), world.name(to)),
            (_, None) => String::new(),
        };
        let behind = group.behind.map_or_else(|| "-".to_owned(), count);
        row.push(Span::raw(format!(
            "{:>5}{:>7}{behind:>7}{:>6}  ",
            group.term,
            count(group.commit),
            count(group.live_jobs)
        )));
        row.push(skin.span(tone(group), format!("{} {detail}", word(group.state))));
        row
    });
    // Below the table, total each node's replicas and the groups that it leads.
    for (at, label) in ["has", "leads"].into_iter().enumerate().filter(|_| has_columns) {
        let sums: String = nodes.iter().map(|node| format!("{:>cell$}", sums(groups, node)[at])).collect();
        canvas.text(1 + shown.len() + at, Tone::Dim, &format!(" {label:<5}{sums}"));
    }
}

/// Returns the lines of the compact form, in which each group's number is written vertically.
fn compact(model: &Model, groups: &[Group], nodes: &[&Node], names: usize) -> Vec<Line<'static>> {
    let skin = &model.skin;
    let line = |label: &str, cell: &dyn Fn(&Group) -> Span<'static>, end: String| {
        let cursor = |group: &Group| match group.id == model.shown().group() {
            true => cell(group).patch_style(skin.style(Tone::Cursor)),
            false => cell(group),
        };
        let label = skin.span(Tone::Title, format!(" {} ", fit(label, names, false)));
        Line::from_iter([label].into_iter().chain(groups.iter().map(cursor)).chain([skin.span(Tone::Dim, end)]))
    };
    let digit = |group: &Group, at: usize| skin.span(tone(group), format!("{:>2}", group.id.0)[at..=at].to_owned());
    let head =
        [line("", &|group| digit(group, 0), String::new()), line("g", &|group| digit(group, 1), " has leads".into())];
    let rows = nodes.iter().map(|node| {
        let [has, leads] = sums(groups, node);
        let mark = |group: &Group| {
            let (mark, tone) = replica(model, group, node);
            skin.span(tone, mark)
        };
        line(&model.shown().short_name(&node.name, names), &mark, format!("{has:>4}{leads:>6}"))
    });
    head.into_iter().chain(rows).collect()
}
