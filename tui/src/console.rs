//! The commands that open, record or describe the console: `console`, `record`, `replay` and `bindings`.

use std::{
    fs::File,
    future::pending,
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use clap::Args;
use raftdeck_admin::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs, roles},
    connect::{InGroup, Target},
    failure::Failure,
    list::{Columns, Row, column, table},
};
use raftdeck_console::{
    self,
    io::{headless::Headless, settings::ConsoleArgs},
};
use raftdeck_shared::ids::GroupId;
use raftdeck_text::{count, ms, values};
use serde::Serialize;

use crate::with_console::WithConsole;

#[derive(Debug, Args)]
pub struct Console {}

impl Execute for WithConsole<Console> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it opens a console of its own");

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        Outcome::after_handover(raftdeck_console::run(&Target::find(&context.cluster_args)?, &self.console_args).await)
    }
}

#[derive(Clone, Debug, Args)]
pub struct Record {
    /// File to write; it must not exist
    file: PathBuf,
    /// Stop after this long
    #[arg(long = "for", value_name = "DURATION", value_parser = values::duration)]
    length: Option<Duration>,
    #[command(flatten)]
    group: InGroup,
}

#[derive(Serialize)]
struct Recorded {
    file: String,
    facts: u64,
    nodes: usize,
}

impl Execute for Record {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &self.group.select(context.target()?.complete().await).await?;
        let until = async {
            match self.length {
                Some(length) => tokio::time::sleep(length).await,
                None => pending().await,
            }
        };
        let (facts, nodes) = raftdeck_console::record(target, &self.file, until).await?;
        let file = self.file.display().to_string();
        let text = format!(
            "{facts} events of {} recorded; to replay: raftdeck replay {}",
            count(nodes, "node"),
            raftdeck_text::shell_path(&self.file)
        );
        Ok(Outcome::new(&Recorded { file, facts, nodes }, text))
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Record { group: self.group.default_to(group)?, ..self.clone() })
    }
}

#[derive(Debug, Args)]
pub struct Replay {
    /// File written by `record`
    file: PathBuf,
    /// Write an SVG picture to this file instead; it must not exist
    #[arg(long, value_name = "FILE", value_parser = svg_file)]
    svg: Option<PathBuf>,
    /// Screen size of the picture
    #[arg(long, value_name = "COLUMNSxROWS", value_parser = values::size, default_value = "120x40", requires = "svg")]
    size: (u16, u16),
    /// Draw the screen at this time into the recording [default: the end; with --for, the beginning]
    #[arg(long, value_name = "DURATION", value_parser = values::duration, requires = "svg")]
    at: Option<Duration>,
    /// Keys to press first, by name, separated by spaces
    #[arg(long, value_name = "KEYS", default_value = "", hide_default_value = true, requires = "svg")]
    keys: String,
    /// Draw an animation of this length
    #[arg(long = "for", value_name = "DURATION", value_parser = values::duration, requires = "svg")]
    length: Option<Duration>,
}

impl Execute for WithConsole<Replay> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it opens a console of its own");

    async fn run(&self, _: &Context) -> Result<Outcome, Failure> {
        let console_args = self.for_own_cluster()?;
        match &self.args.svg {
            Some(picture) => draw(&self.args, picture, console_args),
            None => Outcome::after_handover(raftdeck_console::replay(&self.args.file, console_args).await),
        }
    }
}

/// Renders a recording as an SVG picture or animation, without opening a terminal.
fn draw(args: &Replay, picture: &Path, console_args: &ConsoleArgs) -> Result<Outcome, Failure> {
    let mut headless = Headless::replaying(&args.file, console_args)?;
    let end_ms = headless.length_ms();
    let default_ms = if args.length.is_some() { 0 } else { end_ms };
    let at_ms = args.at.map_or(default_ms, ms).min(end_ms);
    headless.seek(at_ms);
    headless.press(&args.keys).map_err(Failure::Usage)?;
    let svg = match args.length {
        Some(length) => headless.animation(args.size, at_ms, at_ms.saturating_add(ms(length)).min(end_ms)),
        None => headless.svg(args.size),
    };
    write_svg(picture, &svg)
}

#[derive(Serialize)]
struct SvgReport<'a> {
    file: &'a str,
    bytes: usize,
}

/// Parses the name of a picture. Any other extension would promise another format.
pub(super) fn svg_file(name: &str) -> Result<PathBuf, String> {
    let file = PathBuf::from(name);
    let is_svg = file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("svg"));
    if is_svg { Ok(file) } else { Err("the picture is an SVG, so its name must end in .svg".into()) }
}

pub(super) fn write_svg(picture: &Path, svg: &str) -> Result<Outcome, Failure> {
    let file = picture.display().to_string();
    let written = File::create_new(picture).and_then(|mut file| file.write_all(svg.as_bytes()));
    written.with_context(|| file.clone())?;
    let bytes = svg.len();
    Ok(Outcome::new(&SvgReport { file: &file, bytes }, format!("{bytes} bytes in {file}")))
}

#[derive(Debug, Args)]
pub struct Bindings {}

#[derive(Serialize)]
struct BindingsReport<'a> {
    keys: Vec<Binding<'a>>,
}

#[derive(Serialize)]
struct Binding<'a> {
    keys: Vec<&'a str>,
    name: &'a str,
    does: &'a str,
    #[serde(rename = "where")]
    place: &'a str,
}

impl Binding<'_> {
    fn row(&self) -> Row {
        Row::new(&self.name)
            .field("key", self.keys.join(" "))
            .field("name", self.name)
            .field("where", if self.place.is_empty() { "everywhere" } else { self.place })
            .field("does", self.does)
    }
}

const BINDING_COLUMNS: Columns = &[column("key", 0), column("name", 0), column("where", 0), column("does", 0)];

impl Execute for WithConsole<Bindings> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, _: &Context) -> Result<Outcome, Failure> {
        let rows = raftdeck_console::keys(&self.console_args).map_err(|mistakes| mistakes.join("; "))?;
        let keys = rows.iter().map(|[keys, name, does, place]| Binding {
            keys: keys.split_whitespace().collect(),
            name,
            does,
            place,
        });
        let report = BindingsReport { keys: keys.collect() };
        let text = table(BINDING_COLUMNS, None, &Vec::from_iter(report.keys.iter().map(Binding::row)));
        Ok(Outcome::new(&report, text))
    }
}
