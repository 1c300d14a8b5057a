//! The most useful keys in the current view, in order of importance. Both the footer and the help show this list.

use raftdeck_cluster::{
    diagnosis::Finding,
    world::{fact::Slot, node::Node},
};

use crate::{
    lists::nodes::{KILL, RESTART, TIMEOUT},
    model::{
        Model, Source,
        bindings::{Action, Direction, KeyContext, When},
        keymap::BoundKeys,
        view::{Pane, View},
    },
};

/// These keys come first when the operator controls the cluster's clock.
const FIRST_WITH_CLOCK: [&str; 9] =
    ["pause", "event-on", "kill", "restart", "cut", "run-job", "submit", "write-x", "read-x"];

pub(super) struct MainKey {
    /// The name of the key's binding. Empty for a lesson's own keys.
    pub(super) name: &'static str,
    pub(super) label: String,
    /// The key's one-word description in the footer. If `None`, the key appears only in the help.
    pub(super) word: Option<&'static str>,
    pub(super) help: String,
}

impl MainKey {
    /// Returns true for the help and quit keys, which go in the section bar rather than the footer.
    pub(super) fn is_in_bar(&self) -> bool {
        matches!(self.name, "help" | "quit")
    }

    pub(super) fn new(row: &BoundKeys, word: Option<&'static str>) -> MainKey {
        MainKey { name: row.binding.name, label: row.label(), word, help: row.binding.help.to_owned() }
    }
}

/// Returns the main keys for what is on screen: a lesson, a playback, or the live cluster.
pub(super) fn list(model: &Model) -> Vec<MainKey> {
    match &model.lesson {
        Some(lesson) if !lesson.is_exploring => {
            let key = |(label, word): (String, &'static str)| MainKey {
                name: "",
                label,
                word: Some(word),
                help: word.into(),
            };
            lesson.keys().into_iter().map(key).collect()
        }
        _ if model.view == View::History => history_keys(model),
        _ if model.playback.is_some() => playback_keys(model),
        _ => live_keys(model),
    }
}

/// Returns true if the picture is shown and the time keys control the cluster's clock.
pub(super) fn has_clock(model: &Model) -> bool {
    model.keys_control_clock() && model.view == View::Cluster && model.is_picture_layout()
}

/// Returns the keys for a live cluster: those that have a footer label, are permitted, and have an effect in this view.
fn live_keys(model: &Model) -> Vec<MainKey> {
    let context = model.key_context();
    let is_main = |BoundKeys { binding, keys }: &&BoundKeys| {
        binding.footer.is_some()
            && !keys.is_empty()
            && binding.when.is_active_in(context)
            && has_effect(model, binding.action, context)
            && model.allows(binding.action)
            && works_on_cluster(model, binding.action)
    };
    let mut keys =
        Vec::from_iter(model.keys.rows.iter().filter(is_main).map(|row| MainKey::new(row, footer_label(model, row))));
    if has_clock(model) {
        keys.sort_by_key(|key| FIRST_WITH_CLOCK.iter().position(|name| *name == key.name).unwrap_or(usize::MAX));
    }
    keys
}

/// Returns a key's footer label, if any. The overview and the picture show their less common keys only in the help.
fn footer_label(model: &Model, row: &BoundKeys) -> Option<&'static str> {
    let is_selected_up = model.live.node(Slot(model.cursor)).is_some_and(|node| node.live());
    let inapplicable = if is_selected_up { RESTART } else { KILL };
    match row.binding.action {
        Action::Quit if model.view == View::Page => Some("close"),
        Action::SwitchLayout if model.is_picture_layout() => Some("overview"),
        Action::Mark | Action::Zoom | Action::Pause if model.is_overview() && !model.zoom => None,
        Action::Mark if model.view == View::Cluster && model.is_picture_layout() => None,
        Action::Pause if has_clock(model) => Some(if model.is_time_stopped() { "run" } else { "stop time" }),
        // The clock keys leave room for only one of kill and restart, so hide the one that does not apply.
        Action::OnNodes(operation) if has_clock(model) && operation == inapplicable => None,
        _ => row.binding.footer,
    }
}

/// Returns true if a problem's remedy has a command that this user may run.
pub(super) fn can_fix(model: &Model, finding: &Finding) -> bool {
    let Some(words) = finding.command().map(|command| command.words()) else { return false };
    let command = model.verbs.parse(&Vec::from_iter(words.iter().map(String::as_str)));
    model.is_live() && command.is_ok_and(|command| model.check_verb(command.verb).is_ok())
}

/// Returns false if this cluster would refuse the action, whatever it acts on.
fn works_on_cluster(model: &Model, action: Action) -> bool {
    let world = &model.live;
    match action.verb(&model.verbs).map(|verb| verb.name) {
        Some("kill" | "cut" | "timeout" | "heal") => {
            world.nodes.iter().filter_map(Node::last_status).any(|status| status.faults_enabled)
        }
        Some("restart") => world.is_local(),
        Some("drain") => world.has_groups(),
        _ => true,
    }
}

/// Returns false if the action is bound here but of no use in this view.
fn has_effect(model: &Model, action: Action, context: KeyContext) -> bool {
    let is_list = When::Lists.is_active_in(context);
    match action {
        Action::Open | Action::Filter | Action::NextPane | Action::Zoom
            if context.view == View::Cluster && model.is_picture_layout() =>
        {
            false
        }
        Action::Mark => {
            When::Node.is_active_in(context) || context.list.is_some_and(|list| is_list && !list.actions.is_empty())
        }
        Action::Open => is_list || context.view == View::Cluster,
        Action::Filter if model.is_overview() => model.focus == Pane::Events,
        Action::Filter => model.filter_target().is_some(),
        Action::NextPane => context.view.lists().count() != 1,
        Action::Heal | Action::Form(_) => {
            context.list.is_none()
                || matches!(
                    (action, context.view),
                    (Action::Heal, View::Faults) | (Action::Form(_), View::Jobs | View::Queues)
                )
        }
        // Next to a list's actions, "pause" would seem to pause the selected row.
        Action::Pause => context.list.is_none(),
        Action::Event(Direction::Forward) | Action::Slower | Action::Faster | Action::NextMessage => has_clock(model),
        Action::OnNodes(operation) if operation == TIMEOUT => model.is_picture_layout(),
        Action::WriteRegister | Action::ReadRegister => model.live.has_clock(),
        Action::StageJob => model.live.is_slow_motion(),
        Action::Fix => model.selected_problem().is_some_and(|finding| can_fix(model, &finding)),
        Action::Go(View::Admin) => model.is_production_overview(),
        Action::Back | Action::Copy => context.view == View::Page,
        _ => true,
    }
}

fn single(model: &Model, name: &str, word: &'static str) -> Option<MainKey> {
    model.keys.named(name).map(|row| MainKey::new(row, Some(word)))
}

/// Returns one entry for two keys that do opposite things.
fn pair(model: &Model, names: [&'static str; 2], word: &'static str, help: &str) -> Option<MainKey> {
    let label = match names.map(|name| model.keys.label(name)).join(" ") {
        label if model.skin.glyphs.has_blocks && label == "up down" => "↑↓".to_owned(),
        label if model.skin.glyphs.has_blocks && label == "left right" => "←→".to_owned(),
        label => label,
    };
    Some(MainKey { name: names[0], label, word: Some(word), help: help.to_owned() })
}

fn history_keys(model: &Model) -> Vec<MainKey> {
    let episode = model.history_view().episode();
    let explained =
        |name, word, help: &str| single(model, name, word).map(|key| MainKey { help: help.to_owned(), ..key });
    let mut keys = vec![
        pair(model, ["up", "down"], "episode", "select the previous and the next episode"),
        pair(model, ["left", "right"], "cursor", "move the cursor through time"),
        pair(model, ["faster", "slower"], "zoom", "show a shorter and a longer time, from a minute to seven days"),
    ];
    if episode.is_some_and(|episode| model.can_replay(episode)) {
        keys.push(explained("open", "replay", "replay the episode"));
    }
    if episode.is_some_and(|episode| episode.campaigns.is_some()) {
        keys.push(single(model, "election-messages", "messages"));
    }
    keys.extend([
        explained("live", "now", "back to now, and follow the newest episode"),
        explained("filter", "filter", "list only the episodes that have some words"),
        single(model, "palette", "command"),
        single(model, "help", "help"),
        single(model, "quit", "quit"),
    ]);
    keys.into_iter().flatten().collect()
}

fn playback_keys(model: &Model) -> Vec<MainKey> {
    let play = match model.goal() {
        Some(_) => "stop",
        None if model.playing() => "pause",
        None => "play",
    };
    let end = match &model.source {
        Source::Cluster => "live",
        Source::Recording => "end",
        Source::Simulation(run) if run.ending.is_none() && model.shown().now.run_ms >= run.upto_ms => "run on",
        Source::Simulation(_) => "newest",
    };
    let single = |name, word| single(model, name, word);
    let pair = |back, on, word, help| pair(model, [back, on], word, help);
    let picture_key = match model.view {
        View::Cluster if model.is_picture_layout() => single("message", "message"),
        View::Cluster => single("stage", "picture"),
        _ => None,
    };
    let keys = [
        single("pause", play),
        single("live", end),
        picture_key,
        pair("event-back", "event-on", "event", "previous and next event"),
        pair("jump-back", "jump-on", "fault", "previous and next fault or election"),
        pair("step-back", "step-on", "100ms", "100 ms back and forward"),
        pair("slower", "faster", "speed", "play slower and faster"),
        single("slow-replay", "replay"),
        single("palette", "command"),
        single("help", "help"),
        single("quit", "quit"),
    ];
    keys.into_iter().flatten().collect()
}
