//! The palette (`:` and `?`): finds every action by a few letters of its name, and runs commands with an argument.
//!
//! Both are the same list; `?` also shows all keys and a legend. A text with a space in it is a command with an argument,
//! such as `kill n3`.
//!
//! Law: Enter runs only what was named, in full or by its beginning, or selected with the arrows. A row that merely contains
//! the typed letters is shown and not run: it may be one that changes the cluster.

use crossterm::event::{KeyCode, KeyEvent};

use super::{
    actions,
    command_line::{run, usages},
    commands, fuzzy,
};
use crate::model::{Dialog, Model, Palette, keymap::Row, msg::Effect, text_field::Field};

/// Returns the rows that match the typed text, best first; all rows in the order of the table if nothing is typed. Rows that
/// cannot be used now are left out.
pub(crate) fn rows<'a>(model: &'a Model, palette: &Palette) -> Vec<&'a Row> {
    let typed = palette.field.text();
    let usable = model.keys.rows.iter().filter(|row| !(row.binding.action.changes_cluster() && model.read_only));
    let mut found: Vec<(i32, &Row)> = usable
        .filter_map(|row| {
            let by_name = fuzzy::score(&typed, row.binding.name).map(|score| score + 1000);
            by_name.or_else(|| fuzzy::score(&typed, row.binding.help)).map(|score| (score, row))
        })
        .collect();
    if !typed.trim().is_empty() {
        found.sort_by_key(|(score, _)| std::cmp::Reverse(*score));
    }
    found.into_iter().map(|(_, row)| row).collect()
}

/// Returns the highlighted row: the one that Enter would run.
pub(crate) fn highlighted(model: &Model, palette: &Palette) -> Option<usize> {
    let row = chosen(model, palette).ok().flatten()?;
    rows(model, palette).iter().position(|shown| shown.binding.name == row.binding.name)
}

/// Returns the name that Tab completes to: that of the best row, else that of a command with an argument.
fn completion(model: &Model, palette: &Palette) -> Option<&'static str> {
    let typed = palette.field.text().trim().to_lowercase();
    let row = rows(model, palette).get(palette.at).map(|row| row.binding.name);
    let beginning = row.filter(|name| palette.is_selected || name.starts_with(&typed));
    beginning.or_else(|| usages().map(|(name, _)| name).find(|name| name.starts_with(&typed))).or(row)
}

/// Returns what Enter runs: the row that was selected, the row whose full name was typed, or the only row that starts with the
/// typed text. Without text, nothing.
fn chosen<'a>(model: &'a Model, palette: &Palette) -> Result<Option<&'a Row>, String> {
    let typed = palette.field.text().trim().to_lowercase();
    let row = rows(model, palette).get(palette.at).copied();
    if palette.is_selected {
        return Ok(row);
    }
    if typed.is_empty() {
        return Ok(None);
    }
    let name = if typed == "exit" { "quit" } else { &typed };
    if let Some(row) = model.keys.named(name) {
        return Ok(Some(row));
    }
    if let Some((name, takes)) = usages().find(|(with, _)| *with == name) {
        return Err(format!("{name} needs an argument: {takes}"));
    }
    let starts = |row: &&Row| row.binding.name.starts_with(name);
    let mut others = model.keys.rows.iter().filter(starts);
    let only = others.next().filter(|_| others.next().is_none());
    row.filter(starts).or(only).ok_or_else(|| format!("no such command: {typed}")).map(Some)
}

pub(crate) fn key(model: &mut Model, mut palette: Palette, key: &KeyEvent) -> Vec<Effect> {
    let highlighted = || highlighted(model, &palette);
    let selected = match key.code {
        KeyCode::Enter => {
            let typed = palette.field.text();
            let outcome = match (typed.trim().split_once(' '), chosen(model, &palette)) {
                (Some((name, word)), _) => run(model, name, word.trim()),
                (None, Ok(Some(row))) => return actions::by_name(model, row.binding),
                (None, Ok(None)) => Ok(Vec::new()),
                (None, Err(why)) => Err(why),
            };
            return commands::or_notify(model, outcome);
        }
        KeyCode::Up => Some(highlighted().map_or(0, |at| at.saturating_sub(1))),
        // The first step selects the first row, if none is highlighted yet.
        KeyCode::Down => Some(highlighted().map_or(0, |at| at + 1)),
        KeyCode::PageUp => Some(palette.at.saturating_sub(10)),
        KeyCode::PageDown => Some(palette.at + 10),
        _ => None,
    };
    if let Some(row) = selected {
        palette.at = row.min(rows(model, &palette).len().saturating_sub(1));
        palette.is_selected = true;
    } else if key.code == KeyCode::Tab {
        if let Some(name) = completion(model, &palette) {
            palette = Palette { field: Field::new(&format!("{name} ")), help: palette.help, ..Palette::default() };
        }
    } else if palette.field.key(key) {
        (palette.at, palette.is_selected) = (0, false);
    }
    model.dialog = Some(Dialog::Palette(palette));
    Vec::new()
}
