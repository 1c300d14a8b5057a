//! Helpers shared by the tests of all packages.
//!
//! | module | purpose |
//! |---|---|
//! | [`wait`] | polls for a condition, with a timeout |
//! | [`cluster`] | runs real nodes as processes |
//! | [`fake`] | runs a gRPC node with scripted answers |
//! | [`statuses`] | builds the statuses of a healthy cluster |
//! | [`ports`] | reserves ports that no other test uses |
//! | [`directory`] | creates a temporary directory that is kept on failure |
//! | [`admission`] | limits how many clusters run at once |
//! | [`process`] | starts a process with a clean environment, or in a terminal |
//! | [`released`] | checks compatibility with the records of past releases |
//! | [`report`] | reports a test as skipped |

pub mod admission;
pub mod cluster;
pub mod directory;
pub mod fake;
pub mod ports;
pub mod process;
pub mod released;
pub mod report;
pub mod statuses;
pub mod wait;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

/// Returns incompressible bytes, for tests that need to fill a file.
#[must_use]
pub fn noise(length: usize) -> Vec<u8> {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    (0_u64..).flat_map(|number| hasher.hash_one(number).to_le_bytes()).take(length).collect()
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    /// Cargo's test discovery is off in these packages, so a file missing from `main.rs` would be silently skipped.
    #[test]
    fn each_file_of_tests_is_a_module_of_the_test_executable() {
        for package in ["node", "node/crates/sim", "shared", "tui"] {
            let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(package).join("tests");
            let main = fs::read_to_string(directory.join("main.rs")).unwrap();
            let manifest = fs::read_to_string(directory.with_file_name("Cargo.toml")).unwrap();
            for path in fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()) {
                let has_root = ["mod.rs", "main.rs"].iter().any(|root| path.join(root).exists());
                let is_module = has_root || path.extension().is_some_and(|extension| extension == "rs");
                let name = path.file_stem().unwrap().to_str().unwrap();
                let line = format!("mod {name};");
                let is_executable = name == "main" || manifest.contains(&format!("path = \"tests/{name}/main.rs\""));
                assert!(!is_module || is_executable || main.contains(&line), "{package}/tests/main.rs lacks `{line}`");
            }
        }
    }
}
