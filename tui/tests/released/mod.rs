//! The two promises to users of a release: their programs keep working, and what they have stored opens whole.
//!
//! Each release has a folder with what it offers and what it has stored. Those files never change. CONTRIBUTING.md says how to
//! record the next one.

mod accepted;
mod offers;
mod stored;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

/// Compiles only while the Rust library has all names of the releases, with their types.
#[allow(unused, elided_lifetimes_in_paths, irrefutable_let_patterns, clippy::all, clippy::pedantic)]
mod library {
    include!("0.2.0/library.rs");
    include!("0.3.0/library.rs");
    include!("0.4.0/library.rs");
    include!("0.5.0/library.rs");
}

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");

/// Returns the file with this name of each release that has one.
fn files(name: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(DIRECTORY).unwrap().map(|release| release.unwrap().path().join(name));
    let files: BTreeSet<_> = files.filter(|file| file.exists()).collect();
    assert!(!files.is_empty(), "no release has {name}");
    files.into_iter().collect()
}

/// Checks that today's list has every line of the lists of all releases. With `RAFTDECK_RECORD_RELEASE=VERSION`, stores it first.
fn assert_kept(list: &str, today: &BTreeSet<String>) {
    if let Some(version) = env::var_os("RAFTDECK_RECORD_RELEASE") {
        let text: String = today.iter().map(|line| format!("{line}\n")).collect();
        fs::write(Path::new(DIRECTORY).join(version).join(list), text).unwrap();
    }
    for file in files(list) {
        let released = fs::read_to_string(&file).unwrap();
        let lost: Vec<&str> = released.lines().filter(|line| !today.contains(*line)).collect();
        assert!(lost.is_empty(), "released in {}, and lost:\n{}", file.display(), lost.join("\n"));
    }
}
