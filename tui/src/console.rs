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
    out::Out,
};
use raftdeck_console::{
    self,
    io::{headless::Headless, settings::ConsoleArgs},
};
use raftdeck_shared::ids::GroupId;
use raftdeck_text::{count, ms, values};
use serde_json::{Value, json};

use crate::with_console::WithConsole;

#[derive(Debug, Args)]
pub struct Console {}

impl Execute for WithConsole<Console> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it opens a console of its own");

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        raftdeck_console::run(&Target::find(&context.cluster_args)?, &self.console_args).await?;
        Ok(Outcome::PRINTED)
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

impl Execute for Record {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        record(&context.target()?.complete().await, self, &context.out).await?;
        Ok(Outcome::PRINTED)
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
    #[arg(long, value_name = "FILE")]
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

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        replay(&self.args, self.for_own_cluster()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn record(target: &Target, args: &Record, out: &Out) -> Result<(), Failure> {
    let target = &args.group.select(target.clone()).await?;
    let until = async {
        match args.length {
            Some(length) => tokio::time::sleep(length).await,
            None => pending().await,
        }
    };
    let (facts, nodes) = raftdeck_console::record(target, &args.file, until).await?;
    let file = args.file.display().to_string();
    out.print(&json!({ "file": file, "facts": facts, "nodes": nodes }), || {
        format!(
            "{facts} events of {} recorded; to replay: raftdeck replay {}",
            count(nodes, "node"),
            values::shell_path(&args.file)
        )
    })
}

async fn replay(args: &Replay, console_args: &ConsoleArgs, out: &Out) -> Result<(), Failure> {
    match &args.svg {
        Some(picture) => draw(args, picture, console_args, out),
        None => Ok(raftdeck_console::replay(&args.file, console_args).await?),
    }
}

fn draw(args: &Replay, picture: &Path, console_args: &ConsoleArgs, out: &Out) -> Result<(), Failure> {
    let mut headless = Headless::replaying(&args.file, console_args)?;
    let end_ms = headless.length_ms();
    let default_ms = if args.length.is_some() { 0 } else { end_ms };
    let at_ms = args.at.map_or(default_ms, ms).min(end_ms);
    headless.at(at_ms);
    headless.press(&args.keys).map_err(Failure::Usage)?;
    let svg = match args.length {
        Some(length) => headless.animation(args.size, at_ms, at_ms.saturating_add(ms(length)).min(end_ms)),
        None => headless.svg(args.size),
    };
    write_svg(picture, &svg, out)
}

/// Writes a picture to a new file.
pub(super) fn write_svg(picture: &Path, svg: &str, out: &Out) -> Result<(), Failure> {
    let file = picture.display().to_string();
    let written = File::create_new(picture).and_then(|mut file| file.write_all(svg.as_bytes()));
    written.with_context(|| file.clone())?;
    out.print(&json!({ "file": file, "bytes": svg.len() }), || format!("{} bytes in {file}", svg.len()))
}

#[derive(Debug, Args)]
pub struct BareKeys {
    // The subcommands of `keys` also accept this option before their own name.
    #[command(flatten)]
    group: InGroup,
}

impl Execute for WithConsole<BareKeys> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        keys_as_text(&self.console_args, &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

/// Runs `keys` without a subcommand, which prints the key bindings. Its JSON output is the page as a single string.
fn keys_as_text(console_args: &ConsoleArgs, out: &Out) -> Result<(), Failure> {
    let (page, _) = raftdeck_console::keys(console_args).map_err(|mistakes| mistakes.join("; "))?;
    out.print(&page, || raftdeck_admin::legacy::keys_text(&page))
}

#[derive(Debug, Args)]
pub struct Bindings {}

impl Execute for WithConsole<Bindings> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        keys(&self.console_args, &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

fn keys(console_args: &ConsoleArgs, out: &Out) -> Result<(), Failure> {
    let (page, rows) = raftdeck_console::keys(console_args).map_err(|mistakes| mistakes.join("; "))?;
    let json = |[keys, name, does, place]: &[String; 4]| {
        let keys: Vec<&str> = keys.split_whitespace().collect();
        json!({ "keys": keys, "name": name, "does": does, "where": place })
    };
    let keys: Vec<Value> = rows.iter().map(json).collect();
    out.print(&json!({ "keys": keys }), || page.trim_end().to_owned())
}
