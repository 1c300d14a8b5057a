//! The proof of the simulator: deliberate bugs, and what notices each.
//!
//! ```text
//! cargo run --release --example mutants -- [--seeds-max N] [--seconds S] [NAME ..]
//! ```
//!
//! The bugs are in `node/sim/mutants.toml`, not in the sources. This program copies the workspace to `target/mutants`,
//! puts all bugs into the copy, each behind a switch, and builds it once. Then it runs the copy for each bug: seeds
//! from 1 on until one ends with a violation, and if none does, every scenario. Without a bug, nothing may be found.
//! The program fails if a bug is missed. The copy is built like this program: without `--release`, seeds take several
//! times as long.

mod find;
mod list;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Instant,
};

use self::{
    find::Limits,
    list::{Mutant, Sources},
};

/// In the copy, the first argument: look for the bug that is switched on.
const FIND: &str = "find";

/// The name of this program in the copy.
const PLANTED: &str = "mutants-planted";

struct Arguments {
    limits: Limits,
    names: Vec<String>,
}

fn main() -> ExitCode {
    let mut words: Vec<String> = env::args().skip(1).collect();
    let finds = words.first().is_some_and(|word| word == FIND);
    if finds {
        words.remove(0);
    }
    let outcome = Arguments::read(words.into_iter()).and_then(|arguments| {
        if finds {
            print!("{}", find::find(arguments.limits).unwrap_or_default());
            return Ok(true);
        }
        prove(&arguments)
    });
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            eprintln!("{message}\nusage: mutants [--seeds-max N] [--seconds S] [NAME ..]");
            ExitCode::from(2)
        }
    }
}

/// Runs every chosen mutant and a control without any. Returns whether all are noticed, and nothing without them.
fn prove(arguments: &Arguments) -> Result<bool, String> {
    let mutants = list::read();
    let program = build(&mutants)?;
    println!("{:<26} {:>5}  noticed by", "mutant", "time");
    let mut missed = Vec::new();
    let numbered =
        (1..).zip(&mutants).map(|(number, mutant)| (number, &*mutant.name, &*mutant.rule, mutant.groups.unwrap_or(1)));
    let chosen = numbered.filter(|(_, name, ..)| arguments.wants(name));
    let controls: BTreeSet<_> = chosen.clone().map(|(.., groups)| (0, "(none)", "", groups)).collect();
    for (number, name, rule, groups) in controls.into_iter().chain(chosen) {
        let begun = Instant::now();
        let found = run(&program, number, Limits { groups, ..arguments.limits })?;
        let is_right = found.is_empty() == (number == 0);
        if !is_right {
            missed.push(name);
        }
        let result = match (found.is_empty(), is_right) {
            (true, true) => "nothing, as expected".into(),
            (true, false) => format!("NOTHING, although it breaks this rule: {rule}"),
            (false, _) => found,
        };
        println!("{name:<26} {:>4.0}s  {result}", begun.elapsed().as_secs_f64());
    }
    println!("{}", if missed.is_empty() { "all noticed".into() } else { format!("wrong: {}", missed.join(", ")) });
    Ok(missed.is_empty())
}

/// Builds a copy of the workspace with all mutants, and returns this same program as it is there.
fn build(mutants: &[Mutant]) -> Result<PathBuf, String> {
    let target = list::workspace().join("target");
    let copy = target.join("mutants");
    let failed = |error: std::io::Error| format!("cannot copy the workspace to {}: {error}", copy.display());
    let mut sources = list::read_sources(list::workspace()).map_err(failed)?;
    list::plant(&mut sources, mutants)?;
    rename(&mut sources);
    update(&copy, &sources).map_err(failed)?;
    println!("building the mutants in {}", copy.display());
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Without `-p`, the crates of others are those of every other build.
    cargo.args(["build", "--example", PLANTED]);
    let profile = if cfg!(debug_assertions) { "debug" } else { "release" };
    if profile == "release" {
        cargo.arg("--release");
    }
    let output = cargo.current_dir(&copy).env("CARGO_TARGET_DIR", &target).output();
    let output = output.map_err(|error| format!("cannot run cargo: {error}"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{errors}\nthe mutants do not compile: correct them in node/sim/mutants.toml"));
    }
    Ok(target.join(profile).join("examples").join(PLANTED))
}

/// Gives the crates of the copy another version, and this program another name. Both workspaces are built into one
/// folder, so that they share the crates of others, and cargo would otherwise take the one for the other.
fn rename(sources: &mut Sources) {
    let manifest = sources.get_mut("Cargo.toml").expect("a workspace has a manifest");
    let text = String::from_utf8_lossy(manifest);
    let (before, package) = text.split_once("[workspace.package]").expect("the crates share their version");
    let package = package.replacen("version = \"", "version = \"0.0.0-mutants+", 1);
    let package = package.replace(concat!(", version = \"", env!("CARGO_PKG_VERSION"), "\" }"), " }");
    *manifest = format!("{before}[workspace.package]{package}").into_bytes();
    let manifest = sources.get_mut("node/sim/Cargo.toml").expect("this crate has a manifest");
    let example = format!("\n[[example]]\nname = \"{PLANTED}\"\npath = \"examples/mutants/main.rs\"\n");
    manifest.extend(example.into_bytes());
}

/// What the copy notices with a mutant switched on; empty if nothing.
fn run(program: &Path, number: u32, limits: Limits) -> Result<String, String> {
    let Limits { seeds_max, seconds, groups } = limits;
    let mut command = Command::new(program);
    command.arg(FIND).args(["--seeds-max", &seeds_max.to_string(), "--seconds", &seconds.to_string()]);
    command.args(["--groups", &groups.to_string()]);
    let output = command.env(list::SWITCH, number.to_string()).output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Ok(format!("the end of the process: {}", output.status))
    }
}

/// Makes a folder hold exactly these files. What is equal is not touched, so that cargo does not compile it again.
fn update(folder: &Path, sources: &Sources) -> std::io::Result<()> {
    fs::create_dir_all(folder)?;
    for stale in list::read_sources(folder)?.into_keys().filter(|path| !sources.contains_key(path)) {
        fs::remove_file(folder.join(stale))?;
    }
    for (path, content) in sources {
        let path = folder.join(path);
        if fs::read(&path).is_ok_and(|present| present == *content) {
            continue;
        }
        fs::create_dir_all(path.parent().expect("a file is in a folder"))?;
        fs::write(path, content)?;
    }
    Ok(())
}

impl Arguments {
    fn read(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
        let mut arguments = Arguments { limits: Limits { seeds_max: 1000, seconds: 20, groups: 1 }, names: Vec::new() };
        while let Some(word) = words.next() {
            let mut number = || {
                let value = words.next().ok_or_else(|| format!("expected a number after {word}"))?;
                value.parse().map_err(|_| format!("expected a number after {word}, got {value}"))
            };
            match word.as_str() {
                "--seeds-max" => arguments.limits.seeds_max = number()?,
                "--seconds" => arguments.limits.seconds = number()?,
                "--groups" => arguments.limits.groups = number()?,
                flag if flag.starts_with('-') => return Err(format!("unknown option {flag}")),
                _ => arguments.names.push(word.to_lowercase()),
            }
        }
        Ok(arguments)
    }

    fn wants(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|part| name.to_lowercase().contains(part))
    }
}
