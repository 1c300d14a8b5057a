//! Builds and runs a copy of this program that contains all mutants, each behind a runtime switch.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    list::{self, Mutant, Sources},
    trial::Trial,
};

/// The name of this program in the copy.
const PLANTED: &str = "mutants-planted";

/// The first argument when the copy is run. It is followed by the trial and the number of groups.
pub(crate) const TRY: &str = "try";

pub(crate) struct Planted {
    binary: PathBuf,
}

impl Planted {
    /// Copies the workspace to `target/mutants`, inserts the mutants, and builds the copy with the `sim` profile.
    pub(crate) fn build(mutants: &[Mutant]) -> Result<Planted, String> {
        let target = list::workspace().join("target");
        let copy = target.join("mutants");
        let failed = |error: std::io::Error| format!("cannot copy the workspace to {}: {error}", copy.display());
        let mut sources = list::read_sources(list::workspace()).map_err(failed)?;
        list::plant(&mut sources, mutants)?;
        rename(&mut sources);
        update(&copy, &sources).map_err(failed)?;
        println!("building the mutants in {}", copy.display());
        let output = cargo("build", "raftdeck-sim").args(["--example", PLANTED]).output();
        let output = output.map_err(|error| format!("cannot run cargo: {error}"))?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{errors}\nthe mutants do not compile: correct them in node/crates/sim/mutants.toml"));
        }
        Ok(Planted { binary: target.join("sim/examples").join(PLANTED) })
    }

    /// Runs a trial with the given mutant enabled, or with none. Returns a description of the failure, if any.
    pub(crate) fn run(&self, mutant: Option<usize>, trial: &Trial, groups: u64) -> Result<Option<String>, String> {
        let switch = mutant.unwrap_or(0).to_string();
        if let Trial::Test { package, name } = trial {
            return run_test(package, name, &switch);
        }
        let mut command = Command::new(&self.binary);
        command.args([TRY, &trial.to_string(), &groups.to_string()]).env(list::SWITCH, switch);
        let output = command.output().map_err(|error| format!("cannot run {}: {error}", self.binary.display()))?;
        if !output.status.success() {
            // The trial catches all panics, so something else ended the process, such as running out of memory.
            return Err(format!("{trial} was not completed: {}", output.status));
        }
        Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()).filter(|failure| !failure.is_empty()))
    }
}

/// Returns a cargo command for a package in the copy.
fn cargo(verb: &str, package: &str) -> Command {
    let target = list::workspace().join("target");
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([verb, "--profile", "sim", "--package", package]);
    cargo.current_dir(target.join("mutants")).env("CARGO_TARGET_DIR", target);
    cargo
}

/// Runs a unit test. A compile error cannot count as catching the mutant, because the control run fails too.
fn run_test(package: &str, name: &str, switch: &str) -> Result<Option<String>, String> {
    // The tests that crash a simulated disk after each operation are outside the library.
    let targets: &[&str] = if package == env!("CARGO_PKG_NAME") { &["--lib", "--test", "sim"] } else { &["--lib"] };
    let output = cargo("test", package).args(targets).arg(name).env(list::SWITCH, switch).output();
    let output = output.map_err(|error| format!("cannot run cargo: {error}"))?;
    Ok((!output.status.success()).then(|| "it fails".to_owned()))
}

/// Changes the version of the copied crates and the name of this program. Both workspaces use one target directory in
/// order to share compiled dependencies, and cargo would otherwise confuse the copy with the original.
fn rename(sources: &mut Sources) {
    let manifest = sources.get_mut("Cargo.toml").expect("a workspace has a manifest");
    let text = String::from_utf8_lossy(manifest);
    let (before, package) = text.split_once("[workspace.package]").expect("the crates share their version");
    let package = package.replacen("version = \"", "version = \"0.0.0-mutants+", 1);
    let package = package.replace(concat!(", version = \"", env!("CARGO_PKG_VERSION"), "\" }"), " }");
    *manifest = format!("{before}[workspace.package]{package}").into_bytes();
    let manifest = sources.get_mut("node/crates/sim/Cargo.toml").expect("this crate has a manifest");
    let example = format!("\n[[example]]\nname = \"{PLANTED}\"\npath = \"examples/mutants/main.rs\"\n");
    manifest.extend(example.into_bytes());
}

/// Makes a directory contain exactly these files. Unchanged files are not touched, so that cargo does not rebuild them.
fn update(directory: &Path, sources: &Sources) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    for stale in list::read_sources(directory)?.into_keys().filter(|path| !sources.contains_key(path)) {
        fs::remove_file(directory.join(stale))?;
    }
    for (path, content) in sources {
        let path = directory.join(path);
        if fs::read(&path).is_ok_and(|present| present == *content) {
            continue;
        }
        fs::create_dir_all(path.parent().expect("a file is in a folder"))?;
        fs::write(path, content)?;
    }
    Ok(())
}
