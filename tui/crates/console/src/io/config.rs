//! The config file: `$XDG_CONFIG_HOME/raftdeck/console.toml` (or `~/.config/..`), or the one that `--config` names.
//!
//! ```toml
//! theme = "light"        # dark, light, colour-blind, mono, terminal
//! ascii = true           # ASCII marks only
//! mouse = false          # clicks select, the wheel scrolls; on in a demo
//! read_only = true       # no key changes the cluster
//! [keys]                 # names are those of `raftdeck bindings`
//! kill = ["f9"]
//! submit = []            # none
//! [colors]               # dim, focus, good, warn, bad, you
//! warn = "#d78700"       # or a name, or a number of the 256
//! [contexts.prod]        # `--context prod`, `:context prod`
//! connect = ["db1:7101"] # or cluster, or dir
//! cert = "prod.crt"      # or token_file and ca
//! read_only = true
//! ```
//!
//! Invariants:
//! - each error produces one message with its line number. The invalid value is ignored, the other settings apply, and
//!   the console still opens;
//! - an error never disables a safeguard: any error that is not just about colours makes the console read-only.

use std::{
    collections::BTreeMap,
    env, fs, io,
    ops::Range,
    path::{Path, PathBuf},
    str::FromStr as _,
};

use raftdeck_admin::connect::ClusterArgs;
use ratatui::style::Color;
use serde::Deserialize;
use toml::Spanned;

use crate::{
    model::{
        bindings::{Binding, When},
        keymap::{Key, Keymap},
    },
    style::theme::{ROLES, Theme},
};

const BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    theme: Option<Spanned<String>>,
    ascii: bool,
    mouse: Option<bool>,
    read_only: bool,
    keys: BTreeMap<Spanned<String>, Vec<Spanned<String>>>,
    colors: BTreeMap<Spanned<String>, Spanned<String>>,
    contexts: BTreeMap<Spanned<String>, Context>,
}

/// A named cluster and the credentials for it, from a `[contexts.NAME]` table.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Context {
    cluster: Option<PathBuf>,
    connect: Vec<String>,
    dir: Option<PathBuf>,
    cert: Option<PathBuf>,
    ca: Option<PathBuf>,
    token_file: Option<PathBuf>,
    read_only: bool,
}

impl Context {
    /// Returns the context's cluster options and its read-only flag. Relative paths are resolved against the config
    /// file's directory, and `~/` against the home directory.
    fn options(self, directory: &Path) -> Result<(ClusterArgs, bool), &'static str> {
        let Context { cluster, connect, dir, cert, ca, token_file, read_only } = self;
        if [cluster.is_some(), !connect.is_empty(), dir.is_some()].into_iter().filter(|is| *is).count() != 1 {
            return Err("expected exactly one of connect, cluster and dir");
        }
        if cert.is_some() && (ca.is_some() || token_file.is_some()) {
            return Err("expected either cert, or token_file with ca");
        }
        let resolve = |path: PathBuf| match (path.strip_prefix("~"), env::home_dir()) {
            (Ok(rest), Some(home)) => home.join(rest),
            _ => directory.join(path),
        };
        let [cluster, dir, cert, ca, token_file] = [cluster, dir, cert, ca, token_file].map(|path| path.map(resolve));
        Ok((ClusterArgs { cluster, connect, dir, cert, ca, token_file, ignores_environment: true }, read_only))
    }
}

/// The valid settings of the config file, and the errors found in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Config {
    pub(crate) theme: Option<Theme>,
    pub(crate) ascii: bool,
    pub(crate) mouse: Option<bool>,
    pub(crate) read_only: bool,
    pub(crate) keys: Keymap,
    pub(crate) colors: [Option<Color>; ROLES.len()],
    /// The named clusters, each with its read-only flag.
    pub(crate) contexts: BTreeMap<String, (ClusterArgs, bool)>,
    /// Error messages, with file name and line number.
    pub(crate) errors: Vec<String>,
    /// True if an invalid setting may have been meant as a safeguard. The console is then read-only.
    pub(crate) forces_read_only: bool,
}

pub(crate) fn default_path() -> Option<PathBuf> {
    let home = |name: &str| env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    let base = home("XDG_CONFIG_HOME").or_else(|| Some(home("HOME")?.join(".config")))?;
    Some(base.join("raftdeck").join("console.toml"))
}

/// Reads the given config file, or else the default one if it exists.
pub(crate) fn read(named: Option<&Path>) -> Config {
    let Some(path) = named.map(Path::to_owned).or_else(default_path) else { return Config::default() };
    match load(&path) {
        Ok(text) => parse(&text, &path.display().to_string()),
        Err(e) if named.is_none() && e.kind() == io::ErrorKind::NotFound => Config::default(),
        Err(e) => {
            Config { errors: vec![format!("{}: {e}", path.display())], forces_read_only: true, ..Config::default() }
        }
    }
}

fn load(path: &Path) -> io::Result<String> {
    if fs::metadata(path)?.len() > BYTES_MAX {
        return Err(io::Error::other(format!("larger than {BYTES_MAX} bytes")));
    }
    raftdeck_shared::text_file::read_source(path)
}

/// Parses the text of a config file. `name` is the file's path, used in errors and to resolve relative paths.
fn parse(text: &str, name: &str) -> Config {
    let line =
        |span: &Range<usize>| 1 + text.as_bytes()[..span.start.min(text.len())].iter().filter(|b| **b == b'\n').count();
    let mut config = Config::default();
    let file: File = match toml::from_str(text) {
        Ok(file) => file,
        Err(e) => {
            let location = e.span().map_or(String::new(), |span| format!(":{}", line(&span)));
            config.errors.push(format!("{name}{location}: {}", raftdeck_shared::parse_errors::of_toml(text, &e)));
            return Config { forces_read_only: true, ..config };
        }
    };
    let mut report_error =
        |span: Range<usize>, why: String| config.errors.push(format!("{name}:{}: {why}", line(&span)));
    if let Some(theme) = &file.theme {
        match Theme::parse(theme.get_ref()) {
            Ok(theme) => config.theme = Some(theme),
            Err(why) => report_error(theme.span(), why),
        }
    }
    config.ascii = file.ascii;
    config.mouse = file.mouse;
    config.read_only = file.read_only;
    // Unbind all the configured actions first, so that two actions can swap their keys.
    let configured: Vec<_> = file.keys.iter().filter(|(name, _)| config.keys.named(name.get_ref()).is_some()).collect();
    for (name, _) in &configured {
        let _ = config.keys.set(name.get_ref(), &[], |_| false);
    }
    // The default keys of list actions and of newer actions yield to the user's bindings. That way an existing config
    // file stays valid when a release adds an action.
    let yields = |binding: &Binding| {
        let is_newer = matches!(binding.when, When::List(_) | When::Lists)
            || matches!(
                binding.name,
                "admin"
                    | "problems"
                    | "slow-replay"
                    | "timeout"
                    | "stage"
                    | "picture"
                    | "raft-tabs"
                    | "matrix"
                    | "message"
                    | "write-x"
                    | "read-x"
            );
        is_newer && configured.iter().all(|(name, _)| name.get_ref() != binding.name)
    };
    for (action, keys) in &file.keys {
        let parsed: Result<Vec<Key>, (Range<usize>, String)> =
            keys.iter().map(|key| Key::parse(key.get_ref()).map_err(|why| (key.span(), why))).collect();
        let set = parsed
            .and_then(|keys| config.keys.set(action.get_ref(), &keys, yields).map_err(|why| (action.span(), why)));
        if let Err((span, why)) = set {
            report_error(span, why);
            config.keys.reset(action.get_ref());
            config.forces_read_only = true;
        }
    }
    for (context, settings) in file.contexts {
        match settings.options(Path::new(name).parent().unwrap_or(Path::new(""))) {
            Ok(options) => drop(config.contexts.insert(context.into_inner(), options)),
            Err(why) => {
                report_error(context.span(), format!("context {}: {why}", context.get_ref()));
                config.forces_read_only = true;
            }
        }
    }
    for (role, colour) in &file.colors {
        match (ROLES.iter().position(|r| r == role.get_ref()), Color::from_str(colour.get_ref())) {
            (None, _) => report_error(role.span(), format!("unknown role {:?}: {}", role.get_ref(), ROLES.join(", "))),
            (Some(_), Err(_)) => report_error(colour.span(), format!("bad colour {:?}", colour.get_ref())),
            (Some(index), Ok(colour)) => config.colors[index] = Some(colour),
        }
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_settings_apply_and_each_error_names_its_line() {
        let text = "theme = \"darkish\"\nascii = true\n[keys]\nkill = [\"f9\"]\nheal = [\"q\"]\nfly = [\"f\"]\nsort = [\"hyper-o\"]\n\
                    [colors]\nwarn = \"#d78700\"\nbad = \"rot\"\nsky = \"blue\"\n";
        let config = parse(text, "c.toml");
        assert_eq!((config.theme, config.ascii), (None, true));
        assert_eq!(config.keys.named("kill").unwrap().label(), "f9");
        assert_eq!(config.keys.named("heal").unwrap().label(), "H", "an invalid key does not replace the default");
        assert_eq!(config.colors[3], Some(Color::Rgb(0xd7, 0x87, 0x00)));
        let mut lines: Vec<&str> = config.errors.iter().map(|m| m.split(": ").next().unwrap()).collect();
        lines.sort_unstable();
        assert_eq!(lines, ["c.toml:1", "c.toml:10", "c.toml:11", "c.toml:5", "c.toml:6", "c.toml:7"]);
    }

    #[test]
    fn only_a_mistake_in_the_colours_leaves_the_console_writable() {
        for (text, forces_read_only) in [
            ("read_only = true\nmouse = \"yes\"\n", true),
            ("readonly = true\n", true),
            ("[colors]\nread_only = true\n", true),
            ("[keys]\nkil = []\n", true),
            ("[contexts.prod]\ndir = \"a\"\nread-only = true\n", true),
            ("[contexts.prod]\nread_only = true\n", true),
            ("theme = \"pink\"\n[colors]\nbad = \"rot\"\n", false),
        ] {
            let config = parse(text, "c.toml");
            assert_eq!((config.forces_read_only, config.errors.is_empty()), (forces_read_only, false), "{text}");
        }
    }

    #[test]
    fn the_paths_of_a_context_are_relative_to_its_file() {
        let config = parse(
            "\u{feff}[contexts.prod]\r\nconnect = [\"h:1\"]\r\ncert = \"a.crt\"\r\nread_only = true\r\n",
            "/etc/c.toml",
        );
        let (options, read_only) = &config.contexts["prod"];
        assert_eq!(
            (options.cert.as_deref(), options.ignores_environment, *read_only),
            (Some(Path::new("/etc/a.crt")), true, true)
        );
    }

    #[test]
    fn the_key_of_a_list_gives_way_to_a_configured_one() {
        let config = parse("[keys]\nheal = [\"i\"]\nquit = [\"U\"]\n", "c.toml");
        assert_eq!(config.errors, [""; 0]);
        assert_eq!(["heal", "details", "admin"].map(|name| config.keys.label(name)), ["i", "", ""]);
    }

    #[test]
    fn a_key_of_the_cluster_view_takes_none_from_the_lists() {
        let config = parse("[keys]\ncut = [\"a\"]\n", "c.toml");
        assert_eq!(config.errors, [""; 0]);
        assert_eq!(["cut", "mark-all"].map(|name| config.keys.label(name)), ["a", "a"]);
    }

    #[test]
    fn keys_can_be_swapped() {
        let config = parse("[keys]\ncut = [\"r\"]\nrestart = [\"x\"]\n", "c.toml");
        assert!(config.errors.is_empty(), "{:?}", config.errors);
        assert_eq!(config.keys.named("cut").unwrap().label(), "r");
    }

    #[test]
    fn errors_name_the_config_file() {
        for (text, error) in [
            ("theme = \n", "c.toml:1: "),
            ("[keys]\nmessages = [\"f9\"]\n", "c.toml:2: \"messages\" is not an action; `message` opens a message"),
            ("thme = \"dark\"\n", "c.toml:1: unknown field `thme`"),
            ("ascii\u{a0}= true\n", "c.toml:1: column 6 has a no-break space"),
            ("ascii = 1\n", "c.toml:1: invalid type"),
        ] {
            let config = parse(text, "c.toml");
            assert!(config.errors[0].starts_with(error) && config.forces_read_only, "{:?}", config.errors);
        }
        assert!(read(Some(Path::new("/nowhere/c.toml"))).errors[0].starts_with("/nowhere/c.toml: "));
    }
}
