//! Forms: the arguments of a command, filled in one by one.
//!
//! A form builds a command line, which then goes through the normal parser. The [`FormSpec`] gives the positional
//! words. The options, and which of them are required, come from the command's parser, so a new option shows up in the
//! form automatically.

use std::{collections::BTreeMap, error::Error as _};

use clap::Arg;
use raftdeck_admin::command::{Command, verbs::Verbs};
use raftdeck_shared::wire;

use super::{argument::ArgumentType, form_hints, text_field::Field};
use crate::lists::declaration::{FieldKind, FormSpec};

pub(crate) const SUBMIT: FormSpec = FormSpec {
    options: &["queue", "delay", "priority", "max-attempts", "node"],
    ..FormSpec::new("Submit a job", "submit _ _", &[("handler", FieldKind::Name), ("payload", FieldKind::Payload)])
};
pub(crate) const CUT: FormSpec = FormSpec::new(
    "Block messages in one direction",
    "cut _ / _ --one-way",
    &[("from", FieldKind::Marked), ("to", FieldKind::Others)],
);
pub(crate) const LINK: FormSpec =
    FormSpec::new("Link fault", "link _ _", &[("from", FieldKind::Node(0)), ("to", FieldKind::Node(1))]);
pub(crate) const DISK: FormSpec = FormSpec::new("Disk fault", "disk _", &[("node", FieldKind::Node(0))]);
pub(crate) const FREEZE: FormSpec = FormSpec::new("Freeze a node", "freeze _", &[("node", FieldKind::Node(0))]);
pub(crate) const CLOCK: FormSpec = FormSpec::new("Skew a node's clock", "clock _", &[("node", FieldKind::Node(0))]);
pub(crate) const ADD: FormSpec =
    FormSpec::new("Add a node", "add _", &[("name", FieldKind::Text("a new name, e.g. n6"))]);

pub(crate) fn parser(verbs: &Verbs, spec: &FormSpec) -> clap::Command {
    verbs.find(spec.line.split(' ')).map(|(parser, _)| parser.clone()).unwrap_or_default()
}

/// What a field becomes in the command line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Part {
    #[default]
    Word,
    /// A member of a task's payload.
    Argument(ArgumentType),
    Option,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) part: Part,
    /// The name of the word, the argument or the option, such as `max-attempts`.
    pub(super) name: String,
    pub(crate) label: String,
    pub(crate) hint: String,
    /// The value that a task declares, which applies while the field is empty.
    pub(crate) declared: String,
    pub(crate) text: Field,
    /// The kind of name to offer for autocompletion, such as `node`.
    pub(crate) kind: String,
    /// True if the option is a flag that takes no value.
    pub(crate) is_flag: bool,
    /// True while the field holds its default value, which typing replaces.
    pub(crate) is_default: bool,
    pub(super) is_required: bool,
    /// True if the value may begin with `-`. Other fields reject such a value, because it would look like an option.
    pub(super) allows_leading_dash: bool,
    /// True for a payload or value, which keeps its whitespace and can be opened in an editor.
    pub(crate) is_verbatim: bool,
}

impl Entry {
    /// Creates the field for a positional argument, given the names of all nodes and of the marked nodes.
    pub(super) fn word(label: &str, word: FieldKind, nodes: &[String], marked: &[String]) -> Entry {
        let others = || Vec::from_iter(nodes.iter().filter(|node| !marked.contains(node)).cloned());
        let (hint, initial, kind) = match word {
            FieldKind::Text(hint) => (hint, String::new(), ""),
            FieldKind::Name => ("", String::new(), label),
            FieldKind::Value => ("any text", String::new(), ""),
            FieldKind::Payload => ("input of the job", String::new(), ""),
            FieldKind::Node(index) => ("e.g. n1", marked.get(index).cloned().unwrap_or_default(), "node"),
            FieldKind::Marked => ("e.g. n1,n2", marked.join(","), "node"),
            FieldKind::Others => ("e.g. n3,n4", others().join(","), "node"),
        };
        let label = label.to_owned();
        let hint = hint.to_owned();
        let text = Field::new(&initial);
        let kind = kind.to_owned();
        let is_payload = word == FieldKind::Payload;
        let is_verbatim = matches!(word, FieldKind::Value | FieldKind::Payload);
        Entry {
            name: label.clone(),
            label,
            hint,
            text,
            kind,
            is_required: !is_payload,
            allows_leading_dash: is_payload,
            is_verbatim,
            ..Entry::default()
        }
    }

    /// Creates the field for an option of the command `verb`, prefilled with the option's default value.
    pub(super) fn option(verb: &str, option: &Arg) -> Entry {
        let is_flag = !option.get_action().takes_values();
        let initial = if is_flag { None } else { option.get_default_values().first() };
        Entry {
            label: label(option),
            hint: form_hints::hint(verb, option.get_long().unwrap_or_default()).to_owned(),
            text: Field::new(&initial.map(|initial| initial.to_string_lossy()).unwrap_or_default()),
            kind: option.get_value_names().unwrap_or_default().concat().to_lowercase(),
            is_verbatim: false,
            part: Part::Option,
            name: option.get_long().unwrap_or_default().to_owned(),
            declared: String::new(),
            is_flag,
            is_default: initial.is_some(),
            is_required: option.is_required_set(),
            allows_leading_dash: option.is_allow_hyphen_values_set(),
        }
    }

    pub(crate) fn value(&self) -> String {
        if self.is_verbatim { self.text.text() } else { self.text.text().trim().to_owned() }
    }

    /// Checks the field's value alone, with the parser of its word or option.
    fn check(&self, parser: &clap::Command) -> Result<(), String> {
        let value = self.value();
        if value.is_empty() {
            return if self.is_required { Err("must be filled in".into()) } else { Ok(()) };
        }
        let own = match self.part {
            Part::Argument(kind) => return kind.to_json(&value).map(drop).ok_or(format!("must be {}", self.hint)),
            Part::Word => parser.get_positionals().find(|word| word.get_id() == self.name.as_str()),
            Part::Option => parser.get_arguments().find(|option| option.get_long() == Some(&self.name)),
        };
        // A text that begins with a minus would be parsed as an option.
        if value.starts_with('-') && !self.allows_leading_dash && !own.is_some_and(Arg::is_allow_hyphen_values_set) {
            return Err("must not begin with -".into());
        }
        let Some(own) = own.filter(|own| own.get_action().takes_values()) else { return Ok(()) };
        let alone =
            Arg::new("value").value_parser(own.get_value_parser().clone()).value_delimiter(own.get_value_delimiter());
        let parsed = clap::Command::new("").arg(alone).try_get_matches_from(["", "--", &value]);
        parsed.map(drop).map_err(|error| {
            let choices = Vec::from_iter(own.get_possible_values().iter().map(|choice| choice.get_name().to_owned()));
            error.source().map_or_else(|| format!("must be one of {}", choices.join(", ")), ToString::to_string)
        })
    }

    /// Returns the text with its last comma-separated name completed. Only completes when the cursor is at the end.
    pub(crate) fn completion(&self, names: &[String]) -> Option<String> {
        let text = self.text.text();
        let (before, typed) = text.rfind(',').map_or(("", &*text), |comma| text.split_at(comma + 1));
        let is_complete = names.iter().any(|name| name == typed);
        let shows_hint = typed.is_empty() && !self.hint.is_empty();
        if is_complete || shows_hint || !self.text.at_end() {
            return None;
        }
        let full_name = names.iter().find(|name| name.starts_with(typed))?;
        Some(format!("{before}{full_name}"))
    }
}

fn label(option: &Arg) -> String {
    option.get_long().unwrap_or_default().replace('-', " ")
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Form {
    pub(crate) spec: &'static FormSpec,
    pub(crate) entries: Vec<Entry>,
    pub(crate) focused: usize,
    /// An error that belongs to no single field.
    pub(crate) error: String,
    /// True from Enter until the next key. The focused field and the empty ones then show their errors too.
    pub(crate) is_checked: bool,
    /// The values with which the form was opened, by the names of their fields.
    pub(crate) initial: BTreeMap<String, String>,
    /// The task whose boxes the submit form has.
    pub(crate) task: Option<Box<wire::Task>>,
    /// What was typed for the arguments of other tasks, by name.
    pub(crate) typed_arguments: BTreeMap<String, String>,
}

impl Form {
    /// Creates a form, prefilled with the marked nodes and with whatever `prefill` returns for each field's name. The
    /// first empty field gets the focus.
    pub(crate) fn new(
        spec: &'static FormSpec,
        verbs: &Verbs,
        (nodes, marked): (&[String], &[String]),
        prefill: impl Fn(&str) -> Option<String>,
    ) -> Form {
        let words = spec.words.iter().map(|(label, word)| Entry::word(label, *word, nodes, marked));
        let parser = parser(verbs, spec);
        // If the spec lists no options, offer all of them except the generic ones and those already in its template.
        let is_offered = |long: &str| match spec.options {
            [] => !matches!(long, "json" | "help" | "dry-run" | "yes") && !spec.line.contains(&format!("--{long}")),
            options => options.contains(&long),
        };
        let options = parser.get_arguments().filter(|option| option.get_long().is_some_and(is_offered));
        let mut entries: Vec<Entry> = words.chain(options.map(|option| Entry::option(spec.verb(), option))).collect();
        for (index, entry) in entries.iter_mut().enumerate() {
            if let Some(text) = prefill(&entry.name.replace(' ', "-")) {
                // A prefilled name may begin with `-` if it is the last positional word, which can go after `--`.
                entry.allows_leading_dash |= index + 1 == spec.words.len() && !entry.is_verbatim;
                entry.text = Field::new(&text);
                entry.is_default = false;
            }
        }
        // A form that edits a row skips empty optional fields. If nothing is missing, the focus goes to the second
        // field, because the first one names the row. A fault's duration is skipped too, since it has a default.
        let is_skipped = |entry: &Entry| !entry.is_required && (spec.edits || entry.name == "for");
        let first_empty = entries.iter().position(|entry| entry.value().is_empty() && !is_skipped(entry));
        let focused = first_empty.unwrap_or(usize::from(spec.edits).min(entries.len() - 1));
        let initial = entries.iter().map(|entry| (entry.name.clone(), entry.value())).collect();
        let typed_arguments = BTreeMap::new();
        Form { spec, entries, focused, error: String::new(), is_checked: false, initial, task: None, typed_arguments }
    }

    pub(crate) fn is_edited(&self) -> bool {
        self.entries.iter().any(|entry| entry.value() != self.initial.get(&entry.name).map_or("", String::as_str))
    }

    /// Returns the field of a word or an option.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.entries.iter().position(|entry| entry.name == name && !matches!(entry.part, Part::Argument(_)))
    }

    pub(crate) fn value_of(&self, name: &str) -> String {
        self.position(name).map(|index| self.entries[index].value()).unwrap_or_default()
    }

    /// Builds the command line. Each `_` in the spec's template takes the next field's value, and the options follow.
    pub(crate) fn words(&self) -> Vec<String> {
        let positional = self.entries.iter().filter(|entry| entry.part == Part::Word).map(Entry::value);
        let mut values = positional.chain(self.has_arguments().then(|| self.arguments_as_json()));
        let mut words: Vec<String> = Vec::new();
        for word in self.spec.line.split(' ') {
            words.push(if word == "_" { values.next().unwrap_or_default() } else { word.to_owned() });
        }
        // A payload that begins with a minus must go last, after `--`.
        let allows_leading_dash =
            self.spec.words.len().checked_sub(1).is_some_and(|last| self.entries[last].allows_leading_dash);
        let dashed = words.pop_if(|last| last.starts_with('-') && self.spec.line.ends_with('_') && allows_leading_dash);
        for entry in self.entries.iter().filter(|entry| entry.part == Part::Option && !entry.value().is_empty()) {
            words.push(format!("--{}", entry.name));
            if !entry.is_flag {
                words.push(entry.value());
            }
        }
        if let Some(word) = dashed {
            words.extend(["--".to_owned(), word]);
        }
        words.retain(|word| !word.is_empty());
        words
    }

    /// Returns what is wrong with each field by itself.
    pub(crate) fn field_errors(&self, verbs: &Verbs) -> Vec<Option<String>> {
        let parser = parser(verbs, self.spec);
        self.entries.iter().map(|entry| entry.check(&parser).err()).collect()
    }

    /// Parses the command line that the fields make. Call [`Form::field_errors`] first.
    pub(crate) fn command(&self, verbs: &Verbs) -> Result<Command, String> {
        let parser = parser(verbs, self.spec);
        // The parser may require one option out of a group. Check that here, so that the error can name the form's
        // fields.
        for group in parser.get_groups().filter(|group| group.is_required_set()) {
            let options = parser.get_arguments().filter(|option| group.get_args().any(|id| id == option.get_id()));
            let labels: Vec<String> = options.map(label).collect();
            if self.entries.iter().all(|entry| entry.value().is_empty() || !labels.contains(&entry.label)) {
                let count = if group.clone().is_multiple() { "at least one" } else { "one" };
                return Err(format!("fill in {count} of {}", labels.join(", ")));
            }
        }
        verbs.parse(&Vec::from_iter(self.words().iter().map(String::as_str)))
    }
}
