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
        is_highlighted,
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
fn state_name(state: State) -> String {
    if state >= State::NoQuorum { state.to_string().to_uppercase() } else { state.to_string() }
}

/// Counts the groups in each state, for the header. The brief form has only the two worst states.
pub(crate) fn summary(model: &Model, groups: &[Group], brief: bool) -> Line<'static> {
    let states = groups.chunk_by(|a, b| a.state == b.state).take(if brief { 2 } else { usize::MAX });
    let states = states.map(|same| {
        vec![model.skin.span(
            same.iter().map(tone).find(|tone| *tone != Tone::Good).unwrap_or(Tone::Plain),
            format!("{} {}", same.len(), state_name(same[0].state)),
        )]
    });
    [vec![Span::raw(format!("{} groups: ", groups.len()))], states.collect::<Vec<_>>().join(&Span::raw(", "))]
        .concat()
        .into()
}

pub(crate) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let groups = &overview.groups;
    let glyphs = &model.skin.glyphs;
    let nodes: Vec<&Node> = world.nodes.iter().filter(|node| !world.has_left(node)).collect();
    let name_width = nodes.iter().map(|node| width(&node.name)).max().unwrap_or_default().clamp(2, 12);
    let fits = nodes.len() + COMPACT_ROWS <= canvas.height() && name_width + groups.len() + 4 <= canvas.width();
    let is_compact = groups.len() >= COMPACT_FROM && fits && !model.zoom;
    let hidden = if is_compact { 0 } else { (groups.len() + 3).saturating_sub(canvas.height()) };
    let more = if hidden > 0 { format!(", {hidden} more") } else { String::new() };
    let keys = ["group-up", "group-down"].map(|name| model.keys.label(name)).join(" ");
    let legend = format!("{} leader  o follower  {} missing  + new   {keys} select{more}", glyphs.leader, glyphs.down);
    let mut canvas = canvas.frame(Pane::Groups.title(), Tone::Dim, &legend);
    if is_compact {
        canvas.lines(compact(model, groups, &nodes, name_width));
    } else {
        table(model, groups, &nodes, name_width, canvas);
    }
}

/// Returns the symbol for a node's part in a group: none, missing, leader, new replica or follower.
fn replica_symbol(model: &Model, group: &Group, node: &Node) -> (&'static str, Tone) {
    let glyphs = &model.skin.glyphs;
    match node.id.filter(|id| group.uses(*id)) {
        None => (glyphs.missing, Tone::Dim),
        Some(id) if group.missing.contains(&id) || !node.live() => (glyphs.down, Tone::Bad),
        Some(id) if group.leader == Some(id) => (glyphs.leader, Tone::Good),
        Some(id) if !group.replicas.contains(&id) => ("+", Tone::Focus),
        Some(_) => ("o", Tone::Plain),
    }
}

pub(crate) fn replica_and_leader_counts(groups: &[Group], node: &Node) -> [usize; 2] {
    let hosted = || groups.iter().filter(|group| node.id.is_some_and(|id| group.replicas.contains(&id)));
    [hosted().count(), hosted().filter(|group| group.leader == node.id).count()]
}

fn table(model: &Model, groups: &[Group], nodes: &[&Node], name_width: usize, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let skin = &model.skin;
    let max_width = canvas.width().saturating_sub(TABLE_CELLS);
    let cell = (max_width / nodes.len().max(1)).min(name_width + 2);
    // If there is no room for a column per node, each row lists its replicas by name.
    let has_columns = cell > name_width;
    let name = |node: &&Node| {
        skin.span(
            if is_highlighted(model, node) { Tone::Cursor } else { Tone::Title },
            fit(&model.shown().short_name(&node.name, name_width), cell, true),
        )
    };
    let head = if has_columns {
        nodes.iter().map(name).collect()
    } else {
        vec![skin.span(Tone::Dim, fit(" replicas", max_width, false))]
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
    for (index, group) in shown.iter().enumerate() {
        canvas.hit(1 + index, 0..usize::MAX, Hit::Group(group.id));
    }
    canvas.below(1).list(shown.len(), shown.iter().position(|group| group.id == world.group()), |index| {
        let group = shown[index];
        let mut row = vec![skin.span(Tone::Title, fit(&format!(" {}", group.id), 5, false))];
        let marks = nodes.iter().map(|node| (node, replica_symbol(model, group, node)));
        if has_columns {
            row.extend(marks.map(|(_, (mark, tone))| skin.span(tone, fit(mark, cell, true))));
        } else {
            let used = marks.filter(|(node, _)| node.id.is_some_and(|id| group.uses(id)));
            let replicas: String = used
                .map(|(node, (mark, _))| {
                    format!(" {mark} {:<name_width$} ", model.shown().short_name(&node.name, name_width))
                })
                .collect();
            row.push(Span::raw(fit(&replicas, max_width, false)));
        }
        let reachable = group.network.best_connected_voters().len();
        let detail = match (group.state, group.moving) {
            (State::NoQuorum, _) => format!("{reachable} of {}", group.network.voters.current.len()),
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
        row.push(skin.span(tone(group), format!("{} {detail}", state_name(group.state))));
        row
    });
    // Below the table, total each node's replicas and the groups that it leads.
    if !has_columns {
        return;
    }
    for (index, label) in ["has", "leads"].into_iter().enumerate() {
        let sums: String =
            nodes.iter().map(|node| format!("{:>cell$}", replica_and_leader_counts(groups, node)[index])).collect();
        canvas.text(1 + shown.len() + index, Tone::Dim, &format!(" {label:<5}{sums}"));
    }
}

/// Returns the lines of the compact form, in which each group's number is written vertically.
fn compact(model: &Model, groups: &[Group], nodes: &[&Node], name_width: usize) -> Vec<Line<'static>> {
    let skin = &model.skin;
    let line = |label: &str, cell: &dyn Fn(&Group) -> Span<'static>, end: String| {
        let cursor = |group: &Group| match group.id == model.shown().group() {
            true => cell(group).patch_style(skin.style(Tone::Cursor)),
            false => cell(group),
        };
        let label = skin.span(Tone::Title, format!(" {} ", fit(label, name_width, false)));
        Line::from_iter([label].into_iter().chain(groups.iter().map(cursor)).chain([skin.span(Tone::Dim, end)]))
    };
    let digit =
        |group: &Group, index: usize| skin.span(tone(group), format!("{:>2}", group.id.0)[index..=index].to_owned());
    let head =
        [line("", &|group| digit(group, 0), String::new()), line("g", &|group| digit(group, 1), " has leads".into())];
    let rows = nodes.iter().map(|node| {
        let [has, leads] = replica_and_leader_counts(groups, node);
        let mark = |group: &Group| {
            let (mark, tone) = replica_symbol(model, group, node);
            skin.span(tone, mark)
        };
        line(&model.shown().short_name(&node.name, name_width), &mark, format!("{has:>4}{leads:>6}"))
    });
    head.into_iter().chain(rows).collect()
}
