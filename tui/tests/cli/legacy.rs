//! Command lines and variables of release 0.1.0.

use std::{fs, os::unix::fs::PermissionsExt as _};

use super::{call, raftdeck, result_of};

#[test]
fn keys_alone_lists_the_bindings() {
    let (_, bindings, _) = call(&["bindings"]);
    let (code, text, _) = call(&["keys", "--read-only"]);
    assert!(code == 0 && text.starts_with(&bindings) && text.contains("`raftdeck bindings`"), "{text}");
    let page: String = serde_json::from_str(&call(&["keys", "--json"]).1).unwrap();
    assert_eq!(page.trim_end(), bindings.trim_end());
}

/// The output of `up --dry-run` in a folder with the programs `old`, `new`, `raftdeck-node` and `wezterm`, which do nothing.
fn plan(terminal: &str, variables: &[(&str, &str)]) -> String {
    let dir = raftdeck_test_support::directory::TestDirectory::for_programs();
    for name in ["old", "new", "raftdeck-node"] {
        fs::write(dir.path().join(name), "").unwrap();
        fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    std::os::unix::fs::symlink("/usr/bin/true", dir.path().join("wezterm")).unwrap();
    let mut up = raftdeck(&["up", "--nodes", "1", "--dry-run", "--terminal", terminal]);
    up.current_dir(dir.path())
        .env("PATH", dir.path())
        .env_remove("RAFTDECK_NODE_PROGRAM")
        .envs(variables.iter().copied());
    let (_, stdout, stderr) = result_of(&up.output().unwrap());
    stdout + &stderr
}

#[test]
fn a_path_in_raftdeck_node_names_the_binary() {
    for (variables, expected) in [
        (&[("RAFTDECK_NODE", "./old")][..], "/old --cluster "),
        (&[("RAFTDECK_NODE", "old")], "/raftdeck-node --cluster "),
        (&[("RAFTDECK_NODE", "./old"), ("RAFTDECK_NODE_PROGRAM", "./new")], "/new --cluster "),
        (&[("RAFTDECK_NODE", "n1")], "/raftdeck-node --cluster "),
        (&[("RAFTDECK_NODE", "./none")], "RAFTDECK_NODE=./none is not an executable file"),
    ] {
        let plan = plan("background", variables);
        assert!(plan.contains(expected), "{variables:?}: {plan}");
    }
}

#[test]
fn wezterm_can_be_named() {
    let plan = plan("wezterm", &[]);
    assert!(plan.contains("wezterm cli spawn -- "), "{plan}");
}
