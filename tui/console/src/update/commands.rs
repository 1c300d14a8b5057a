//! Commands from the console. Keys, forms and the palette fill in a [`Command`]; its effect is shown, the operator confirms it,
//! and it runs as it would from the command line.
//!
//! Laws:
//! - if a command would be refused, the operator sees why instead of a question;
//! - a command that takes the quorum away is never one key press: its name has to be typed.

use raftdeck_control::commands::{Cluster, Command, Node, Preview};
use raftdeck_shared::wire;

use crate::{
    model::{
        Button, Confirm, Dialog, Model, Source,
        form::{Form, FormSpec, Names},
        lists,
        msg::Effect,
        view::View,
    },
    style::theme::Tone,
    world::{
        fact::{Fact, Slot},
        jobs, node,
    },
};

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
        queues: world.queues().to_vec(),
        jobs: world.jobs.iter().flat_map(|page| &page.jobs).map(|job| (job.id, jobs::state(job).to_owned())).collect(),
        matching: model.browse.counted.clone(),
    }
}

/// What a command would do now. Nothing for one that would be refused by now.
pub(crate) fn preview(model: &Model, command: &Command) -> Preview {
    command.preview(&cluster(model)).unwrap_or_default()
}

/// Asks the operator about a command, or runs it at once if it takes nothing away. Fails if it would be refused.
pub(crate) fn ask(model: &mut Model, mut command: Command) -> Result<Vec<Effect>, String> {
    let preview = command.preview(&cluster(model)).map_err(|failure| failure.message().to_owned())?;
    if !command.asks() {
        return Ok(start(model, command));
    }
    if preview.loses_quorum {
        command.force();
    }
    let confirm = Confirm { command, button: Button::Cancel, typed: Default::default() };
    model.dialog = Some(Dialog::Confirm(Box::new(confirm)));
    Ok(Vec::new())
}

/// Parses the words of a command line, and asks about the command.
pub(crate) fn ask_words<'a>(
    model: &mut Model,
    words: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<Effect>, String> {
    ask(model, Command::parse(words)?)
}

pub(crate) fn start(model: &mut Model, command: Command) -> Vec<Effect> {
    let words = command.words().join(" ");
    model.add_fact(Fact::Did { text: format!("YOU {words}"), action: command.action() });
    model.same_as = command.line(&model.flags);
    model.browse.unmark_jobs();
    let act = model.begin(words, false);
    vec![Effect::Run { act, command }]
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
    node.map_or_else(|| Ok(Vec::new()), |node| ask_words(model, [name, &node].into_iter().chain(group.as_deref())))
}

/// Asks about a command for jobs, such as `cancel`.
pub(crate) fn on_jobs(model: &mut Model, name: &str) -> Result<Vec<Effect>, String> {
    if model.browse.jobs_all && model.view == View::Jobs {
        let words = jobs::selection(&lists::wanted(model))?;
        return ask_words(model, std::iter::once(name).chain(words.iter().map(String::as_str)));
    }
    let ids: Vec<u64> = match model.view {
        View::Job => vec![model.browse.job],
        _ if model.browse.jobs_marked.is_empty() => {
            lists::job_under_cursor(model).map(|job| job.id).into_iter().collect()
        }
        _ => model.browse.jobs_marked.iter().copied().collect(),
    };
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    match ids.is_empty() {
        true => Err(format!("no job to {name}")),
        false => ask_words(model, std::iter::once(name).chain(ids.iter().map(String::as_str))),
    }
}

pub(crate) fn cut(model: &mut Model) -> Result<Vec<Effect>, String> {
    ask_words(model, ["cut", &marked(model).join(",")])
}

pub(crate) fn pause(model: &mut Model) -> Result<Vec<Effect>, String> {
    let queue = lists::queue_under_cursor(model).ok_or("no queue under the cursor")?;
    ask_words(model, [if queue.paused { "resume" } else { "pause" }, &queue.name])
}

/// Heals a fault; at both ends if it is a cut link.
pub(crate) fn heal_one(model: &mut Model) -> Result<Vec<Effect>, String> {
    let faults = lists::faults(&model.live);
    let fault = faults.get(model.browse.row(View::Faults)).ok_or("no active fault under the cursor")?;
    ask_words(model, std::iter::once("heal").chain(fault.ids.iter().map(String::as_str)))
}

pub(crate) fn tab(model: &mut Model, close: bool) -> Result<Vec<Effect>, String> {
    let Some(node) = model.live.nodes.get(model.cursor) else { return Ok(Vec::new()) };
    let name = node.name.clone();
    if !model.is_local {
        return Err("the nodes do not run in a folder of this machine: they have no tabs here".into());
    }
    if close && node.live() {
        return Err(format!("{name} is running; kill it first"));
    }
    let node = node.id.ok_or_else(|| format!("the id of {name} is not known yet"))?;
    let act = model.begin(format!("{} the tab of {name}", if close { "close" } else { "show" }), false);
    Ok(vec![Effect::Tab { act, node, close }])
}

/// Opens a form, filled in with the marked nodes.
pub(crate) fn open_form(model: &mut Model, spec: &'static FormSpec) -> Result<(), String> {
    let live: Vec<_> = model.live.nodes.iter().filter(|node| node.live()).collect();
    if spec.is_fault() && live.iter().all(|node| node.last_status().is_some_and(|status| !status.faults_enabled)) {
        return Err(match live.is_empty() {
            true => "no node is reachable".into(),
            false => "fault injection is off; set enable_faults = true in cluster.toml and restart the nodes".into(),
        });
    }
    let members = model.live.nodes.iter().filter(|node| !model.live.gone(node));
    let nodes = members.map(|node| node.name.clone()).collect();
    let form = Form::new(spec, &Names { nodes, marked: marked(model), handlers: model.handlers.clone() });
    model.dialog = Some(Dialog::Form(form));
    Ok(())
}

pub(crate) fn submit(model: &mut Model, form: &Form) -> Result<Vec<Effect>, String> {
    let [handler, payload, queue] = &form.entries[..] else { return Err("expected handler, payload and queue".into()) };
    let (handler, queue, payload) = (handler.value(), queue.value(), payload.text.text().into_bytes().into());
    if handler.is_empty() {
        return Err("fill in: handler".into());
    }
    let job = wire::NewJob { handler, payload, queue, ..Default::default() };
    let act = model.begin(format!("submit {}", job.handler), true);
    Ok(vec![Effect::Submit { act, job: Box::new(job) }])
}
