//! Reads what the releases have offered and stored, and compares it with today.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tui/tests/released");

/// Returns the file with this name of each release that has one.
pub fn files(name: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(DIRECTORY).unwrap().map(|release| release.unwrap().path().join(name));
    let files: BTreeSet<_> = files.filter(|file| file.exists()).collect();
    assert!(!files.is_empty(), "no release has {name}");
    files.into_iter().collect()
}

/// Checks that today's list has every line of the lists of all releases. With `RAFTDECK_RECORD_RELEASE=VERSION`, stores it first.
pub fn assert_kept(list: &str, today: &BTreeSet<String>) {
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

/// Checks that a value has all of a released one. Objects may have gained fields.
#[track_caller]
pub fn assert_includes(today: &Value, released: &Value, path: &str) {
    match (today, released) {
        (Value::Object(today), Value::Object(released)) => {
            for (name, released) in released {
                let today = today.get(name).unwrap_or_else(|| panic!("{path}: the field {name} is lost"));
                assert_includes(today, released, &format!("{path} .{name}"));
            }
        }
        (Value::Array(today), Value::Array(released)) => {
            assert_eq!(today.len(), released.len(), "{path}: the number of items has changed");
            for (place, (today, released)) in today.iter().zip(released).enumerate() {
                assert_includes(today, released, &format!("{path}[{place}]"));
            }
        }
        _ => assert_eq!(today, released, "{path}"),
    }
}

/// Returns the documented type of each field of `--json`, by command.
pub fn documented_json() -> BTreeMap<String, BTreeMap<String, String>> {
    let text =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/json-fields.json")).unwrap();
    let commands: BTreeMap<String, BTreeMap<String, Value>> = serde_json::from_str(&text).unwrap();
    let types = |fields: BTreeMap<String, Value>| -> BTreeMap<String, String> {
        fields.into_iter().map(|(path, field)| (path, field["type"].as_str().unwrap().to_owned())).collect()
    };
    commands.into_iter().map(|(name, fields)| (name, types(fields))).collect()
}
