//! The options of the console, and the model that follows from them.

use std::path::PathBuf;

use raftdeck_control::cluster::{Member, Target};
use raftdeck_shared::{cluster::BUILT_IN_HANDLERS, ids::NodeId};

use super::config::{self, Config};
use crate::{
    model::Model,
    style::{
        text::clean,
        theme::{Glyphs, Skin, Theme},
    },
    world::fact::{Fact, Time},
};

/// The options of the command line for the console. They win over the config file.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Console")]
pub struct ConsoleArgs {
    /// View only: disable all actions
    #[arg(long, global = true)]
    pub read_only: bool,
    /// Colours: dark, light, colour-blind or mono
    #[arg(long, global = true, value_name = "THEME", value_parser = Theme::parse)]
    pub theme: Option<Theme>,
    /// Draw with ASCII characters only
    #[arg(long, global = true)]
    pub ascii: bool,
    /// Config file [default: ~/.config/raftdeck/console.toml]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// The model before any node was heard. Without a target, there is no cluster: it shows a recording or a simulation.
pub(crate) fn model(target: Option<&Target>, console_args: &ConsoleArgs, now: Time) -> Model {
    let Config { theme, ascii, mouse, read_only, keys, colors, mistakes } =
        config::read(console_args.config.as_deref());
    // The command line wins over NO_COLOR and a dumb terminal, and these over the config file.
    let found = match Theme::detect() {
        Theme::Mono => Theme::Mono,
        detected => theme.unwrap_or(detected),
    };
    let mut skin = Skin::new(console_args.theme.unwrap_or(found), Glyphs::choose(console_args.ascii || ascii));
    skin.own = colors;
    let file = target.and_then(|target| target.file.as_ref());
    let mut model = Model::new(file.map_or_else(String::new, |file| file.cluster_id.clone()), skin);
    model.now = now;
    if let Some(target) = target {
        (model.is_local, model.flags) = (target.folder.is_some(), target.flags.clone());
        for Member { id, name, api, .. } in &target.members {
            let name = clean(name.as_ref().unwrap_or(api));
            model.add_fact(Fact::Member { id: id.map(NodeId), name, api: api.clone() });
        }
    }
    let own_handlers = file.into_iter().flat_map(|file| file.handlers.keys().cloned());
    model.handlers = BUILT_IN_HANDLERS.map(str::to_owned).into_iter().chain(own_handlers).collect();
    model.read_only = console_args.read_only || read_only;
    (model.mouse, model.keys, model.notices) = (mouse, keys, mistakes);
    model
}
