//! The console's options, and the initial model built from them.

use std::{path::PathBuf, sync::Arc};

use raftdeck_admin::{
    command::verbs::Verbs,
    connect::{ClusterArgs, Member, Target},
    load::ledger::Ledger,
};
use raftdeck_cluster::world::fact::{Fact, Time};
use raftdeck_look::terminal::Colours;
use raftdeck_shared::{cluster::BUILT_IN_HANDLERS, ids::NodeId};
use raftdeck_text::{cells::clean, tone::Tone, zone::Zone};

use super::config::{self, Config};
use crate::{
    model::{Model, Toast},
    style::{
        glyphs::Glyphs,
        theme::{Skin, Theme},
    },
};

/// How long the startup hint is shown, unless another message replaces it.
const HINT_MS: u64 = 30_000;

/// The options of the command line for the console. They win over the config file.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Console")]
pub struct ConsoleArgs {
    /// View only: disable all actions
    #[arg(long, global = true)]
    pub read_only: bool,
    /// Colours: dark, light, colour-blind, mono, or the terminal's own: terminal
    #[arg(long, global = true, value_name = "THEME", value_parser = Theme::parse)]
    pub theme: Option<Theme>,
    /// Draw with ASCII characters only
    #[arg(long, global = true)]
    pub ascii: bool,
    /// Config file [default: ~/.config/raftdeck/console.toml]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Use a named cluster and its credentials from the config file
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// The commands that the console offers.
    #[arg(skip)]
    pub verbs: Verbs,
    /// A message that the console shows at its start.
    #[arg(skip)]
    pub hint: Option<&'static str>,
    /// The demo's record of its jobs. The console shows the tally, and enters the jobs that it submits.
    #[arg(skip)]
    pub ledger: Option<Arc<Ledger>>,
}

/// Returns the options of the cluster named by `--context`. If the cluster is read-only, also returns the reason.
///
/// # Errors
/// The config file cannot be read, or does not name that cluster.
pub fn context(console_args: &ConsoleArgs) -> Result<Option<(ClusterArgs, Option<String>)>, String> {
    let Some(name) = &console_args.context else { return Ok(None) };
    let Config { mut contexts, errors, forces_read_only, .. } = config::read(console_args.config.as_deref());
    let known = Vec::from_iter(contexts.keys().map(String::as_str)).join(", ");
    match contexts.remove(name) {
        Some((cluster_args, false)) if forces_read_only => {
            Ok(Some((cluster_args, Some(format!("a mistake in the config file ({})", errors.join("; "))))))
        }
        Some((cluster_args, read_only)) => {
            Ok(Some((cluster_args, read_only.then(|| format!("the read-only context {name}")))))
        }
        None if forces_read_only => Err(errors.join("; ")),
        None if known.is_empty() => Err(format!("no context {name:?}: the config file has no [contexts.NAME]")),
        None => Err(format!("no context {name:?}: the config file has {known}")),
    }
}

pub(crate) fn target(console_args: &ConsoleArgs) -> Result<Target, String> {
    let (cluster_args, _) = context(console_args)?.unwrap_or_default();
    Target::find(&cluster_args).map_err(|why| why.message().to_owned())
}

/// Builds the initial model, before any node has reported. `target` is `None` for a recording or a simulation.
pub(crate) fn model(target: Option<&Target>, console_args: &ConsoleArgs, now: Time) -> Model {
    let Config { theme, ascii, mouse, read_only, keys, colors, contexts, mut errors, forces_read_only } =
        config::read(console_args.config.as_deref());
    // Precedence: the command line, then NO_COLOR or a dumb terminal, then the config file.
    let found = match Theme::detect() {
        Theme::Mono => Theme::Mono,
        detected => theme.unwrap_or(detected),
    };
    let mut skin = Skin::new(console_args.theme.unwrap_or(found), Glyphs::choose(console_args.ascii || ascii));
    skin.custom_colours = colors;
    skin.zone = Zone::Local;
    skin.colours = Colours::of_terminal();
    let file = target.and_then(|target| target.file.as_ref());
    let mut model = Model::new(file.map_or_else(String::new, |file| file.cluster_id.clone()), skin);
    model.now = now;
    if let Some(target) = target {
        model.live.set_local(target.directory.is_some());
        model.flags = target.flags.clone();
        for Member { id, name, api, .. } in &target.members {
            let name = clean(name.as_ref().unwrap_or(api));
            model.add_fact(Fact::Member { id: id.map(NodeId), name, api: api.clone() });
        }
    }
    let own_handlers = file.into_iter().flat_map(|file| file.handlers.keys().cloned());
    model.handlers = BUILT_IN_HANDLERS.map(str::to_owned).into_iter().chain(own_handlers).collect();
    // A context that is missing from the config file counts as read-only.
    let is_context_read_only =
        console_args.context.as_ref().is_some_and(|name| contexts.get(name).is_none_or(|(_, read_only)| *read_only));
    model.read_only = console_args.read_only || read_only || forces_read_only || is_context_read_only;
    if forces_read_only && let Some(first) = errors.first_mut() {
        *first += "; the console is read-only until the file is right";
    }
    model.context = console_args.context.as_deref().map(clean);
    model.contexts = contexts.into_keys().collect();
    // We fell back to the installed cluster. Say so, or say why it cannot be changed.
    if let Some(target) = target.filter(|target| target.fallback.is_some()) {
        let refusal = target.check_changeable().err();
        model.read_only |= refusal.is_some();
        model.notify(
            Tone::Warn,
            clean(&refusal.unwrap_or_else(|| format!("this is the installed cluster {}", target.name()))),
        );
    }
    if let Some(hint) = console_args.hint
        && !model.read_only
    {
        model.toast = Some(Toast { tone: Tone::Title, text: hint.into(), until_run_ms: Some(HINT_MS) });
    }
    model.verbs = console_args.verbs.clone();
    model.mouse = mouse;
    model.keys = keys;
    model.notices = errors.iter().map(|text| clean(text)).collect();
    model
}
