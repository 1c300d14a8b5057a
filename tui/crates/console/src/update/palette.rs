//! The palette (`:` and `?`): finds any action or CLI command (*verb*) from a few letters of its name, and runs command
//! lines.
//!
//! Both keys open the same list. `?` shows only the key bindings, those of the current view first, and adds a legend.
//! Text that contains a space is treated as a command line, such as `kill n3`.
//!
//! Invariant: Enter only runs an entry that was named in full or by a prefix, or selected with the arrow keys. An entry
//! that merely contains the typed letters is shown but not run, since it might change the cluster.

use crossterm::event::{KeyCode, KeyEvent};

use super::{actions, command_line, commands, fuzzy};
use crate::model::{Dialog, Model, Palette, bindings::When, keymap::BoundKeys, msg::Effect, text_field::Field};

/// After `:`, these names mean the CLI verbs rather than the key bindings of the same name.
const VERBS_FIRST: [&str; 3] = ["up", "down", "suspend"];

const HISTORY_MAX: usize = 200;
const PAGE_ROWS: usize = 10;

/// Extra search words for actions whose name and help text lack them.
const SYNONYMS: [(&str, &str); 21] = [
    ("cut", "partition isolate disconnect network split brain"),
    ("cut-one-way", "partition asymmetric network"),
    ("heal", "partition reconnect repair undo fix"),
    ("kill", "crash stop failover"),
    ("restart", "revive reboot recover"),
    ("submit", "enqueue send create new"),
    ("link", "latency slow network drop packet"),
    ("freeze", "hang"),
    ("transfer", "promote step down failover"),
    ("filter", "search find grep"),
    ("cluster", "overview dashboard home"),
    ("history", "incidents timeline episodes"),
    ("log", "logs"),
    ("schedules", "cron periodic"),
    ("errors", "dead letter failures"),
    ("failed", "dead letter"),
    ("problems", "alerts health wrong"),
    ("pause", "rewind past history"),
    ("dump", "screenshot export"),
    ("theme", "colors colours background"),
    ("quit", "exit leave"),
];

/// How an entry matches the typed text, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Help,
    LettersOfName(i32),
    Synonym,
    StartOfName(i32),
}

/// Returns how well the entry matches the typed text, or `None` if it does not match.
fn match_quality(typed: &str, entry: &Entry<'_>) -> Option<Match> {
    let typed = typed.trim().to_lowercase();
    let has_all_words = |text: &str| {
        typed
            .split_whitespace()
            .all(|wanted| text.split(|c: char| !c.is_alphanumeric()).any(|word| word.starts_with(wanted)))
    };
    let synonyms = SYNONYMS.iter().find(|(name, _)| *name == entry.name).map_or("", |(_, words)| words);
    match fuzzy::score(&typed, entry.name) {
        Some(score) if entry.name.starts_with(&typed) => Some(Match::StartOfName(score)),
        _ if has_all_words(synonyms) => Some(Match::Synonym),
        Some(score) => Some(Match::LettersOfName(score)),
        None => has_all_words(&format!("{} {synonyms}", entry.help.to_lowercase())).then_some(Match::Help),
    }
}

/// A palette entry: either an action with its binding, or the first word of a command line.
#[derive(Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) name: &'a str,
    pub(crate) help: String,
    pub(crate) row: Option<&'a BoundKeys>,
}

/// Returns the allowed entries that match the typed text, best first.
pub(crate) fn entries<'a>(model: &'a Model, palette: &Palette) -> Vec<Entry<'a>> {
    let typed = palette.field.text();
    let context = model.key_context();
    let mut rows = Vec::from_iter(model.keys.rows.iter().filter(|row| model.allows(row.binding.action)));
    rows.retain(|row| palette.help || !VERBS_FIRST.contains(&row.binding.name));
    // Put the bindings that are active here first, and among them the specific ones before the global ones.
    rows.sort_by_key(|row| (!row.binding.when.is_active_in(context), row.binding.when == When::Always));
    let mut all = Vec::from_iter(rows.into_iter().map(|row| Entry {
        name: row.binding.name,
        help: row.binding.help.into(),
        row: Some(row),
    }));
    if !palette.help {
        let verbs = model
            .verbs
            .all()
            .filter(|verb| model.verbs.named(verb.get_name()).is_none_or(|verb| model.check_verb(verb).is_ok()));
        let verbs = verbs.map(|verb| (verb.get_name(), verb.get_about().map(ToString::to_string).unwrap_or_default()));
        let own = command_line::CONSOLE_COMMANDS.map(|(name, _, description)| (name, description.to_owned()));
        all.extend(own.into_iter().chain(verbs).map(|(name, help)| Entry { name, help, row: None }));
        // Keep only the first entry of each name.
        let mut names = std::collections::BTreeSet::new();
        all.retain(|entry| names.insert(entry.name));
    }
    if typed.trim().is_empty() {
        return all;
    }
    all.retain(|entry| match_quality(&typed, entry).is_some());
    all.sort_by_cached_key(|entry| std::cmp::Reverse(match_quality(&typed, entry)));
    all
}

/// Returns the index of the highlighted entry. That is the selected entry, or else the entry whose full name was typed,
/// or else the best match if it is an action that starts with the typed text.
pub(crate) fn highlighted(palette: &Palette, entries: &[Entry<'_>]) -> Option<usize> {
    let typed = palette.field.text().trim().to_lowercase();
    if palette.is_selected {
        return Some(palette.selected).filter(|index| *index < entries.len());
    }
    if let Some(index) = entries.iter().position(|entry| entry.name == typed) {
        return Some(index);
    }
    let best = entries.first()?;
    let is_prefix_of_action = best.row.is_some() && !typed.is_empty() && best.name.starts_with(&typed);
    is_prefix_of_action.then_some(0)
}

/// Handles Enter: runs the chosen action, or else runs the text as a command line.
fn enter(model: &mut Model, palette: &Palette) -> Result<Vec<Effect>, String> {
    let line = palette.field.text().trim().to_owned();
    let name = if line == "exit" { "quit".into() } else { line.to_lowercase() };
    let entries = entries(model, palette);
    let is_command_line = !palette.is_selected && line.contains(' ');
    let chosen = if is_command_line { None } else { highlighted(palette, &entries).map(|index| &entries[index]) };
    // A disallowed action has no entry. Look it up by name anyway, so that the operator learns why it is refused.
    let is_listed = chosen.is_some_and(|entry| entry.name == name);
    let needs_lookup = !is_listed && !palette.is_selected && !VERBS_FIRST.contains(&&*name);
    let named = if needs_lookup { model.keys.named(&name) } else { None };
    let binding = named.or(chosen.and_then(|entry| entry.row)).map(|row| row.binding);
    // A selected command may need arguments, so put its name in the field rather than running it.
    if let Some(verb) = chosen.filter(|entry| entry.row.is_none() && palette.is_selected) {
        model.dialog =
            Some(Dialog::Palette(Palette { field: Field::new(&format!("{} ", verb.name)), ..Palette::default() }));
        return Ok(Vec::new());
    }
    // Add the line to the history, replacing any earlier copy.
    let line = binding.map_or(line, |binding| binding.name.to_owned());
    if !line.is_empty() && !palette.help {
        model.command_history.retain(|before| *before != line);
        model.command_history.push(line.clone());
        model.command_history.drain(..model.command_history.len().saturating_sub(HISTORY_MAX));
    }
    match binding {
        Some(binding) => Ok(actions::run_by_name(model, binding)),
        None if line.is_empty() => Ok(Vec::new()),
        None => command_line::run(model, &line),
    }
}

pub(crate) fn key(model: &mut Model, mut palette: Palette, key: &KeyEvent) -> Vec<Effect> {
    if key.code == KeyCode::Enter {
        let outcome = enter(model, &palette);
        return commands::effects_or_warn(model, outcome);
    }
    let line = palette.field.text();
    let entries = if line.contains(' ') && !palette.help { Vec::new() } else { entries(model, &palette) };
    let highlighted = highlighted(&palette, &entries);
    let last = entries.len().saturating_sub(1);
    let with_text = |text: &str| Palette { field: Field::new(text), help: palette.help, ..Palette::default() };
    let recall = |index: usize| {
        model
            .command_history
            .get(index)
            .map_or(with_text(""), |line| Palette { recalled: Some(index), ..with_text(line) })
    };
    let select =
        |index: usize| Palette { selected: index.min(last), is_selected: !entries.is_empty(), ..palette.clone() };
    // Up on an empty line enters the history, and the arrows then move through it. Otherwise they select an entry.
    palette = match (key.code, palette.recalled) {
        (KeyCode::Up, Some(index)) => recall(index.saturating_sub(1)),
        (KeyCode::Down, Some(index)) => recall(index + 1),
        (KeyCode::Up, None) if !palette.is_selected && !palette.help && line.is_empty() => {
            recall(model.command_history.len().saturating_sub(1))
        }
        (KeyCode::Up, None) => highlighted.map_or(palette.clone(), |index| select(index.saturating_sub(1))),
        (KeyCode::Down, None) => select(highlighted.map_or(0, |index| index + 1)),
        (KeyCode::PageUp, _) => select(palette.selected.saturating_sub(PAGE_ROWS)),
        (KeyCode::PageDown, _) => select(palette.selected + PAGE_ROWS),
        (KeyCode::Tab, _) if line.contains(' ') => {
            with_text(&command_line::hints(model, &line).complete(&line).unwrap_or(line))
        }
        (KeyCode::Tab, _) => entries
            .get(highlighted.unwrap_or_default())
            .map_or(palette.clone(), |entry| with_text(&format!("{} ", entry.name))),
        _ => match palette.field.key(key) {
            true => Palette { field: palette.field, help: palette.help, ..Palette::default() },
            false => palette,
        },
    };
    model.dialog = Some(Dialog::Palette(palette));
    Vec::new()
}
