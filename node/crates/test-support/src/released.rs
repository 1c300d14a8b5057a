//! Checks the current code against the recorded interfaces and stored data of past releases.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tui/tests/released");

/// Returns the path of the named file in each release that has it.
pub fn files(name: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(DIRECTORY).unwrap().map(|release| release.unwrap().path().join(name));
    let files: BTreeSet<_> = files.filter(|file| file.exists()).collect();
    assert!(!files.is_empty(), "no release has {name}");
    files.into_iter().collect()
}

/// Asserts that `today` has every line that any release recorded in the file `list`. If
/// `RAFTDECK_RECORD_RELEASE=VERSION` is set, first records `today` for that version.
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

/// Asserts that a JSON value matches a released one, except that objects may have gained fields.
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
