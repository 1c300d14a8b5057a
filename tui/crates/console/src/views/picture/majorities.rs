//! Draws the two groups of a joint membership. Each counts the voters that have confirmed the entry `old+new`, and turns
//! green on its own.

use raftdeck_cluster::{health::quorum::Nodes, world::joint::Joint};
use raftdeck_text::tone::Tone;
use ratatui::layout::{Margin, Rect};

use crate::{
    model::Model,
    style::theme::Surface,
    views::widgets::canvas::{Canvas, Line, Span},
};

const NAME_CELLS: usize = 6;

pub(super) fn draw(model: &Model, joint: &Joint, areas: &[Rect], canvas: &mut Canvas<'_>) {
    let groups = [("OLD", &joint.voters.outgoing), ("NEW", &joint.voters.current)];
    for ((name, voters), area) in groups.into_iter().zip(areas) {
        draw_group(model, joint, (name, voters), canvas.region(*area));
    }
}

fn draw_group(model: &Model, joint: &Joint, (name, voters): (&str, &Nodes), mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let count = joint.count(voters);
    let (tone, mark) =
        if count.is_majority() { (Tone::Good, skin.glyphs.good) } else { (Tone::Warn, skin.glyphs.waiting) };
    canvas.border(skin.glyphs.border, skin.shade(tone, 70));
    let needs = format!(" needs {} of {} ", count.needed(), count.of);
    let titles = [format!(" {name} VOTERS "), format!(" {name} ")];
    if let Some(title) = titles.into_iter().find(|title| title.len() + needs.len() + 4 <= canvas.width()) {
        canvas.overlay(2, 0, skin.strong(tone, title).into());
    }
    canvas.overlay_right(2, 0, skin.span(Tone::Dim, needs).into());

    let mut inside = canvas.region(canvas.area.inner(Margin::new(1, 1)));
    let rows = inside.height();
    inside.overlay_centred(usize::from(rows > 4), chips(model, joint, voters, inside.width()));
    let verb = if count.have == 1 { "has" } else { "have" };
    let count_row = if rows > 2 { rows - 2 } else { 1 };
    inside.overlay_centred(count_row, skin.strong(tone, format!("{mark} {} {verb} confirmed", count.have)).into());
    let missing = count.needed().saturating_sub(count.have);
    let rest = if missing == 0 { "a majority".to_owned() } else { format!("waiting for {missing} more") };
    inside.overlay_centred(count_row + 1, skin.span(Tone::Dim, rest).into());
}

/// Returns a chip for each voter, in the widest form that fits.
fn chips(model: &Model, joint: &Joint, voters: &Nodes, cells: usize) -> Line<'static> {
    let world = model.shown();
    let skin = &model.skin;
    let forms: [fn(&str, &str) -> String; 3] =
        [|mark, name| format!(" {mark} {name} "), |mark, name| format!("{mark}{name}"), |mark, _| mark.to_owned()];
    let line = |form: fn(&str, &str) -> String| {
        let mut line = Line::default();
        for voter in voters {
            let (mark, style) = match joint.confirmed.contains(voter) {
                true => (skin.glyphs.live, skin.style(Tone::Title).patch(skin.tint(Tone::Good, 32))),
                false => (skin.glyphs.waiting, skin.style(Tone::Dim).patch(skin.surface(Surface::Card))),
            };
            if line.width() > 0 {
                line.push_span(" ");
            }
            line.push_span(Span::styled(form(mark, &world.short_name(&world.name(*voter), NAME_CELLS)), style));
        }
        line
    };
    forms.into_iter().map(line).find(|line| line.width() <= cells).unwrap_or_default()
}
