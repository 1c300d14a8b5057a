//! A trial is a single run of a seed, scenario or unit test that may catch a mutant.

use std::{
    fmt, fs,
    panic::catch_unwind,
    path::{Path, PathBuf},
};

use raftdeck_sim::{SwarmOptions, Violation, rewrite, run_seed};
use serde::Deserialize;

/// How long each seed injects faults, in simulated seconds.
const SECONDS: u64 = 20;

/// How many seeds to try before the scenarios. A broken invariant is better evidence than a changed transcript.
const FIRST_SEEDS: u64 = 12;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) enum Trial {
    Seed(u64),
    Scenario(String),
    /// A unit test, for a situation that seeds reach too rarely. Searches never try unit tests.
    Test {
        package: String,
        name: String,
    },
}

impl Trial {
    /// Returns all seeds and scenarios, in the order in which a search tries them.
    pub(crate) fn all(seeds_max: u64) -> impl Iterator<Item = Trial> {
        let files = fs::read_dir(scenarios()).expect("the scenarios can be read").flatten();
        let mut names = Vec::from_iter(files.filter_map(|file| Some(file.path().file_stem()?.to_str()?.to_owned())));
        names.sort();
        let first = (1..=FIRST_SEEDS.min(seeds_max)).map(Trial::Seed);
        first.chain(names.into_iter().map(Trial::Scenario)).chain((FIRST_SEEDS + 1..=seeds_max).map(Trial::Seed))
    }

    /// Runs the trial in this process, and describes its failure, if any. A scenario that no longer exists passes.
    pub(crate) fn run(&self, groups: usize) -> Option<String> {
        match self {
            Trial::Seed(seed) => {
                let options = SwarmOptions { seconds: SECONDS, nodes: None, groups, only: None, transcript: false };
                run_seed(*seed, &options).violation.as_ref().map(in_one_line)
            }
            Trial::Test { .. } => unreachable!("cargo runs a test"),
            Trial::Scenario(name) => {
                let text = fs::read_to_string(scenarios().join(format!("{name}.scn"))).ok()?;
                match catch_unwind(|| rewrite(&text, 1)) {
                    Ok(Ok(played)) if played == text => None,
                    Ok(Ok(_)) => Some("another transcript".into()),
                    Ok(Err(_)) | Err(_) => Some("it fails".into()),
                }
            }
        }
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trial::Seed(seed) => write!(f, "seed {seed}"),
            Trial::Scenario(name) => write!(f, "scenario {name}"),
            Trial::Test { package, name } => write!(f, "test {package} {name}"),
        }
    }
}

impl TryFrom<String> for Trial {
    type Error = String;

    fn try_from(text: String) -> Result<Trial, String> {
        match text.split_once(' ') {
            Some(("seed", number)) if let Ok(seed) = number.parse() => Ok(Trial::Seed(seed)),
            Some(("scenario", name)) => Ok(Trial::Scenario(name.to_owned())),
            Some(("test", test)) if let Some((package, name)) = test.split_once(' ') => {
                Ok(Trial::Test { package: package.to_owned(), name: name.to_owned() })
            }
            _ => Err(format!("expected `seed NUMBER`, `scenario NAME` or `test PACKAGE NAME`, got {text:?}")),
        }
    }
}

fn scenarios() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios")
}

/// Returns the name of the violation and the start of its evidence.
fn in_one_line(violation: &Violation) -> String {
    let name: String = format!("{violation:?}").chars().take_while(|c| c.is_alphanumeric()).collect();
    let evidence: String = violation.to_string().chars().take(70).collect();
    format!("{name}: {}", evidence.replace('\n', " "))
}
