//! A parsed command of any type, with the words that mean it on the command line.

use std::{fmt, time::Duration};

use clap::{Arg, ArgAction, ArgMatches, parser::ValueSource};

use super::{
    cluster::Cluster,
    context::Context,
    execute::{Confirmation, Outcome, Preview},
    verb::{Value, Verb},
};
use crate::{
    cluster::Target,
    failure::Failure,
    text::{format_duration, shell_line},
};

#[derive(Clone)]
pub struct Command {
    pub verb: &'static Verb,
    value: Value,
    words: Vec<String>,
    has_private_title: bool,
    json: bool,
    duration: Option<Duration>,
    /// The question to which the value is bound.
    bound: Option<Box<Preview>>,
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Command").field("words", &self.words).field("bound", &self.bound).finish()
    }
}

impl PartialEq for Command {
    fn eq(&self, other: &Command) -> bool {
        self.words == other.words && self.bound == other.bound
    }
}

impl Command {
    pub(crate) fn new(verb: &'static Verb, given: &ArgMatches) -> Result<Command, clap::Error> {
        let value = (verb.value)(given)?;
        let is_given = |id| given.try_get_raw(id).is_ok_and(|values| values.is_some());
        let is_search = value.subject().is_none() && (is_given("query") || is_given("payload"));
        Ok(Command {
            verb,
            value,
            words: words_of(verb, given),
            has_private_title: verb.name.starts_with("keys ") || is_search,
            json: given.get_flag("json"),
            duration: given.try_get_one("lasts").ok().flatten().copied(),
            bound: None,
        })
    }

    /// Keeps the words as they were typed, instead of their normal form.
    pub(crate) fn as_typed(&self, words: &[&str]) -> Command {
        Command { words: words.iter().map(|word| (*word).to_owned()).collect(), ..self.clone() }
    }

    pub fn confirmation(&self) -> Confirmation {
        self.value.confirmation()
    }

    /// Describes what it would do now, or what it was bound to. Fails if it would be refused.
    pub fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let mut preview = match self.bound() {
            Some(preview) => preview.clone(),
            None => self.value.preview(cluster)?,
        };
        if preview.question.is_empty() {
            preview.question = format!("Run {}?", self.title());
        }
        Ok(preview)
    }

    /// Reads the cluster, and returns the command that is limited to what was read. One that needs no binding stays as it is.
    pub async fn bind(self, target: &Target) -> Result<Command, Failure> {
        if self.confirmation() != Confirmation::Bound {
            return Ok(self);
        }
        let bound = self.value.bind(&Context::of_target(target, self.json)).await?;
        Ok(Command { value: bound.command, bound: Some(Box::new(bound.preview)), ..self })
    }

    /// Returns the question to which it is bound.
    pub fn bound(&self) -> Option<&Preview> {
        self.bound.as_deref()
    }

    /// Runs it, and writes its outcome to the output. Fails if a part of it failed.
    pub async fn execute(&self, context: &Context) -> Result<(), Failure> {
        self.value.run(context).await?.print(&context.out)
    }

    /// Runs it for a caller that judges the outcome itself.
    pub async fn run(&self, target: &Target) -> Result<Outcome, Failure> {
        self.value.run(&Context::of_target(target, self.json)).await
    }

    /// Whether `--json` was given.
    pub fn prints_json(&self) -> bool {
        self.json
    }

    /// Returns its words for a log: without payloads and values, which may be secrets.
    pub fn title(&self) -> String {
        match self.value.subject() {
            Some(subject) => format!("{} {}", self.verb.name, shell_line(&[subject.to_owned()])),
            None => self.words.join(" "),
        }
    }

    /// Whether its title has a key, or a text to search for in payloads. A recording must not have these.
    pub fn has_private_title(&self) -> bool {
        self.has_private_title
    }

    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// The command line that does the same. `flags` name the cluster.
    pub fn line(&self, flags: &[String]) -> String {
        // Behind `--`, the flags would be values.
        let (options, values) =
            self.words.split_at(self.words.iter().position(|word| word == "--").unwrap_or(self.words.len()));
        let binding = self.bound().map_or(&[][..], |preview| &preview.binding);
        shell_line(&[&["raftdeck".to_owned()], options, binding, flags, values].concat())
    }

    /// What has to be typed before it may take the quorum away: `kill n1`.
    pub fn phrase(&self) -> String {
        self.words.iter().take(2).map(String::as_str).collect::<Vec<_>>().join(" ")
    }

    /// How long its effect lasts, if that can be chosen.
    pub fn duration(&self) -> Option<Duration> {
        self.duration
    }

    pub fn set_duration(&mut self, duration: Duration) {
        self.add(&["--for", &format_duration(duration)]);
    }

    /// Accepts that the cluster loses its quorum for good.
    pub fn force(&mut self) {
        self.add(&["--force"]);
    }

    /// Adds an option, if the command has it. A bound command stays as it is, because parsing it again would lose its condition.
    fn add(&mut self, option: &[&str]) {
        if self.bound.is_some() {
            return;
        }
        let parser = self.verb.parser().arg(json_option()).no_binary_name(true).args_override_self(true);
        let arguments = self.words.iter().map(String::as_str).skip(self.verb.name.split(' ').count());
        let given = parser.try_get_matches_from(arguments.chain(option.iter().copied()));
        if let Ok(command) = given.and_then(|given| Command::new(self.verb, &given)) {
            *self = command;
        }
    }
}

/// Returns the only global option that the console accepts too.
pub(crate) fn json_option() -> Arg {
    Arg::new("json").long("json").global(true).action(ArgAction::SetTrue).help("Print JSON")
}

/// Returns the name of a command and the arguments that differ from their defaults, in the order of its help.
fn words_of(verb: &Verb, given: &ArgMatches) -> Vec<String> {
    let mut words: Vec<String> = verb.name.split(' ').map(str::to_owned).collect();
    let mut dashed = Vec::new();
    for argument in verb.parser().arg(json_option()).get_arguments() {
        let id = argument.get_id().as_str();
        let values: Vec<_> = given.get_raw(id).into_iter().flatten().collect();
        if given.value_source(id) != Some(ValueSource::CommandLine) || values == argument.get_default_values() {
            continue;
        }
        let name = || argument.get_long().map(|name| format!("--{name}"));
        if !argument.get_action().takes_values() {
            words.extend(name());
            continue;
        }
        for value in values.iter().map(|value| value.to_string_lossy().into_owned()) {
            let is_number = argument.is_allow_negative_numbers_set() && value.parse().is_ok_and(f64::is_finite);
            let is_dashed =
                value.starts_with('-') && value != "-" && !is_number && !argument.is_allow_hyphen_values_set();
            match name() {
                Some(name) if is_dashed => words.push(format!("{name}={value}")),
                None if is_dashed || !dashed.is_empty() => dashed.push(value),
                name => words.extend(name.into_iter().chain([value])),
            }
        }
    }
    words.extend((!dashed.is_empty()).then(|| "--".to_owned()).into_iter().chain(dashed));
    words
}
