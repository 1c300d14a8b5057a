//! The copy of this program that has all mutants, each behind its switch.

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

/// The first argument of the copy. The trial and the number of groups follow.
pub(crate) const TRY: &str = "try";

pub(crate) struct Planted {
    binary: PathBuf,
}

impl Planted {
    /// Copies the workspace to `target/mutants`, puts the mutants into it, and builds it with the profile `sim`.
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

    /// Runs a trial with the mutant of this number switched on, or with none. Returns how it has failed, if it has.
    pub(crate) fn run(&self, mutant: Option<usize>, trial: &Trial, groups: u64) -> Result<Option<String>, String> {
        let switch = mutant.unwrap_or(0).to_string();
        if let Trial::Test { package, name } = trial {
            return run_test(package, name, &switch);
        }
        let mut command = Command::new(&self.binary);
        command.args([TRY, &trial.to_string(), &groups.to_string()]).env(list::SWITCH, switch);
        let output = command.output().map_err(|error| format!("cannot run {}: {error}", self.binary.display()))?;
        if !output.status.success() {
            // The trial catches each panic, so something else has ended it, such as a lack of memory.
            return Err(format!("{trial} was not completed: {}", output.status));
        }
        Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()).filter(|failure| !failure.is_empty()))
    }
}

/// A command of cargo for a package of the copy.
fn cargo(verb: &str, package: &str) -> Command {
    let target = list::workspace().join("target");
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([verb, "--profile", "sim", "--package", package]);
    cargo.current_dir(target.join("mutants")).env("CARGO_TARGET_DIR", target);
    cargo
}

/// A test that does not compile fails its control too, and so catches nothing.
fn run_test(package: &str, name: &str, switch: &str) -> Result<Option<String>, String> {
    // The tests that crash a simulated disk after each operation are outside the library.
    let targets: &[&str] = if package == env!("CARGO_PKG_NAME") { &["--lib", "--test", "sim"] } else { &["--lib"] };
    let output = cargo("test", package).args(targets).arg(name).env(list::SWITCH, switch).output();
    let output = output.map_err(|error| format!("cannot run cargo: {error}"))?;
    Ok((!output.status.success()).then(|| "it fails".to_owned()))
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
    let manifest = sources.get_mut("node/crates/sim/Cargo.toml").expect("this crate has a manifest");
    let example = format!("\n[[example]]\nname = \"{PLANTED}\"\npath = \"examples/mutants/main.rs\"\n");
    manifest.extend(example.into_bytes());
}

/// Makes a folder hold exactly these files. What is equal is not touched, so that cargo does not compile it again.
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
