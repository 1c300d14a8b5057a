//! `man`: prints the man page, which lists all commands by topic.

use std::io;

use clap::{Args, CommandFactory as _};
use clap_mangen::Man;
use raftdeck_admin::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs},
    failure::Failure,
};

use crate::{args::Cli, help};

#[derive(Debug, Args)]
pub struct Manual {}

impl Execute for Manual {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("its output is for another program");

    async fn run(&self, _: &Context) -> Result<Outcome, Failure> {
        let page = page()?;
        Ok(Outcome::new(&page, page.trim_end().to_owned()))
    }
}

fn page() -> Result<String, Failure> {
    let mut command = Cli::command();
    command.build();
    let topics = help::by_topic(&command);
    let man = Man::new(command);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    let mut page = String::from_utf8(page)?;
    for (topic, verbs) in topics {
        page += &format!(".SH {}\n", topic.to_uppercase());
        for verb in verbs {
            page += &section(verb)?;
        }
    }
    page += &render_to_string(|page| man.render_options_section(page))?;
    page += FILES;
    Ok(page)
}

const FILES: &str = "\
.SH EXIT STATUS
0: done. 1: refused or failed. 2: wrong arguments.
.SH FILES
.TP
\\&./.raftdeck
The directory of a local cluster, with cluster.toml and each node's data and log.
.TP
~/.config/raftdeck/console.toml
The settings of the console.
";

/// Renders the section for one command: its synopsis, description and options.
fn section(verb: clap::Command) -> Result<String, Failure> {
    let name = verb.get_name().to_owned();
    // Hide the global options here, since they are listed once at the end of the page.
    let man = Man::new(verb.mut_args(|argument| {
        let is_global = argument.is_global_set() || argument.get_id() == "help";
        argument.hide(is_global)
    }));
    let synopsis = render_to_string(|page| man.render_synopsis_section(page))?;
    let description = render_to_string(|page| man.render_description_section(page))?;
    let options = render_to_string(|page| man.render_options_section(page))?;
    let parts = [synopsis, format!(".PP\n{description}"), options].map(|part| without_headings(&part));
    Ok(format!(".SS {name}\n{}", parts.concat()))
}

/// Runs one of `clap_mangen`'s render functions, and returns its output as a string.
fn render_to_string(render: impl FnOnce(&mut dyn io::Write) -> io::Result<()>) -> Result<String, Failure> {
    let mut page = Vec::new();
    render(&mut page)?;
    Ok(String::from_utf8(page)?)
}

/// Removes the section headings (`.SH`), and the preamble (`.ie`, `.el`) that each rendered part repeats.
fn without_headings(page: &str) -> String {
    page.lines()
        .filter(|line| ![".SH ", ".ie ", ".el "].iter().any(|start| line.starts_with(start)))
        .map(|line| format!("{line}\n"))
        .collect()
}
