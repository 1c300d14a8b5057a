//! Runs commands from the console. A key, a form or the palette builds a [`Command`]. We show its effect, the operator
//! confirms it, and it runs just as it would from the command line.
//!
//! Invariants:
//! - if a command would be refused, the operator sees the reason instead of a confirmation;
//! - some commands must first be *bound*: we read from the cluster what they would affect. The operator cannot confirm
//!   such a command until the dialog shows the result, and the command then runs on that result;
//! - a command that would lose the quorum never runs on a single key press: the operator must type its name. Only
//!   faults on a throwaway cluster (that of a demo or a lesson) are exempt.

use raftdeck_admin::{
    command::{
        Command, Impact, Preview, Risk, Runs, Shown, Verb,
        operation::{Operation, only},
    },
    connect::time::REAL_TIME_GRACE,
    failure::Failure,
};
use raftdeck_cluster::{
    snapshot::Snapshot,
    world::{fact::Fact, submit_step::Step},
    world::{fact::Slot, node::Node},
};
use raftdeck_scenario::action::ActionKind;
use raftdeck_text::{cells::clean, count, ms, shell_line, tone::Tone};

use super::{feeds, job, rows, targets};
use crate::{
    lists::{
        self,
        commands::Output,
        declaration::{FieldKind, FormSpec},
    },
    model::{
        Button, Confirm, Dialog, Model, Pending, Source,
        form::{self, Form},
        msg::{CommandId, Effect},
        text_field::Field,
        view::View,
    },
};

/// Limits on the number and the total size of the command outputs that we keep.
const OUTPUTS_MAX: usize = 50;
const OUTPUT_BYTES_MAX: usize = 8 << 20;

/// Maximum length of an output that is shown as a toast.
const MESSAGE_BYTES_MAX: usize = 200;

/// A refused form reopens only within this time. After that the operator has moved on, and it would steal their keys.
const FORM_RETURN_TIMEOUT_MS: u64 = 2_000;

pub(crate) fn snapshot(model: &Model) -> Snapshot {
    Snapshot::clone(model.live.snapshot())
}

/// Returns what a command would do now, or why it would now be refused.
pub(crate) fn preview(model: &Model, command: &Command) -> Result<Option<Preview>, String> {
    command.preview(&snapshot(model)).map_err(|failure| failure.message().to_owned())
}

/// Checks a command and pins down its meaning: which node `leader` refers to, and whether it must be forced.
fn prepare(model: &Model, cluster: &Snapshot, command: Command) -> Result<Command, Failure> {
    if command.changes_cluster() {
        model.check_verb(command.verb)?;
    } else {
        model.check_role(command.verb.name, command.verb.roles)?;
    }
    check_live(model, command.verb.name)?;
    let mut command = command.with_leader(cluster, Some(model.live.group()))?;
    command.default_to_group(model.live.group());
    command.check_in_console(cluster)?;
    check_plan(command, cluster)
}

/// Fails if the command would be refused. A command that loses the quorum is forced instead, because the phrase that
/// the operator must type replaces `--force`.
fn check_plan(command: Command, cluster: &Snapshot) -> Result<Command, Failure> {
    if command.changes_cluster() {
        let mut forced = command.clone();
        forced.force();
        if matches!(forced.preview(cluster), Ok(Some(preview)) if preview.loses_quorum) {
            return Ok(forced);
        }
    }
    command.preview(cluster)?;
    Ok(command)
}

/// Returns true for a command that injects a fault or ends one.
fn is_experiment(verb: &Verb) -> bool {
    let is_fault_or_repair = matches!(
        verb.impact,
        Impact::Changes(ActionKind::Kill | ActionKind::Fault | ActionKind::Repair | ActionKind::Start)
    );
    is_fault_or_repair || verb.name == lists::nodes::TIMEOUT.verb()
}

/// Returns true if the operator must confirm the command. A throwaway cluster exists for experiments, so faults and
/// repairs need no confirmation there.
fn needs_confirmation(model: &Model, command: &Command, cluster: &Snapshot) -> bool {
    if model.live.is_throwaway() && is_experiment(command.verb) {
        return false;
    }
    match command.risk() {
        Risk::ReadOnly => false,
        Risk::Harmless => matches!(command.preview(cluster), Ok(Some(preview)) if !preview.warnings.is_empty()),
        Risk::Ordinary => true,
    }
}

/// Asks the operator to confirm commands of one kind, or runs them immediately if none needs confirmation. Fails if any
/// of them would be refused.
pub(crate) fn confirm_or_start(
    model: &mut Model,
    commands: Vec<Command>,
    form: Option<Form>,
) -> Result<Vec<Effect>, String> {
    let cluster = snapshot(model);
    let prepared: Result<Vec<Command>, Failure> =
        commands.into_iter().map(|command| prepare(model, &cluster, command)).collect();
    let commands = prepared.map_err(|failure| failure.message().to_owned())?;
    if !commands.iter().any(|command| needs_confirmation(model, command, &cluster)) {
        return Ok(start(model, commands, form.as_ref()));
    }
    Ok(open_confirmation(model, commands, form))
}

/// Asks the operator to confirm a problem's remedy. They did not type the command, so we ask even if it is harmless.
pub(crate) fn confirm_remedy(model: &mut Model, words: &[String]) -> Result<Vec<Effect>, String> {
    let command = model.verbs.parse(&Vec::from_iter(words.iter().map(String::as_str)))?;
    let command = prepare(model, &snapshot(model), command).map_err(|failure| failure.message().to_owned())?;
    Ok(open_confirmation(model, vec![command], None))
}

/// Opens the confirmation dialog, and starts binding the commands if they need it. `all` must not be empty.
fn open_confirmation(model: &mut Model, mut all: Vec<Command>, form: Option<Form>) -> Vec<Effect> {
    let needs_lookup = all.iter().any(Command::needs_facts);
    let lookup = if needs_lookup { Some(model.next_command_id()) } else { None };
    let effects = Vec::from_iter(lookup.map(|command_id| Effect::Bind { command_id, commands: all.clone() }));
    let command = all.remove(0);
    let confirm =
        Confirm { command, more: all, lookup, form, button: Button::Cancel, typed: Default::default(), top: 0 };
    model.dialog = Some(Dialog::Confirm(Box::new(confirm)));
    effects
}

/// Returns the read that the open confirmation is waiting for, if any.
pub(crate) fn pending_lookup(model: &Model) -> Option<CommandId> {
    match &model.dialog {
        Some(Dialog::Confirm(confirm)) => confirm.lookup,
        _ => None,
    }
}

/// Puts the bound commands into the open confirmation, or closes it and shows the error. Ignores a reply that belongs
/// to an earlier confirmation.
pub(crate) fn handle_lookup(model: &mut Model, command_id: CommandId, bound: Result<Vec<Command>, String>) {
    let cluster = snapshot(model);
    let Some(Dialog::Confirm(confirm)) = &mut model.dialog else { return };
    if confirm.lookup != Some(command_id) {
        return;
    }
    let check = |command| check_plan(command, &cluster).map_err(|failure| failure.message().to_owned());
    let checked: Result<Vec<Command>, String> = bound.and_then(|commands| commands.into_iter().map(check).collect());
    match checked {
        Ok(mut commands) => {
            confirm.command = commands.remove(0);
            confirm.more = commands;
            confirm.lookup = None;
        }
        Err(why) => {
            model.dialog = confirm.form.take().map(|form| Dialog::Form(Form { error: clean(&why), ..form }));
            if model.dialog.is_none() {
                model.notify(Tone::Warn, clean(&why));
            }
        }
    }
}

pub(crate) fn confirm_or_start_words(model: &mut Model, words: &[&str]) -> Result<Vec<Effect>, String> {
    confirm_or_start(model, vec![model.verbs.parse(words)?], None)
}

/// Starts the commands, and returns the effects that run them. `form` is reopened if a command fails.
pub(crate) fn start(model: &mut Model, commands: Vec<Command>, form: Option<&Form>) -> Vec<Effect> {
    let cluster = snapshot(model);
    let start = |command: Command| {
        // Record a change in the history, so that it appears among the events. A private title is reduced to the verb.
        if let Impact::Changes(action) = command.verb.impact
            && command.changes_cluster()
        {
            let title = if command.has_private_title() { command.verb.name.to_owned() } else { command.title() };
            model.add_fact(Fact::Did { text: clean(&format!("YOU {title}")), action });
        }
        model.shell_command = command.restricted_line(&cluster, &model.flags);
        let pending = Pending {
            title: clean(&command.title()),
            is_private: command.has_private_title(),
            verb: Some(command.verb),
            begun_run_ms: model.now.run_ms,
            is_wait_explained: false,
            victims: victims(model, &command),
            is_staged: job::is_staged(model, command.words()),
            form: form.cloned(),
        };
        let command_id = register(model, pending, shell_line(command.words()));
        if command.changes_cluster()
            && let Some(lesson) = &mut model.lesson
        {
            lesson.reader_has_changed_cluster();
        }
        if command.verb.name == "submit" {
            model.add_fact(Fact::Submit(command_id.0, Step::Began));
        }
        // Fill in the command's entry in the `:commands` list.
        let shell_command = model.shell_command.clone();
        if let Some(output) = output_mut(model, command_id) {
            output.shell_command = Some(shell_command);
            output.title = command.title();
            output.is_change = command.changes_cluster();
            if let Ok(Some(preview)) = command.preview(&cluster)
                && command.changes_cluster()
            {
                output.preview = preview.lines(None, "before");
            }
        }
        // Output that is more than a short message gets its own page.
        if command.shown() != Shown::Message {
            rows::open_page(model, &lists::commands::LIST, command_id.0.to_string());
        }
        Effect::Run { command_id, command: Box::new(command) }
    };
    commands.into_iter().map(start).collect()
}

/// Returns the running nodes that a command is about to kill.
fn victims(model: &Model, command: &Command) -> Vec<Slot> {
    if command.verb.impact != Impact::Changes(ActionKind::Kill) {
        return Vec::new();
    }
    let title = command.title();
    let named = title.split([' ', ',']).filter_map(|word| model.live.slot_by_name(word));
    named.filter(|slot| model.live.node(*slot).is_some_and(Node::connected)).collect()
}

/// Registers a running command and creates its output entry. Evicts the oldest finished outputs if there are too many.
fn register(model: &mut Model, pending: Pending, line: String) -> CommandId {
    let command_id = model.begin(pending);
    let bytes = |outputs: &[Output]| outputs.iter().flat_map(|output| &*output.lines).map(String::len).sum::<usize>();
    while (model.outputs.len() > OUTPUTS_MAX || bytes(&model.outputs) > OUTPUT_BYTES_MAX)
        && let Some(oldest) = model.outputs.iter().position(|output| output.ended.is_some())
    {
        model.outputs.remove(oldest);
    }
    model.outputs.push(Output { command_id: command_id.0, line, at_ms: model.now.unix_ms, ..Output::default() });
    command_id
}

/// Shows `text` on a page, as if the command `line` had printed it.
pub(crate) fn show_text(model: &mut Model, line: String, text: String) {
    let command_id = register(model, Pending::default(), line);
    rows::open_page(model, &lists::commands::LIST, command_id.0.to_string());
    handle_done(model, command_id, Ok(text));
}

pub(crate) fn output_mut(model: &mut Model, command_id: CommandId) -> Option<&mut Output> {
    model.outputs.iter_mut().find(|output| output.command_id == command_id.0)
}

/// Returns true if the line below the picture's logs says what becomes of this submit. A toast would cover that line.
fn is_explained_in_picture(model: &Model, command_id: CommandId) -> bool {
    model.view == View::Cluster
        && model.is_picture_layout()
        && model.lesson.is_none()
        && model.live.followed.has(command_id.0)
}

/// Tells the operator once if a command has not finished promptly while the cluster's clock is stopped.
pub(crate) fn explain_stopped_clock(model: &mut Model) {
    if !model.is_time_stopped() {
        return;
    }
    let waits = |(command_id, pending): &(&u64, &Pending)| {
        let needs_time = pending.verb.is_some_and(|verb| !is_experiment(verb) && verb.shown != Shown::Followed);
        let is_late = model.now.run_ms >= pending.begun_run_ms + ms(REAL_TIME_GRACE);
        needs_time && is_late && !pending.is_wait_explained && !is_explained_in_picture(model, CommandId(**command_id))
    };
    let Some(command_id) = model.pending.iter().find(waits).map(|(command_id, _)| *command_id) else { return };
    let Some(pending) = model.pending.get_mut(&command_id) else { return };
    pending.is_wait_explained = true;
    let mut text = format!("{} waits while time is stopped", pending.title);
    if model.may_set_clock() {
        text += &format!("; {} lets it run", model.keys.label("pause"));
    }
    model.notify(Tone::Warn, text);
}

/// Handles a finished command. If it failed promptly, its form reopens. Otherwise we keep the form until the operator
/// opens it again.
pub(crate) fn handle_done(model: &mut Model, command_id: CommandId, outcome: Result<String, String>) {
    let Pending { title, is_private, verb, begun_run_ms, victims, is_staged, form, .. } =
        model.pending.remove(&command_id.0).unwrap_or_default();
    if outcome.is_ok() {
        model.killed.extend(victims);
    }
    let is_submit = verb.is_some_and(|verb| verb.name == "submit");
    if is_submit {
        model.add_fact(Fact::Submit(command_id.0, Step::Left));
    }
    let is_explained_in_picture = is_explained_in_picture(model, command_id);
    let is_recent = model.now.run_ms.saturating_sub(begun_run_ms) <= FORM_RETURN_TIMEOUT_MS;
    let is_shown = model.list() == Some(&lists::commands::LIST)
        && model.row().is_some_and(|row| row.id == command_id.0.to_string());
    let mut text = outcome.clone().unwrap_or_default();
    if let Some(output) = output_mut(model, command_id) {
        output.add(text.as_bytes());
        output.progress.clear();
        output.ended = Some(outcome.clone().map(drop));
        text = Vec::from_iter(output.lines.iter().take(MESSAGE_BYTES_MAX).map(String::as_str)).join("; ");
    }
    feeds::expire(model);
    // Keep the page-sized output of a change out of the toast, since it may be a secret, as with `token create`.
    let is_report = verb.is_some_and(|verb| verb.changes_cluster() && verb.shown == Shown::Page);
    match outcome {
        Ok(_) if is_shown => {}
        Ok(_) if is_staged && model.view == View::Cluster => {}
        // The cluster view already shows an active fault, along with the key that heals it.
        Ok(_) if model.view == View::Cluster && verb.is_some_and(|verb| verb.name == lists::nodes::CUT.verb()) => {}
        Ok(_) if text.len() > MESSAGE_BYTES_MAX || is_report => {
            model.notify(Tone::Good, format!("{title} is done; :commands has its output"));
        }
        Ok(_) => model.notify(Tone::Good, clean(&text)),
        Err(why) => {
            let failed = clean(&format!("{title} failed: {why}"));
            let reopens = form.is_some() && model.dialog.is_none() && is_recent && !is_explained_in_picture;
            if !is_shown && !is_explained_in_picture && !reopens {
                model.notify(Tone::Bad, failed.clone());
            }
            let failed = match verb {
                Some(verb) if is_private => format!("{} failed", verb.name),
                _ => failed,
            };
            model.add_fact(if is_submit { Fact::Refused(failed) } else { Fact::Own(Tone::Bad, failed) });
            match form.map(|form| Form { error: clean(&why), ..form }) {
                Some(form) if reopens => {
                    model.dialog = Some(Dialog::Form(form));
                }
                form => model.draft = form.or(model.draft.take()),
            }
        }
    }
}

/// Returns the effect that stops a running command. Fails if the command has ended or must not be interrupted.
pub(crate) fn stop(model: &Model, command_id: CommandId) -> Result<Effect, String> {
    match model.pending.get(&command_id.0).and_then(|pending| pending.verb).ok_or("it has ended")? {
        verb if verb.runs == Runs::Uninterrupted => Err(format!("{} cannot be stopped: it ends by itself", verb.name)),
        _ => Ok(Effect::Stop(command_id)),
    }
}

/// Returns the command on the open page, if it only streams output until it is stopped. We stop such a command when the
/// operator leaves the page.
pub(crate) fn streaming_command(model: &Model) -> Option<CommandId> {
    let page =
        model.browse.page.as_ref().filter(|page| model.view == View::Page && *page.list == lists::commands::LIST);
    let command_id = page?.id.parse().ok()?;
    (model.pending.get(&command_id)?.verb?.shown == Shown::Followed).then_some(CommandId(command_id))
}

pub(crate) fn effects_or_warn(model: &mut Model, result: Result<Vec<Effect>, String>) -> Vec<Effect> {
    result.unwrap_or_else(|why| {
        model.notify(Tone::Warn, why);
        Vec::new()
    })
}

/// Checks that commands can run now: the past, a recording and a simulation cannot be changed.
pub(crate) fn check_live(model: &Model, name: &str) -> Result<(), String> {
    match &model.source {
        Source::Recording => Err(format!("{name}: a recording cannot be changed")),
        Source::Simulation(run) => Err(format!("{name}: a simulation takes its faults from its {}", run.of.source)),
        Source::Cluster if model.playback.is_some() => {
            Err(format!("{name}: you are looking at the past; press L first"))
        }
        Source::Cluster => Ok(()),
    }
}

/// Builds the operation's commands for the target rows and passes them to [`confirm_or_start`].
pub(crate) fn apply(model: &mut Model, operation: Operation) -> Result<Vec<Effect>, String> {
    let commands = operation.commands(&targets::rows(model)?, &model.verbs, &snapshot(model));
    let commands = commands.map_err(|failure| failure.message().to_owned())?;
    confirm_or_start(model, commands, None)
}

/// Shows or closes the terminal tab in which the selected node runs.
pub(crate) fn terminal_tab(model: &mut Model, close: bool) -> Result<Vec<Effect>, String> {
    let node = *only("a tab", &targets::nodes(model))?;
    let name = node.name.clone();
    if !model.live.is_local() {
        return Err("this cluster was not started by `up`: its nodes have no tabs here".into());
    }
    if close && node.live() {
        return Err(format!("{name} is running; kill it first"));
    }
    let node = node.id.ok_or_else(|| format!("the id of {name} is not known yet"))?;
    let command_id = model.begin(Pending {
        title: format!("{} the tab of {name}", if close { "close" } else { "show" }),
        ..Pending::default()
    });
    Ok(vec![Effect::Tab { command_id, node, close }])
}

/// Opens a form prefilled with the marked nodes and the `given` values, or restores its draft.
pub(crate) fn open_form(
    model: &mut Model,
    spec: &'static FormSpec,
    given: impl Fn(&str) -> Option<String>,
) -> Result<(), String> {
    // Only fault commands have a duration, so this identifies them.
    let is_fault_form = form::parser(&model.verbs, spec).get_arguments().any(|option| option.get_id() == "lasts");
    let live: Vec<_> = model.live.nodes.iter().filter(|node| node.live()).collect();
    if is_fault_form && live.iter().all(|node| node.last_status().is_some_and(|status| !status.faults_enabled)) {
        return Err(match live.is_empty() {
            true => "no node is reachable".into(),
            false => "fault injection is off; set enable_faults = true in cluster.toml and restart the nodes".into(),
        });
    }
    let chosen = Vec::from_iter(targets::nodes(model).iter().map(|node| node.name.clone()));
    // Refuse if more nodes are marked than the form has node fields.
    let node_fields = spec.words.iter().filter(|(_, word)| matches!(word, FieldKind::Node(_))).count();
    if node_fields > 0 && chosen.len() > node_fields {
        return Err(format!(
            "{} takes {}, and {} are marked (esc removes the marks)",
            spec.verb(),
            count(node_fields, "node"),
            chosen.len()
        ));
    }
    // Forms for edits and faults are always built afresh, because their values depend on the current selection.
    let draft = model.draft.take_if(|form| form.spec == spec && !spec.edits && !is_fault_form);
    let form = draft.unwrap_or_else(|| Form::new(spec, &model.verbs, (&model.names("node"), &chosen), given));
    model.dialog = Some(Dialog::Form(form));
    Ok(())
}

/// Submits a sample job. In the picture, it goes to the selected node.
pub(crate) fn submit_sample(model: &mut Model) -> Result<Vec<Effect>, String> {
    const SAMPLE: [&str; 3] = ["submit", "echo", "hello"];
    if model.view == View::Cluster && model.is_picture_layout() {
        let node = only("submit", &targets::nodes(model))?.name.clone();
        return confirm_or_start_words(model, &[&SAMPLE[..], &["--node", &node]].concat());
    }
    confirm_or_start_words(model, &SAMPLE)
}

/// Opens the submit form for the selected node. Enter alone submits a default job that any cluster can run.
pub(crate) fn open_submit_to_node(model: &mut Model) -> Result<(), String> {
    let node = only("submit", &targets::nodes(model))?.name.clone();
    open_form(model, &form::SUBMIT, |field| match field {
        "node" => Some(node.clone()),
        "handler" => Some("echo".into()),
        _ => None,
    })?;
    // A draft keeps what the operator has typed, except for the node.
    if let Some(Dialog::Form(form)) = &mut model.dialog
        && let Some(index) = form.position("node")
    {
        form.entries[index].text = Field::new(&node);
    }
    Ok(())
}
