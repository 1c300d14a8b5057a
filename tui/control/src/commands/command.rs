//! A parsed command of any type, with the words that mean it on the command line.

use std::{fmt, time::Duration};

use clap::{Arg, ArgAction, ArgMatches, parser::ValueSource};
use raftdeck_shared::{ids::GroupId, plain::plain};
use serde_json::json;

use super::{
    cluster::Cluster,
    context::Context,
    execute::{Outcome, Shown},
    jobs::filter,
    preview::{Difference, Preview},
    verb::{DRY_RUN, Previewer, Value, Verb, YES},
};
use crate::{
    cluster::Target,
    failure::{Failure, usage_line},
    text::{format_duration, shell_line},
};

/// The word for the node that leads, and what separates the nodes within one argument.
const LEADER: &str = "leader";
const SEPARATORS: [char; 3] = [',', '/', ' '];

/// A longer phrase would not fit into a line together with its copy and the buttons.
const PHRASE_BYTES_MAX: usize = 16;

#[derive(Clone)]
pub struct Command {
    pub verb: &'static Verb,
    value: Value,
    words: Vec<String>,
    has_private_title: bool,
    json: bool,
    is_dry_run: bool,
    is_confirmed: bool,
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
        let is_set = |id| matches!(given.try_get_one::<bool>(id), Ok(Some(true)));
        let is_search = value.command().subject().is_none() && (is_given("query") || is_given("payload"));
        Ok(Command {
            verb,
            value,
            words: words_of(verb, given),
            has_private_title: verb.name.starts_with("keys ") || is_search,
            json: given.get_flag("json"),
            is_dry_run: is_set(DRY_RUN),
            is_confirmed: is_set(YES),
            duration: given.try_get_one("lasts").ok().flatten().copied(),
            bound: None,
        })
    }

    /// Keeps the words as they were typed, instead of their normal form.
    pub(crate) fn as_typed(&self, words: &[&str]) -> Command {
        Command { words: words.iter().map(|word| (*word).to_owned()).collect(), ..self.clone() }
    }

    /// Whether it changes anything with these arguments.
    pub fn changes_cluster(&self) -> bool {
        self.verb.changes_cluster() && !self.is_dry_run && !self.value.command().only_reads()
    }

    /// Whether the console asks before it runs the command.
    pub fn asks(&self) -> bool {
        self.changes_cluster() && self.value.command().asks()
    }

    pub fn shown(&self) -> Shown {
        if self.is_dry_run { Shown::Page } else { self.verb.shown }
    }

    /// Whether its preview has to read its objects first.
    pub fn needs_binding(&self) -> bool {
        self.bound.is_none() && matches!(self.value.previewer(), Previewer::Bound(_))
    }

    pub(super) fn is_guarded(&self) -> bool {
        matches!(self.value.previewer(), Previewer::Bound(command) if command.is_guarded())
    }

    /// Whether `--yes` was given.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    pub fn check_in_console(&self, cluster: &Cluster) -> Result<(), Failure> {
        self.value.command().check_in_console(cluster)
    }

    /// Describes what it would do now, or what it was bound to. There is no preview of a read, and none before a binding.
    ///
    /// # Errors
    /// The command would be refused.
    pub fn preview(&self, cluster: &Cluster) -> Result<Option<Preview>, Failure> {
        match self.value.previewer() {
            Previewer::Live(command) => command.preview(cluster).map(Some),
            Previewer::Bound(_) | Previewer::None => Ok(self.bound().cloned()),
        }
    }

    /// Reads the cluster, and returns the command that is limited to what was read. One that needs no binding stays as it is.
    pub async fn bind(self, target: &Target) -> Result<Command, Failure> {
        if !self.needs_binding() {
            return Ok(self);
        }
        Ok(self.plan(&Context::of_target(target, self.json)).await?.0)
    }

    /// Asks the cluster for all that the preview needs. Also returns the command that a yes runs.
    pub(super) async fn plan(&self, context: &Context) -> Result<(Command, Preview), Failure> {
        match self.value.previewer() {
            Previewer::None => Err(format!("{} changes nothing", self.verb.name).into()),
            Previewer::Live(command) => {
                Ok((self.clone(), command.preview(&Cluster::for_preview(&context.target()?).await?)?))
            }
            Previewer::Bound(command) => {
                let bound = command.bind(context).await?;
                let value = bound.command.unwrap_or_else(|| self.value.clone());
                Ok((Command { value, bound: Some(Box::new(bound.preview.clone())), ..self.clone() }, bound.preview))
            }
        }
    }

    pub fn names_leader(&self) -> bool {
        self.verb.takes_leader && self.arguments().flat_map(|word| word.split(SEPARATORS)).any(|name| name == LEADER)
    }

    /// Puts the name of the leader in place of the word `leader`, so that a later election does not change what is meant.
    /// With several groups, it is the leader of the `selected` one.
    pub fn with_leader(self, cluster: &Cluster, selected: Option<GroupId>) -> Result<Command, Failure> {
        if !self.names_leader() || cluster.node(LEADER).is_ok() {
            return Ok(self);
        }
        let leader = match selected {
            _ if cluster.groups.is_empty() => cluster.leader,
            Some(group) => cluster.groups.get(group.position()).and_then(|group| group.leader),
            None => {
                return Err(format!(
                    "each of the {} groups has a leader: name a node from `raftdeck groups`",
                    cluster.groups.len()
                )
                .into());
            }
        };
        let name = cluster.name(leader.ok_or("there is no leader now: name a node")?);
        let resolve = |part: &str| {
            if part.trim_end_matches(SEPARATORS) == LEADER { part.replace(LEADER, &name) } else { part.to_owned() }
        };
        let words: Vec<String> =
            self.arguments().map(|word| word.split_inclusive(SEPARATORS).map(resolve).collect()).collect();
        self.with_arguments(words.iter().map(String::as_str)).map_err(|error| Failure::Usage(usage_line(&error)))
    }

    /// Returns the question to which it is bound.
    pub fn bound(&self) -> Option<&Preview> {
        self.bound.as_deref()
    }

    /// Runs it, and writes its outcome to the output. Fails if a part of it failed.
    pub async fn execute(&self, context: &Context) -> Result<(), Failure> {
        if self.is_dry_run {
            return self.dry_run(context).await;
        }
        self.execute_with(self.bound().map_or(&[], |preview| &preview.changes), context).await
    }

    /// Runs it, and begins its reply with the old and the new values.
    pub(super) async fn execute_with(&self, changes: &[Difference], context: &Context) -> Result<(), Failure> {
        let context = if self.changes_cluster() { &context.checked().await } else { context };
        let outcome = self.value.command().run(context).await?;
        for change in changes {
            context.out.note(&plain(&change.to_string()))?;
        }
        outcome.print(&context.out)
    }

    async fn dry_run(&self, context: &Context) -> Result<(), Failure> {
        let (_, preview) = self.plan(&context.checked().await).await?;
        let cluster = context.cluster_name();
        let mut lines = preview.lines(cluster.as_deref(), "now");
        lines.insert(0, format!("dry run: {}", plain(&preview.question)));
        let mut json = preview.summary.as_ref().map_or_else(|| json!({}), filter::summary_json);
        json["cluster"] = json!(cluster);
        json["preview"] = json!(preview);
        let Some(summary) = &preview.summary else { return context.out.print(&json, || lines.join("\n")) };
        // Scripts read the count of jobs from stdout.
        context.out.print(&json, || filter::describe_summary(summary))?;
        if !context.out.json {
            lines.iter().for_each(|line| context.out.caller.tell(line));
        }
        if summary.incomplete { Err(format!("the count is incomplete: {}", preview.now).into()) } else { Ok(()) }
    }

    /// Runs it for a caller that judges the outcome itself.
    pub async fn run(&self, target: &Target) -> Result<Outcome, Failure> {
        self.value.command().run(&Context::of_target(target, self.json)).await
    }

    /// Whether `--json` was given.
    pub fn prints_json(&self) -> bool {
        self.json
    }

    /// Returns its words for a log: without payloads and values, which may be secrets.
    pub fn title(&self) -> String {
        match self.value.command().subject() {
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
        let phrase = self.words.iter().take(2).map(String::as_str).collect::<Vec<_>>().join(" ");
        if phrase.len() <= PHRASE_BYTES_MAX { phrase } else { self.verb.name.to_owned() }
    }

    /// How long its effect lasts, if that can be chosen.
    pub fn duration(&self) -> Option<Duration> {
        self.duration
    }

    pub fn set_duration(&mut self, duration: Duration) {
        self.add(&["--for", &format_duration(duration)]);
    }

    /// Lets a command that acts on one group, and names none, act on this one instead of the first.
    pub fn default_to_group(&mut self, group: GroupId) {
        let acts_on_one =
            self.verb.parser().get_arguments().any(|option| option.get_id() == "group" && option.is_global_set());
        let names_one =
            self.arguments().take_while(|word| *word != "--").any(|word| word.split('=').next() == Some("--group"));
        if acts_on_one && !names_one && group != GroupId::FIRST {
            self.add(&["--group", &group.0.to_string()]);
        }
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
        // Behind `--`, the option would be a value.
        let options = self.arguments().take_while(|word| *word != "--");
        let values = self.arguments().skip_while(|word| *word != "--");
        if let Ok(command) = self.with_arguments(options.chain(option.iter().copied()).chain(values)) {
            *self = command;
        }
    }

    fn arguments(&self) -> impl Iterator<Item = &str> {
        self.words.iter().map(String::as_str).skip(self.verb.name.split(' ').count())
    }

    fn with_arguments<'a>(&self, arguments: impl Iterator<Item = &'a str>) -> Result<Command, clap::Error> {
        let parser = self.verb.parser().arg(json_option()).no_binary_name(true).args_override_self(true);
        Command::new(self.verb, &parser.try_get_matches_from(arguments)?)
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
    // In a merge, naming a default differs from leaving the option out.
    let is_merge = matches!(given.try_get_one::<bool>("merge"), Ok(Some(true)));
    for argument in verb.parser().arg(json_option()).get_arguments() {
        let id = argument.get_id().as_str();
        let values: Vec<_> = given.get_raw(id).into_iter().flatten().collect();
        let is_redundant = values == argument.get_default_values() && !is_merge;
        if given.value_source(id) != Some(ValueSource::CommandLine) || is_redundant {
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
