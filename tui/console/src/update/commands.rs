//! Commands from the console. Keys, forms and the palette fill in a [`Command`]; its effect is shown, the operator confirms it,
//! and it runs as it would from the command line.
//!
//! Laws:
//! - if a command would be refused, the operator sees why instead of a question;
//! - a question that reads the cluster takes no yes before it shows what it has read, and the yes runs the bound command;
//! - a command that takes the quorum away is never one key press: its name has to be typed.

use raftdeck_control::{
    commands::{Cluster, Command, Confirmation, Impact, Node, Preview, Runs, Shown},
    text::shell_line,
};

use super::{feeds, rows};
use crate::{
    lists::{self, commands::Output, declaration::FormSpec},
    model::{
        Button, Confirm, Dialog, Model, Pending, Source,
        form::{self, Form},
        listing::Part,
        msg::{ActId, Effect},
        view::View,
    },
    style::{text::clean, theme::Tone},
    world::{
        fact::{Fact, Slot},
        jobs, node,
    },
};

/// Most outputs that are kept of commands that have ended, and their size.
const OUTPUTS_MAX: usize = 50;
const OUTPUT_BYTES_MAX: usize = 8 << 20;

/// A longer output does not fit into a message.
const MESSAGE_BYTES_MAX: usize = 200;

/// The cluster as the console sees it now.
pub(crate) fn cluster(model: &Model) -> Cluster {
    let world = &model.live;
    let overview = world.overview();
    let node = |node: &node::Node| Node {
        id: node.id,
        name: node.name.clone(),
        api: node.api.clone(),
        takes_faults: node.live_status().map(|status| status.faults_enabled),
    };
    let timeouts = world.nodes.iter().filter_map(node::Node::last_status).map(|status| status.election_timeout_ms);
    let groups = world.groups();
    // As on the command line, a command that names no group is about the first.
    let (leader, network) = match groups.first() {
        Some(first) => (first.leader, first.network.clone()),
        None => (overview.leader.and_then(|slot| world.node(slot)?.id), overview.network),
    };
    Cluster {
        nodes: world.nodes.iter().map(node).collect(),
        leader,
        network,
        groups,
        election_timeout_ms: timeouts.max().unwrap_or_default(),
        is_local: model.is_local,
        queues: model
            .answer(&lists::queues::LIST, Part::Rows)
            .map_or(world.queues(), |(table, _)| &table.queues)
            .to_vec(),
        jobs: world.jobs.iter().flat_map(|page| &page.jobs).map(|job| (job.id, jobs::state(job).to_owned())).collect(),
    }
}

/// What a command would do now. Nothing for one that would be refused by now.
pub(crate) fn preview(model: &Model, command: &Command) -> Preview {
    command.preview(&cluster(model)).unwrap_or_default()
}

/// Asks the operator about commands of one kind, or runs them at once if they take nothing away. Fails if one would be refused.
pub(crate) fn ask(model: &mut Model, mut all: Vec<Command>, form: Option<Form>) -> Result<Vec<Effect>, String> {
    let cluster = cluster(model);
    for command in &mut all {
        model.check_verb(command.verb)?;
        check_live(model, command.verb.name)?;
        if command.preview(&cluster).map_err(|failure| failure.message().to_owned())?.loses_quorum {
            command.force();
        }
    }
    if all.iter().all(|command| command.confirmation() == Confirmation::None) {
        return Ok(start(model, all, form.as_ref()));
    }
    let reads_first = all.iter().any(|command| command.confirmation() == Confirmation::Bound);
    let binding = reads_first.then(|| model.next_act());
    let effects = Vec::from_iter(binding.map(|act| Effect::Bind { act, commands: all.clone() }));
    let command = all.remove(0);
    let confirm = Confirm { command, more: all, binding, form, button: Button::Cancel, typed: Default::default() };
    model.dialog = Some(Dialog::Confirm(Box::new(confirm)));
    Ok(effects)
}

/// Returns the read for which the open question waits.
pub(crate) fn binding(model: &Model) -> Option<ActId> {
    match &model.dialog {
        Some(Dialog::Confirm(confirm)) => confirm.binding,
        _ => None,
    }
}

/// Puts the bound commands into their question, or closes it with the reason. An answer to an earlier question is dropped.
pub(crate) fn bound(model: &mut Model, act: ActId, bound: Result<Vec<Command>, String>) {
    let Some(Dialog::Confirm(confirm)) = &mut model.dialog else { return };
    if confirm.binding != Some(act) {
        return;
    }
    match bound {
        Ok(mut all) => {
            confirm.command = all.remove(0);
            confirm.more = all;
            confirm.binding = None;
        }
        Err(why) => {
            model.dialog = confirm.form.take().map(|form| Dialog::Form(Form { wrong: clean(&why), ..form }));
            model.notify(Tone::Warn, clean(&why));
        }
    }
}

/// Parses the words of a command line, and asks about the command.
pub(crate) fn ask_words(model: &mut Model, words: &[&str]) -> Result<Vec<Effect>, String> {
    ask(model, vec![model.verbs.parse(words)?], None)
}

pub(crate) fn start(model: &mut Model, all: Vec<Command>, form: Option<&Form>) -> Vec<Effect> {
    let start = |command: Command| {
        if let Impact::Changes(action) = command.verb.impact {
            let title = if command.has_private_title() { command.verb.name.to_owned() } else { command.title() };
            model.add_fact(Fact::Did { text: clean(&format!("YOU {title}")), action });
        }
        model.same_as = command.line(&model.flags);
        let pending = Pending {
            title: clean(&command.title()),
            is_private: command.has_private_title(),
            verb: Some(command.verb),
            form: form.cloned(),
        };
        let act = begin(model, pending, shell_line(command.words()));
        let same_as = model.same_as.clone();
        output(model, act).into_iter().for_each(|output| output.same_as = Some(same_as.clone()));
        if command.verb.shown != Shown::Message {
            rows::open_page(model, &lists::commands::LIST, act.0.to_string());
        }
        Effect::Run { act, command: Box::new(command) }
    };
    all.into_iter().map(start).collect()
}

/// Registers a command, and makes room for its output.
fn begin(model: &mut Model, pending: Pending, line: String) -> ActId {
    let act = model.begin(pending);
    let bytes = |outputs: &[Output]| outputs.iter().flat_map(|output| &*output.lines).map(String::len).sum::<usize>();
    while (model.outputs.len() > OUTPUTS_MAX || bytes(&model.outputs) > OUTPUT_BYTES_MAX)
        && let Some(oldest) = model.outputs.iter().position(|output| output.ended.is_some())
    {
        model.outputs.remove(oldest);
    }
    model.outputs.push(Output { act: act.0, line, at_ms: model.now.unix_ms, ..Output::default() });
    act
}

/// Shows a text as the output of a command.
pub(crate) fn show_text(model: &mut Model, line: String, text: String) {
    let act = begin(model, Pending::default(), line);
    rows::open_page(model, &lists::commands::LIST, act.0.to_string());
    done(model, act, Ok(text));
}

pub(crate) fn output(model: &mut Model, act: ActId) -> Option<&mut Output> {
    model.outputs.iter_mut().find(|output| output.act == act.0)
}

/// Takes the end of a command. A refused form is opened again.
pub(crate) fn done(model: &mut Model, act: ActId, outcome: Result<String, String>) {
    let Pending { title, is_private, verb, form } = model.pending.remove(&act.0).unwrap_or_default();
    let is_submit = verb.is_some_and(|verb| verb.name == "submit");
    let is_shown =
        model.list() == Some(&lists::commands::LIST) && model.row().is_some_and(|row| row.id == act.0.to_string());
    let mut text = outcome.clone().unwrap_or_default();
    if let Some(output) = output(model, act) {
        output.add(text.as_bytes());
        output.progress.clear();
        output.ended = Some(outcome.clone().map(drop));
        text = Vec::from_iter(output.lines.iter().take(MESSAGE_BYTES_MAX).map(String::as_str)).join("; ");
    }
    feeds::expire(model);
    // Such output may be a secret, as that of `token create` is.
    let is_report = verb.is_some_and(|verb| verb.changes_cluster() && verb.shown == Shown::Page);
    match outcome {
        Ok(_) if is_shown => {}
        Ok(_) if text.len() > MESSAGE_BYTES_MAX || is_report => {
            model.notify(Tone::Good, format!("{title} is done; :commands has its output"));
        }
        Ok(_) => model.notify(Tone::Good, clean(&text)),
        Err(why) => {
            let failed = clean(&format!("{title} failed: {why}"));
            if !is_shown {
                model.notify(Tone::Bad, failed.clone());
            }
            let failed = verb.filter(|_| is_private).map_or(failed, |verb| format!("{} failed", verb.name));
            model.add_fact(if is_submit { Fact::Refused(failed) } else { Fact::Own(Tone::Bad, failed) });
            match form.map(|form| Form { wrong: clean(&why), ..form }) {
                Some(form) if model.dialog.is_none() => model.dialog = Some(Dialog::Form(form)),
                form => model.refused = form.or(model.refused.take()),
            }
        }
    }
}

pub(crate) fn stop(model: &Model, act: ActId) -> Result<Vec<Effect>, String> {
    match model.pending.get(&act.0).and_then(|pending| pending.verb).ok_or("it has ended")? {
        verb if verb.runs == Runs::Uninterrupted => Err(format!("{} cannot be stopped: it ends by itself", verb.name)),
        _ => Ok(vec![Effect::Stop(act)]),
    }
}

/// The command whose output is shown, if it only follows something. It ends when the operator leaves it.
pub(crate) fn followed(model: &Model) -> Option<ActId> {
    let page =
        model.browse.page.as_ref().filter(|page| model.view == View::Page && *page.list == lists::commands::LIST);
    let act = page?.id.parse().ok()?;
    (model.pending.get(&act)?.verb?.shown == Shown::Followed).then_some(ActId(act))
}

pub(crate) fn or_notify(model: &mut Model, asked: Result<Vec<Effect>, String>) -> Vec<Effect> {
    asked.unwrap_or_else(|why| {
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

/// Returns the marked nodes; without marks, the node under the cursor.
fn marked(model: &Model) -> Vec<String> {
    let slots = if model.marked.is_empty() { vec![Slot(model.cursor)] } else { model.marked.iter().copied().collect() };
    slots.into_iter().filter_map(|slot| Some(model.live.node(slot)?.name.clone())).collect()
}

// The functions below ask about a command for what is marked or under the cursor. Their errors say why there is no question.

/// Asks about a command for a node, such as `kill`.
pub(crate) fn on_node(model: &mut Model, name: &str) -> Result<Vec<Effect>, String> {
    let node = model.live.node(Slot(model.cursor)).map(|node| node.name.clone());
    let group = model.live.selected.filter(|_| name == "transfer").map(|group| format!("--group={}", group.0));
    node.map_or_else(
        || Ok(Vec::new()),
        |node| ask_words(model, &Vec::from_iter([name, &node].into_iter().chain(group.as_deref()))),
    )
}

pub(crate) fn cut(model: &mut Model) -> Result<Vec<Effect>, String> {
    ask_words(model, &["cut", &marked(model).join(",")])
}

pub(crate) fn tab(model: &mut Model, close: bool) -> Result<Vec<Effect>, String> {
    let Some(node) = model.live.nodes.get(model.cursor) else { return Ok(Vec::new()) };
    let name = node.name.clone();
    if !model.is_local {
        return Err("this is not a local cluster: its nodes have no tabs here".into());
    }
    if close && node.live() {
        return Err(format!("{name} is running; kill it first"));
    }
    let node = node.id.ok_or_else(|| format!("the id of {name} is not known yet"))?;
    let act = model.begin(Pending {
        title: format!("{} the tab of {name}", if close { "close" } else { "show" }),
        ..Pending::default()
    });
    Ok(vec![Effect::Tab { act, node, close }])
}

/// Opens a form, filled in with the marked nodes and with what is `given`; or as it was when it was refused.
pub(crate) fn open_form(
    model: &mut Model,
    spec: &'static FormSpec,
    given: impl Fn(&str) -> Option<String>,
) -> Result<(), String> {
    // Only faults last for a time.
    let lasts = form::parser(&model.verbs, spec).get_arguments().any(|option| option.get_id() == "lasts");
    let live: Vec<_> = model.live.nodes.iter().filter(|node| node.live()).collect();
    if lasts && live.iter().all(|node| node.last_status().is_some_and(|status| !status.faults_enabled)) {
        return Err(match live.is_empty() {
            true => "no node is reachable".into(),
            false => "fault injection is off; set enable_faults = true in cluster.toml and restart the nodes".into(),
        });
    }
    let refused = model.refused.take_if(|form| form.spec == spec && !spec.edits);
    let form = refused.unwrap_or_else(|| Form::new(spec, &model.verbs, (&model.names("node"), &marked(model)), given));
    model.dialog = Some(Dialog::Form(form));
    Ok(())
}
