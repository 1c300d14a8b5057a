//! Fits the submit form to the task that its handler names: a box for each declared argument, and the declared options.

use raftdeck_admin::{command::verbs::Verbs, jobs::options::settings};
use raftdeck_shared::wire;
use raftdeck_text::cells::clean;

use super::{
    Model,
    argument::ArgumentType,
    form::{self, Entry, Form, Part},
    listing::FeedKind,
    text_field::Field,
};
use crate::lists;

/// The index of the payload, or of the first argument.
const PAYLOAD: usize = 1;

impl Model {
    /// Returns the task that a submit form is for. Among tasks of one name, the queue must say which.
    pub(crate) fn task_of(&self, form: &Form) -> Option<&wire::Task> {
        let (_, table, _) = self.listing(&lists::tasks::LIST).feeds.get(&FeedKind::Rows)?.answer.as_ref()?;
        let handler = form.value_of("handler");
        let queue = form.value_of("queue");
        let job_matches = |job: &wire::NewJob| job.handler == handler && (queue.is_empty() || job.queue == queue);
        let mut tasks = table.tasks.iter().filter(|task| task.job.as_ref().is_some_and(job_matches));
        match (tasks.next(), tasks.next()) {
            (Some(task), None) => Some(task),
            _ => None,
        }
    }
}

impl Form {
    /// Shows the boxes of a task, or those of a plain job. Nothing that was typed is lost.
    pub(crate) fn fit_to(&mut self, task: Option<wire::Task>, verbs: &Verbs) {
        let focused = (self.entries[self.focused].part, self.entries[self.focused].label.clone());
        let has_payload =
            self.entries.get(PAYLOAD).is_some_and(|entry| entry.part == Part::Word && !entry.value().is_empty());
        if !has_payload {
            let arguments = task.as_ref().map_or(&[][..], |task| &task.arguments);
            self.replace_payload(arguments.iter().map(argument_entry).collect());
        }
        self.show_options(task.as_ref().and_then(|task| task.job.as_ref()), verbs);
        let same = self.entries.iter().position(|entry| (entry.part, &entry.label) == (focused.0, &focused.1));
        self.focused = same.unwrap_or(PAYLOAD);
        self.task = task.map(Box::new);
    }

    /// Puts these boxes, or else the payload's, after the handler.
    fn replace_payload(&mut self, mut boxes: Vec<Entry>) {
        if boxes.is_empty() {
            let (label, kind) = self.spec.words[PAYLOAD];
            boxes.push(Entry::word(label, kind, &[], &[]));
        }
        let end = self.entries.iter().position(|entry| entry.part == Part::Option).unwrap_or(self.entries.len());
        for entry in self.entries[PAYLOAD..end].iter().filter(|entry| entry.part != Part::Word) {
            self.typed_arguments.insert(entry.name.clone(), entry.text.text());
        }
        for entry in boxes.iter_mut().filter(|entry| entry.part != Part::Word) {
            entry.text = Field::new(self.typed_arguments.get(&entry.name).map_or("", String::as_str));
        }
        self.entries.splice(PAYLOAD..end, boxes);
    }

    /// Shows what the task declares as the options' defaults, and adds the options that only the task has.
    fn show_options(&mut self, job: Option<&wire::NewJob>, verbs: &Verbs) {
        let mut declared = Vec::from_iter(job.map(|job| ("queue", job.queue.clone())));
        declared.extend(job.into_iter().flat_map(settings).filter_map(|(name, value)| Some((name, value?))));
        let is_usual = |entry: &Entry| entry.part != Part::Option || self.spec.options.contains(&&*entry.name);
        self.entries.retain(|entry| is_usual(entry) || !entry.value().is_empty());
        self.entries.iter_mut().filter(|entry| entry.part == Part::Option).for_each(|entry| entry.declared.clear());
        let parser = form::parser(verbs, self.spec);
        for (name, value) in declared {
            let is_option = |entry: &Entry| entry.part == Part::Option && entry.name == name;
            if !self.entries.iter().any(is_option) {
                let option = parser.get_arguments().find(|option| option.get_long() == Some(name));
                self.entries.extend(option.map(|option| Entry::option(self.spec.verb(), option)));
            }
            if let Some(entry) = self.entries.iter_mut().find(|entry| is_option(entry)) {
                entry.declared = clean(&value);
            }
        }
    }

    pub(crate) fn has_arguments(&self) -> bool {
        self.entries.iter().any(|entry| matches!(entry.part, Part::Argument(_)))
    }

    /// Returns the payload that the arguments make. Empty boxes are left out, and a text that does not fit stays a text.
    pub(crate) fn arguments_as_json(&self) -> String {
        let member = |entry: &Entry| {
            let Part::Argument(kind) = entry.part else { return None };
            let text = Some(entry.value()).filter(|text| !text.is_empty())?;
            let value = kind.to_json(&text).or_else(|| ArgumentType::Text.to_json(&text))?;
            Some(format!("{}:{value}", serde_json::Value::from(&*entry.name)))
        };
        format!("{{{}}}", Vec::from_iter(self.entries.iter().filter_map(member)).join(","))
    }

    /// Replaces the arguments' boxes by one box with their JSON, and focuses it.
    pub(crate) fn edit_as_json(&mut self) {
        let json = self.arguments_as_json();
        self.replace_payload(Vec::new());
        self.entries[PAYLOAD].text = Field::new(&json);
        self.focused = PAYLOAD;
    }
}

fn argument_entry(argument: &wire::Argument) -> Entry {
    let kind = ArgumentType::of(&argument.r#type);
    let default = if argument.optional && argument.default.is_empty() { "optional" } else { &argument.default };
    Entry {
        name: argument.name.clone(),
        label: clean(&argument.name),
        hint: clean(&kind.hint(&argument.r#type)),
        part: Part::Argument(kind),
        declared: clean(default),
        is_required: !argument.optional,
        is_verbatim: kind == ArgumentType::Text,
        allows_leading_dash: true,
        ..Entry::default()
    }
}
