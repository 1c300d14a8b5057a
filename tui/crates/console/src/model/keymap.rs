//! The active key bindings, which are the defaults plus the config file's overrides, and the names of keys.

use std::fmt;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use raftdeck_admin::command::verbs::Verbs;

use super::{
    bindings::{ALL, Action, Binding, KeyContext, When},
    view::View,
};

/// A key with its modifiers: `K`, `space`, `ctrl-l`, `f1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    code: KeyCode,
    control: bool,
}

const NAMED: [(&str, KeyCode); 16] = [
    ("space", KeyCode::Char(' ')),
    ("enter", KeyCode::Enter),
    ("esc", KeyCode::Esc),
    ("tab", KeyCode::Tab),
    ("shift-tab", KeyCode::BackTab),
    ("up", KeyCode::Up),
    ("down", KeyCode::Down),
    ("left", KeyCode::Left),
    ("right", KeyCode::Right),
    ("pgup", KeyCode::PageUp),
    ("pgdn", KeyCode::PageDown),
    ("home", KeyCode::Home),
    ("end", KeyCode::End),
    ("del", KeyCode::Delete),
    ("ins", KeyCode::Insert),
    ("backspace", KeyCode::Backspace),
];

impl Key {
    pub(crate) fn parse(text: &str) -> Result<Key, String> {
        let (control, name) = text.strip_prefix("ctrl-").map_or((false, text), |rest| (true, rest));
        let function = || name.strip_prefix('f')?.parse().ok().filter(|n| (1..=12).contains(n)).map(KeyCode::F);
        let named = NAMED.iter().find(|(word, _)| *word == name).map(|(_, code)| *code);
        let mut chars = name.chars();
        let single = match (chars.next(), chars.next()) {
            (Some(c), None) if !c.is_control() && c != ' ' => Some(KeyCode::Char(c)),
            _ => None,
        };
        match named.or_else(function).or(single) {
            Some(code) => Ok(Key { code, control }),
            None => Err(format!(
                "{text:?} is not a key: expected a character, ctrl-x, f1, space, enter, esc, tab, up, pgdn, .."
            )),
        }
    }

    pub(crate) fn event(self) -> KeyEvent {
        KeyEvent::new(self.code, if self.control { KeyModifiers::CONTROL } else { KeyModifiers::NONE })
    }

    /// Converts a terminal event to a key. Returns `None` if a modifier other than Ctrl or Shift is held.
    fn from_event(event: &KeyEvent) -> Option<Key> {
        // Shift is part of the character itself; some terminals report it as well. No key uses Alt.
        let held = event.modifiers.difference(KeyModifiers::SHIFT);
        let control = held == KeyModifiers::CONTROL;
        (control || held.is_empty()).then_some(Key { code: event.code, control })
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.control {
            f.write_str("ctrl-")?;
        }
        match (NAMED.iter().find(|(_, code)| *code == self.code), self.code) {
            (Some((name, _)), _) => f.write_str(name),
            (None, KeyCode::Char(c)) => write!(f, "{c}"),
            (None, KeyCode::F(n)) => write!(f, "f{n}"),
            (None, other) => write!(f, "{other:?}"),
        }
    }
}

/// A binding and the keys currently assigned to it.
#[derive(Clone, Debug)]
pub(crate) struct BoundKeys {
    pub(crate) binding: &'static Binding,
    pub(crate) keys: Vec<Key>,
}

impl BoundKeys {
    /// Returns the name of the first key, or an empty string if the binding has no key.
    pub(crate) fn label(&self) -> String {
        self.keys.first().map(Key::to_string).unwrap_or_default()
    }

    pub(crate) fn labels(&self) -> String {
        self.keys.iter().map(Key::to_string).collect::<Vec<_>>().join(" ")
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Keymap {
    pub(crate) rows: Vec<BoundKeys>,
}

impl Default for Keymap {
    fn default() -> Keymap {
        let keys = |binding: &Binding| binding.keys.iter().map(|k| Key::parse(k).expect("the default keys are valid"));
        Keymap { rows: ALL.iter().map(|binding| BoundKeys { binding, keys: keys(binding).collect() }).collect() }
    }
}

impl Keymap {
    pub(crate) fn named(&self, name: &str) -> Option<&BoundKeys> {
        self.rows.iter().find(|row| row.binding.name == canonical_name(name))
    }

    /// Returns the name of the action's first key, or an empty string if the action has no key.
    pub(crate) fn label(&self, name: &str) -> String {
        self.named(name).map(BoundKeys::label).unwrap_or_default()
    }

    /// Returns the binding of a key in this context, even if its action is currently disabled.
    pub(crate) fn find(&self, event: &KeyEvent, context: KeyContext) -> Option<&BoundKeys> {
        self.bindings_of(event).find(|row| row.binding.when.is_active_in(context))
    }

    /// Returns all bindings of a key, in any context.
    pub(crate) fn bindings_of(&self, event: &KeyEvent) -> impl Iterator<Item = &BoundKeys> {
        let key = Key::from_event(event);
        self.rows.iter().filter(move |row| key.is_some_and(|key| row.keys.contains(&key)))
    }

    /// Returns a hint that tells the operator where to go to use a binding that is not active here.
    pub(crate) fn unavailable_hint(&self, name: &str, when: When, context: KeyContext) -> String {
        match when {
            When::NodeWithoutProblems if context.has_problems => {
                format!("Type :{name}: its key means something else here")
            }
            When::NodeWithoutProblems => self.unavailable_hint(name, When::Node, context),
            When::Node if context.view == View::Cluster => {
                format!("Press {} to end the zoom: {name} works next to the nodes", self.label("zoom"))
            }
            When::List(list) if View::containing(list).lists().next() != Some(list) => {
                format!("Open :{}: {name} works there", list.name)
            }
            When::In(_) | When::Node | When::List(_) => {
                let view = if let When::List(list) = when { list.view } else { when.name() };
                format!("Press {} for {}: {name} works there", self.label(view), when.name())
            }
            When::AwayFromPicture => format!("Type :{name}: its key means something else here"),
            When::Problems => format!("{name} works on a problem: press {}", self.label("problems")),
            When::Lists => format!("{name} works in lists"),
            When::Pane(pane) => {
                format!("Press {} until {} is selected: {name} works there", self.label("pane"), pane.title())
            }
            When::Always => format!("{name} works everywhere"),
        }
    }

    /// Assigns `keys` to all bindings called `name`. If another binding already uses one of the keys in the same place,
    /// that binding loses the key, provided `yields` returns true for it. Otherwise, returns an error.
    pub(crate) fn set(&mut self, name: &str, keys: &[Key], yields: impl Fn(&Binding) -> bool) -> Result<(), String> {
        let name = canonical_name(name);
        let mut conditions =
            Vec::from_iter(self.rows.iter().filter(|row| row.binding.name == name).map(|row| row.binding.when));
        // Some lists repeat an action of the cluster view under the same name. Set those repeats aside (every list
        // binding but the first match): they never cause a conflict, and only get the keys that are free.
        let repeats =
            Vec::from_iter(conditions.extract_if(conditions.len().min(1).., |when| matches!(when, When::List(_))));
        if conditions.is_empty() {
            let advice = match name {
                "messages" | "appends" | "votes" | "work" => {
                    "`message` opens a message, and `election` shows the votes"
                }
                _ => "`raftdeck bindings` lists them",
            };
            return Err(format!("{name:?} is not an action; {advice}"));
        }
        // Returns the key, if any, that another binding shares with this action in a place where both are active.
        let clash = |row: &BoundKeys| {
            let key = keys.iter().find(|key| row.keys.contains(key))?;
            let is_conflict = row.binding.name != name && conditions.iter().any(|when| when.overlaps(row.binding.when));
            is_conflict.then_some(key)
        };
        let mut unyielding = self.rows.iter().filter(|row| !yields(row.binding));
        if let Some((key, other)) = unyielding.find_map(|row| Some((clash(row)?, row.binding.name))) {
            return Err(format!("{key} is already the key of {other}; give {other} another key first"));
        }
        // Collect the keys that are already in use in the lists that repeat the action.
        let others = self.rows.iter().filter(|row| row.binding.name != name);
        let taken = others.filter(|row| repeats.iter().any(|when| when.overlaps(row.binding.when)));
        let taken = Vec::from_iter(taken.flat_map(|row| row.keys.clone()));
        for row in &mut self.rows {
            if row.binding.name == name {
                row.keys = keys.to_vec();
                row.keys.retain(|key| !repeats.contains(&row.binding.when) || !taken.contains(key));
            } else if clash(row).is_some() {
                row.keys.retain(|key| !keys.contains(key));
            }
        }
        Ok(())
    }

    /// Restores the default keys of all bindings called `name`.
    pub(crate) fn reset(&mut self, name: &str) {
        let name = canonical_name(name);
        for (row, default) in
            self.rows.iter_mut().zip(Keymap::default().rows).filter(|(row, _)| row.binding.name == name)
        {
            row.keys = default.keys;
        }
    }

    /// Returns one table row per binding: its keys, its name, its help text and where it is active.
    pub(crate) fn table(&self, verbs: &Verbs) -> Vec<[String; 4]> {
        let row = |row: &BoundKeys| {
            let Binding { name, help, when, action, .. } = row.binding;
            let off = if action.changes_cluster(verbs) { " (off with `--read-only`)" } else { "" };
            [row.labels(), (*name).to_owned(), format!("{help}{off}"), when.name().to_owned()]
        };
        self.rows.iter().map(row).collect()
    }
}

/// Maps the title of a section or a tab to the name of the action that opens it.
fn canonical_name(name: &str) -> &str {
    match name {
        "overview" => "cluster",
        "raft" => "raft-tabs",
        "incidents" | "timeline" => "history",
        "elections" => "election",
        name => name,
    }
}

/// Returns the action for Ctrl-C or Ctrl-Z. These two keys work in every state, whatever the config file says.
pub(crate) fn fixed_action(key: &KeyEvent) -> Option<Action> {
    match key.code {
        KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => Some(Action::Quit),
        KeyCode::Char('z') if key.modifiers.contains(KeyModifiers::CONTROL) => Some(Action::Suspend),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::view::Pane;

    const NODES: KeyContext =
        KeyContext { view: View::Cluster, focus: Pane::Nodes, zoom: false, list: None, has_problems: false };

    fn press(c: char, modifiers: KeyModifiers) -> KeyEvent {
        KeyEvent::new(KeyCode::Char(c), modifiers)
    }

    #[test]
    fn keys_and_names_are_unique() {
        let map = Keymap::default();
        for (at, row) in map.rows.iter().enumerate() {
            assert_eq!(canonical_name(row.binding.name), row.binding.name, "an alias hides this binding");
            for other in &map.rows[at + 1..] {
                let is_namesake = row.binding.name == other.binding.name;
                assert!(!is_namesake || !row.binding.when.overlaps(other.binding.when), "{}", row.binding.name);
                let shared = row.keys.iter().find(|key| other.keys.contains(key));
                let can_clash = row.binding.when.overlaps(other.binding.when);
                assert!(
                    !can_clash || shared.is_none(),
                    "{} and {} share {shared:?}",
                    row.binding.name,
                    other.binding.name
                );
            }
        }
    }

    #[test]
    fn keys_are_parsed_and_printed() {
        for text in ["K", "ctrl-l", "space", "f12", "shift-tab", "?", "ctrl-space", "f"] {
            assert_eq!(Key::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "f0", "hyper-x", "ab", "ctrl-", " "] {
            assert!(Key::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn shift_is_ignored_for_letters_and_control_is_not() {
        let map = Keymap::default();
        let found = |key: &KeyEvent| map.find(key, NODES).map(|row| row.binding.action);
        assert_eq!(found(&press('G', KeyModifiers::SHIFT)), Some(Action::Newest));
        assert_eq!(found(&press('K', KeyModifiers::SHIFT)), Some(Action::OnNodes(crate::lists::nodes::KILL)));
        assert_eq!(found(&press('k', KeyModifiers::CONTROL)), None);
        assert_eq!(found(&press('k', KeyModifiers::ALT)), None);
    }

    #[test]
    fn a_configured_key_replaces_the_default_and_must_be_free() {
        let mut map = Keymap::default();
        map.set("kill", &[Key::parse("f9").unwrap()], |_| false).unwrap();
        let f9 = KeyEvent::new(KeyCode::F(9), KeyModifiers::NONE);
        assert_eq!(
            map.find(&f9, NODES).map(|row| row.binding.action),
            Some(Action::OnNodes(crate::lists::nodes::KILL))
        );
        assert!(map.find(&press('K', KeyModifiers::NONE), NODES).is_none());
        let clash = map.set("heal", &[Key::parse("q").unwrap()], |_| false).unwrap_err();
        assert_eq!(clash, "q is already the key of quit; give quit another key first");
        assert!(map.set("explode", &[], |_| false).unwrap_err().starts_with("\"explode\" is not an action"));
        map.set("kill", &[Key::parse("e").unwrap()], |_| false).expect_err("e is a key of a pane of this view");
    }
}
