//! A parsed command of any type, together with its command-line representation. A command that changes something first
//! reads its *facts*, which are the inputs of its plan (see [`Change`](super::Change)).

use std::{fmt, sync::Arc, time::Duration};

use clap::ArgMatches;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    faults::{TTL_DEFAULT, TTL_MAX},
    ids::GroupId,
};
use raftdeck_text::{format_duration, shell_line};

use super::{
    change::Risk,
    context::{Context, Needs},
    execute::{Impact, Outcome, Shown},
    operation::SelectedRows,
    planned::{ErasedPlan, Step},
    preview::Preview,
    value::{Facts, Value},
    verb::{DRY_RUN, Verb, YES},
    words,
};
use crate::{connect::Target, failure::Failure, launch::temporary, list::object::ObjectId};

/// The placeholder for the current leader, and the characters that separate node names within an argument.
const LEADER: &str = "leader";
const SEPARATORS: [char; 3] = [',', '/', ' '];

/// Maximum length of a confirmation phrase. It must fit on one line with the operator's input and the buttons.
const PHRASE_BYTES_MAX: usize = 16;

#[derive(Clone)]
pub struct Command {
    pub verb: &'static Verb,
    /// The parsed arguments.
    value: Value,
    /// The command's name and arguments as command-line words.
    words: Vec<String>,
    /// Whether the words may contain a text that the operator searched for.
    is_search: bool,
    json: bool,
    is_dry_run: bool,
    has_yes: bool,
    /// The facts that the console read for its confirmation dialog.
    facts: Facts,
    /// The cluster's state when the operator confirmed. Together with the facts, it reproduces the confirmed plan.
    confirmed_on: Option<Arc<Snapshot>>,
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Value::Read(_) => self.words.fmt(f),
            Value::Change(change) => change.fmt(f),
        }
    }
}

impl PartialEq for Command {
    fn eq(&self, other: &Command) -> bool {
        self.words == other.words
    }
}

impl Command {
    pub(crate) fn new(verb: &'static Verb, matches: &ArgMatches) -> Result<Command, clap::Error> {
        let value = (verb.value)(matches)?;
        let is_given = |id| matches.try_get_raw(id).is_ok_and(|values| values.is_some());
        let is_set = |id| matches!(matches.try_get_one::<bool>(id), Ok(Some(true)));
        let is_search = value.subject().is_none() && (is_given("query") || is_given("payload"));
        Ok(Command {
            is_search,
            json: matches.get_flag("json"),
            is_dry_run: is_set(DRY_RUN),
            has_yes: is_set(YES),
            ..Command::from_value(verb, value, words::from_matches(verb, matches))
        })
    }

    pub(crate) fn for_rows(verb: &'static Verb, selected_rows: &SelectedRows<'_>) -> Result<Command, Failure> {
        let build = verb.for_rows.ok_or_else(|| format!("{} takes no rows", verb.name))?;
        let (value, arguments) = build(selected_rows)?;
        let words = verb.name.split(' ').map(str::to_owned).chain(arguments).collect();
        let is_search = selected_rows.objects.iter().any(|object| matches!(object, ObjectId::Jobs(_)));
        Ok(Command { is_search, ..Command::from_value(verb, value, words) })
    }

    fn from_value(verb: &'static Verb, value: Value, words: Vec<String>) -> Command {
        Command {
            verb,
            value,
            words,
            is_search: false,
            json: false,
            is_dry_run: false,
            has_yes: false,
            facts: Arc::new(()),
            confirmed_on: None,
        }
    }

    /// Returns a copy that keeps the words as typed, instead of normalising them.
    pub(crate) fn as_typed(&self, words: &[&str]) -> Command {
        Command { words: words.iter().map(|word| (*word).to_owned()).collect(), ..self.clone() }
    }

    pub fn risk(&self) -> Risk {
        match &self.value {
            Value::Change(change) if !self.is_dry_run => change.risk(),
            Value::Change(_) | Value::Read(_) => Risk::ReadOnly,
        }
    }

    /// Returns true if the command changes anything, given its arguments.
    pub fn changes_cluster(&self) -> bool {
        self.risk() != Risk::ReadOnly
    }

    pub fn shown(&self) -> Shown {
        if self.is_dry_run { Shown::Page } else { self.verb.shown }
    }

    /// Returns true if facts must be read before the command can be previewed.
    pub fn needs_facts(&self) -> bool {
        matches!(&self.value, Value::Change(change) if !change.can_plan_with(&self.facts))
    }

    /// Whether `--yes` was given.
    pub(crate) fn has_yes(&self) -> bool {
        self.has_yes
    }

    pub fn check_in_console(&self, cluster: &Snapshot) -> Result<(), Failure> {
        match &self.value {
            Value::Read(_) => Ok(()),
            Value::Change(change) => change.check_in_console(cluster),
        }
    }

    /// Returns the preview of the plan for `cluster`. Returns `None` for reads, or if the facts haven't been read yet.
    ///
    /// # Errors
    /// The command would be refused.
    pub fn preview(&self, cluster: &Snapshot) -> Result<Option<Preview>, Failure> {
        match &self.value {
            Value::Change(change) if !self.needs_facts() => Ok(Some(change.plan(cluster, &self.facts)?.preview)),
            Value::Change(_) | Value::Read(_) => Ok(None),
        }
    }

    /// Reads the facts needed for the console's confirmation dialog.
    pub async fn with_facts(mut self, target: &Target) -> Result<Command, Failure> {
        if let Value::Change(change) = &self.value
            && self.needs_facts()
        {
            self.facts = change.read(&Context::of_target(target, self.json).with_needs(Needs::ALL)).await?;
        }
        Ok(self)
    }

    /// Sets facts that were read elsewhere. Facts of the wrong type count as missing.
    pub fn with_given_facts(self, facts: impl Send + Sync + 'static) -> Command {
        Command { facts: Arc::new(facts), ..self }
    }

    /// Marks the plan that [`Command::preview`] shows for `cluster` as confirmed, so that exactly this plan is applied.
    pub fn confirm(&mut self, cluster: Arc<Snapshot>) {
        if !self.needs_facts() {
            self.confirmed_on = Some(cluster);
        }
    }

    /// Returns the confirmed plan if there is one. Otherwise reads the facts and makes a new plan.
    pub(crate) async fn plan(&self, context: &Context) -> Result<ErasedPlan<'_>, Failure> {
        let Value::Change(change) = &self.value else {
            return Err(format!("{} changes nothing", self.verb.name).into());
        };
        let planned = if let Some(cluster) = &self.confirmed_on {
            change.plan(cluster, &self.facts)?
        } else {
            let (facts, cluster) = tokio::try_join!(change.read(context), Box::pin(change.statuses().gather(context)))?;
            change.plan(&cluster, &facts)?
        };
        let is_fault = matches!(self.verb.impact, Impact::Changes(action) if action.is_fault());
        Ok(if is_fault { self.with_fault_recording(planned) } else { planned })
    }

    /// Wraps a plan so that applying it records the fault. The demo lists these faults when it ends.
    fn with_fault_recording<'a>(&'a self, planned: ErasedPlan<'a>) -> ErasedPlan<'a> {
        let ErasedPlan { preview, apply } = planned;
        let apply_and_record = move |context: Context| -> Step<'a, Outcome> {
            Box::pin(async move {
                let outcome = apply(context.clone()).await?;
                let has_failed = outcome.failed.is_some() && outcome.text.is_empty();
                if !has_failed && let Ok(target) = context.target() {
                    temporary::note_fault(&target, &self.title());
                }
                Ok(outcome)
            })
        };
        ErasedPlan { preview, apply: Box::new(apply_and_record) }
    }

    pub fn names_leader(&self) -> bool {
        self.value.clone().adjust(|arguments| {
            arguments.nodes.iter().flat_map(|nodes| nodes.split(SEPARATORS)).any(|name| name == LEADER)
        })
    }

    /// Replaces the word `leader` with the current leader's name, so that a later election doesn't change the command's
    /// target. If there are several groups, uses the leader of the `selected` one.
    pub fn with_leader(mut self, cluster: &Snapshot, selected: Option<GroupId>) -> Result<Command, Failure> {
        // If a node is actually named `leader`, the word refers to that node.
        if !self.names_leader() || cluster.node(LEADER).is_ok() {
            return Ok(self);
        }
        let leader = match selected {
            _ if !cluster.health.has_several_groups() => cluster.health.first().leader,
            Some(group) => cluster.health.group(group).and_then(|group| group.leader),
            None => {
                return Err(format!(
                    "each of the {} groups has a leader: name a node from `raftdeck groups`",
                    cluster.health.groups().len()
                )
                .into());
            }
        };
        let name = cluster.name(leader.ok_or("there is no leader now: name a node")?);
        let resolve = |part: &str| {
            if part.trim_end_matches(SEPARATORS) == LEADER { part.replace(LEADER, &name) } else { part.to_owned() }
        };
        // Replace the word in the parsed arguments and in the displayed words, keeping the separators.
        self.value.adjust(|arguments| {
            for nodes in arguments.nodes.into_iter().chain(&mut self.words) {
                *nodes = nodes.split_inclusive(SEPARATORS).map(resolve).collect();
            }
        });
        Ok(self)
    }

    /// Runs the command and prints its outcome. Fails if any part of it failed.
    pub async fn execute(&self, context: &Context) -> Result<(), Failure> {
        if let Value::Read(read) = &self.value {
            return read.run(context).await?.print(&context.out);
        }
        if self.is_dry_run {
            return self.plan(&context.with_needs(Needs::ALL)).await?.print_dry_run(context);
        }
        let context = if self.confirmed_on.is_some() { &context.confirmed() } else { context };
        self.plan(context).await?.apply_and_reply(context).await
    }

    /// Runs the command and returns its outcome without printing it.
    pub async fn run(&self, target: &Target) -> Result<Outcome, Failure> {
        let context = Context::of_target(target, self.json);
        if let Value::Read(read) = &self.value {
            return read.run(&context).await;
        }
        let planned = self.plan(&context).await?;
        (planned.apply)(context).await
    }

    /// Whether `--json` was given.
    pub fn prints_json(&self) -> bool {
        self.json
    }

    /// Returns the command as text for logging. Omits payloads and values, which may be secret.
    pub fn title(&self) -> String {
        match self.value.subject() {
            Some(subject) => format!("{} {}", self.verb.name, shell_line(&[subject.to_owned()])),
            None => self.words.join(" "),
        }
    }

    /// Returns true if the title contains a key or a search text. Such titles must be kept out of recordings.
    pub fn has_private_title(&self) -> bool {
        self.verb.name.starts_with("keys ") || self.is_search
    }

    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// Returns the equivalent command line. `flags` are the options that select the cluster.
    pub fn line(&self, flags: &[String]) -> String {
        // Insert the flags before any `--`, or they would be parsed as values.
        let (options, values) = self.words.split_at(words::end_of_options(&self.words));
        shell_line(&[&["raftdeck".to_owned()], options, flags, values].concat())
    }

    /// Like [`Command::line`], but adds the options that restrict the command to what its preview shows.
    pub fn restricted_line(&self, cluster: &Snapshot, flags: &[String]) -> String {
        let preview = self.preview(cluster).ok().flatten().unwrap_or_default();
        self.line(&[&preview.restricting_options[..], flags].concat())
    }

    /// Returns the phrase that the operator must type to confirm a loss of quorum, such as `kill n1`.
    pub fn phrase(&self) -> String {
        let phrase = self.words.iter().take(2).map(String::as_str).collect::<Vec<_>>().join(" ");
        if phrase.len() <= PHRASE_BYTES_MAX { phrase } else { self.verb.name.to_owned() }
    }

    /// Returns the command's `--for` duration or the usual default, if the command has that option.
    pub fn duration(&self) -> Option<Duration> {
        self.value.clone().adjust(|arguments| arguments.duration.map(|duration| duration.unwrap_or(TTL_DEFAULT)))
    }

    /// Sets the command's `--for` duration, if it has one. The duration is capped at the maximum for a fault.
    pub fn set_duration(&mut self, wanted: Duration) {
        self.value.adjust(|arguments| {
            if let Some(duration) = arguments.duration {
                let capped = wanted.min(TTL_MAX);
                *duration = Some(capped);
                words::set_option(&mut self.words, "--for", &format_duration(capped));
            }
        });
    }

    /// Directs the command at `group` instead of group 1, if it takes a group and doesn't name one.
    pub fn default_to_group(&mut self, group: GroupId) {
        if group != GroupId::FIRST
            && let Some(value) = self.value.in_group(group)
        {
            self.value = value;
            words::add_option(&mut self.words, &["--group", &group.0.to_string()]);
        }
    }

    /// Sets `--force` if the command has it, accepting a permanent loss of quorum.
    pub fn force(&mut self) {
        self.value.adjust(|arguments| {
            if let Some(force) = arguments.force
                && !*force
            {
                *force = true;
                words::add_option(&mut self.words, &["--force"]);
            }
        });
    }
}
