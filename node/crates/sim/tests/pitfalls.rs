//! Every scenario, test and invariant that `docs/design/raft-pitfalls.md` names must exist.

use std::{fs, path::Path};

/// Returns the name if it refers to something that does not exist.
fn missing(root: &Path, name: &str) -> Option<String> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let exists = if let Some(invariant) = name.strip_prefix("Violation::") {
        let directories = ["cluster", "seeds", "load"]
            .map(|directory| fs::read_dir(root.join("node/crates/sim/src").join(directory)));
        let files = directories.into_iter().flat_map(Result::unwrap).map(|file| file.unwrap().path());
        files.flat_map(fs::read_to_string).any(|code| code.contains(&format!("Violation::{invariant}")))
    } else if name.ends_with(".scn") {
        root.join("node/crates/sim/scenarios").join(name).exists()
    } else if let Some((file, test)) = name.split_once("::") {
        read(file).contains(&format!("fn {test}("))
    } else if name.starts_with("node/") {
        root.join(name).exists()
    } else if name.ends_with(".rs") {
        root.join("node/crates/raft/src").join(name).exists()
    } else {
        return None;
    };
    (!exists).then(|| name.to_owned())
}

#[test]
fn every_name_on_the_page_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let page = fs::read_to_string(root.join("docs/design/raft-pitfalls.md")).unwrap();
    let names: Vec<&str> = page.split('`').skip(1).step_by(2).collect();
    assert!(names.len() > 150, "expected more than 150 names in backticks, found {}", names.len());
    let unknown: Vec<String> = names.iter().filter_map(|name| missing(&root, name)).collect();
    assert!(unknown.is_empty(), "names that do not exist: {unknown:?}");
}

#[test]
fn pitfalls_are_numbered_in_order() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let page = fs::read_to_string(root.join("docs/design/raft-pitfalls.md")).unwrap();
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| P")).collect();
    for (row, number) in rows.iter().zip(1..) {
        assert!(row.starts_with(&format!("| P{number} |")), "expected P{number}, got {row}");
    }
    assert_eq!(rows.len(), 38);
}
