//! Forms: the arguments of a command, filled in one by one.
//!
//! A form makes a command line, which is then parsed as always. The words of the line are in the [`FormSpec`]; the options,
//! their help and which of them are required come from the parser of the command. So a new option of a command is also in
//! its form.

use clap::Arg;
use raftdeck_control::commands::Command;

use super::text_field::Field;

/// What a form asks for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FormSpec {
    pub(crate) title: &'static str,
    /// The beginning of the command line. Each `_` is one of the words.
    line: &'static str,
    words: &'static [(&'static str, Word)],
}

impl FormSpec {
    /// Returns true for a fault: only faults last for a time.
    pub(crate) fn is_fault(&self) -> bool {
        self.parser().get_arguments().any(|argument| argument.get_long() == Some("for"))
    }

    /// Returns the parser of the command. A submit has none: its payload is not a word of a command line.
    fn parser(&self) -> clap::Command {
        Command::parser(self.line.split(' ').next().unwrap_or_default()).unwrap_or_default()
    }
}

/// The kind of a word, which decides its first value and the names that complete it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Word {
    /// Any text, with a hint.
    Text(&'static str),
    Handler,
    /// The marked node at this place.
    Node(usize),
    Marked,
    /// All other nodes.
    Others,
}

pub(crate) const SUBMIT: FormSpec = FormSpec {
    title: "Submit a job",
    line: "submit _ _ _",
    words: &[("handler", Word::Handler), ("payload", Word::Text("input of the job")), ("queue", Word::Text("default"))],
};
pub(crate) const CUT: FormSpec = FormSpec {
    title: "Block messages in one direction",
    line: "cut _ / _ --one-way",
    words: &[("from", Word::Marked), ("to", Word::Others)],
};
pub(crate) const LINK: FormSpec =
    FormSpec { title: "Link fault", line: "link _ _", words: &[("from", Word::Node(0)), ("to", Word::Node(1))] };
pub(crate) const DISK: FormSpec = FormSpec { title: "Disk fault", line: "disk _", words: &[("node", Word::Node(0))] };
pub(crate) const FREEZE: FormSpec =
    FormSpec { title: "Freeze a node", line: "freeze _", words: &[("node", Word::Node(0))] };
pub(crate) const CLOCK: FormSpec =
    FormSpec { title: "Skew a node's clock", line: "clock _", words: &[("node", Word::Node(0))] };
pub(crate) const ADD: FormSpec =
    FormSpec { title: "Add a node", line: "add _", words: &[("name", Word::Text("a new name, e.g. n6"))] };

/// The names that a form is filled in with.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    pub(crate) nodes: Vec<String>,
    /// The marked nodes; without marks, the node under the cursor.
    pub(crate) marked: Vec<String>,
    pub(crate) handlers: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) label: String,
    /// Shown while the field is empty. Without a hint, the first of the names is.
    pub(crate) hint: String,
    pub(crate) text: Field,
    /// The names that complete it.
    pub(crate) names: Vec<String>,
    /// The option that it stands for, such as `--delay`; empty for a word.
    option: String,
    /// The option is set or not set, and takes no text.
    pub(crate) is_flag: bool,
    is_required: bool,
    takes_minus: bool,
}

impl Entry {
    fn word(label: &str, word: Word, names: &Names) -> Entry {
        let others = || names.nodes.iter().filter(|node| !names.marked.contains(node)).cloned().collect::<Vec<_>>();
        let (hint, first, names) = match word {
            Word::Text(hint) => (hint, String::new(), &Vec::new()),
            Word::Handler => ("", String::new(), &names.handlers),
            Word::Node(at) => ("e.g. n1", names.marked.get(at).cloned().unwrap_or_default(), &names.nodes),
            Word::Marked => ("e.g. n1,n2", names.marked.join(","), &names.nodes),
            Word::Others => ("e.g. n3,n4", others().join(","), &names.nodes),
        };
        let (label, hint, text) = (label.to_owned(), hint.to_owned(), Field::new(&first));
        Entry { label, hint, text, names: names.clone(), is_required: true, ..Entry::default() }
    }

    fn option(option: &Arg) -> Entry {
        let help = option.get_help().map(ToString::to_string).unwrap_or_default();
        let is_flag = !option.get_action().takes_values();
        let example = match option.get_value_names().unwrap_or_default().concat().as_str() {
            "DURATION" => "e.g. 50ms".to_owned(),
            "[-]DURATION" => "e.g. 5s or -5s".to_owned(),
            "PERCENT" => "e.g. 10%".to_owned(),
            "PERIOD" => "e.g. 2s".to_owned(),
            other => other.to_owned(),
        };
        let first = option.get_default_values().first().filter(|_| !is_flag);
        Entry {
            label: label(option),
            hint: if is_flag { help } else { format!("{example}: {help}") },
            text: Field::new(&first.map(|first| first.to_string_lossy()).unwrap_or_default()),
            names: Vec::new(),
            option: format!("--{}", option.get_long().unwrap_or_default()),
            is_flag,
            is_required: option.is_required_set(),
            takes_minus: option.is_allow_hyphen_values_set(),
        }
    }

    pub(crate) fn value(&self) -> String {
        self.text.text().trim().to_owned()
    }

    /// Returns the text with its last name completed, if the cursor is at its end.
    pub(crate) fn completion(&self) -> Option<String> {
        let text = self.text.text();
        let (before, typed) = text.rfind(',').map_or(("", &*text), |comma| text.split_at(comma + 1));
        let whole = self.names.iter().find(|name| name.starts_with(typed) && *name != typed)?;
        (self.text.at_end() && (!typed.is_empty() || self.hint.is_empty())).then(|| format!("{before}{whole}"))
    }
}

fn label(option: &Arg) -> String {
    option.get_long().unwrap_or_default().replace('-', " ")
}

/// A form that is being filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Form {
    pub(crate) spec: &'static FormSpec,
    pub(crate) entries: Vec<Entry>,
    /// The entry that has the keys.
    pub(crate) at: usize,
    /// What was wrong when Enter was pressed last.
    pub(crate) wrong: String,
}

impl Form {
    /// Creates a form that is filled in as far as possible. The first empty field has the keys.
    pub(crate) fn new(spec: &'static FormSpec, names: &Names) -> Form {
        let words = spec.words.iter().map(|(label, word)| Entry::word(label, *word, names));
        let parser = spec.parser();
        let options = parser.get_arguments().filter(|argument| !argument.is_positional()).map(Entry::option);
        let options = options.filter(|entry| !spec.line.contains(&entry.option));
        let entries: Vec<Entry> = words.chain(options).collect();
        let at = entries.iter().position(|entry| entry.value().is_empty()).unwrap_or_default();
        Form { spec, entries, at, wrong: String::new() }
    }

    pub(crate) fn words(&self) -> Vec<String> {
        let mut entries = self.entries.iter();
        let mut words: Vec<String> = Vec::new();
        for word in self.spec.line.split(' ') {
            words.push(if word == "_" {
                entries.next().map(Entry::value).unwrap_or_default()
            } else {
                word.to_owned()
            });
        }
        for entry in entries.filter(|entry| !entry.value().is_empty()) {
            words.push(entry.option.clone());
            words.extend((!entry.is_flag).then(|| entry.value()));
        }
        words.retain(|word| !word.is_empty());
        words
    }

    /// Parses the command line.
    pub(crate) fn command(&self) -> Result<Command, String> {
        // A text that begins with a minus would be parsed as an option.
        let is_dashed = |entry: &&Entry| entry.value().starts_with('-') && !entry.takes_minus;
        if let Some(entry) = self.entries.iter().find(is_dashed) {
            return Err(format!("{}: {:?} must not begin with -", entry.label, entry.value()));
        }
        let parser = self.spec.parser();
        for group in parser.get_groups().filter(|group| group.is_required_set()) {
            let options = parser.get_arguments().filter(|option| group.get_args().any(|id| id == option.get_id()));
            let labels: Vec<String> = options.map(label).collect();
            if self.entries.iter().all(|entry| entry.value().is_empty() || !labels.contains(&entry.label)) {
                let count = if group.clone().is_multiple() { "at least one" } else { "one" };
                return Err(format!("fill in {count} of {}", labels.join(", ")));
            }
        }
        match self.entries.iter().find(|entry| entry.is_required && entry.value().is_empty()) {
            Some(entry) => Err(format!("fill in: {}", entry.label)),
            None => Command::parse(self.words().iter().map(String::as_str)),
        }
    }
}
