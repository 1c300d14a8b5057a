//! Programs that cannot be started.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use raftdeck_test_support::{directory::TestDirectory, report::skip};

use super::*;

fn script(path: &Path, text: &str) -> Handler {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    command(&[path.to_str().unwrap()])
}

/// A script whose interpreter is another script, whose own interpreter is missing. The checks do not look that deep.
fn unstartable(directory: &Path) -> Handler {
    script(&directory.join("inner"), &format!("#!{}/sh\necho ran", directory.display()));
    let handler = script(&directory.join("outer"), &format!("#!{}/inner\n", directory.display()));
    assert_eq!(crate::missing_requirement(&handler), None);
    handler
}

#[test]
fn a_missing_interpreter_is_found_before_any_job() {
    let directory = TestDirectory::for_programs();
    for (text, why) in [
        ("#!/no/venv/python\n", "/no/venv/python does not exist"),
        ("#!/usr/bin/env no-python\n", "\"no-python\" is not in PATH"),
        ("#!/bin/sh\r\n", "has Windows line ends"),
    ] {
        let missing_requirement = crate::missing_requirement(&script(&directory.path().join("script"), text)).unwrap();
        assert!(missing_requirement.contains(why), "{missing_requirement}");
    }
}

#[tokio::test]
#[cfg_attr(target_os = "macos", ignore = "an interpreter cannot be a script")]
async fn a_failed_start_returns_the_job_and_suspends_the_handler_until_it_works() {
    let directory = TestDirectory::for_programs();
    let mut cluster = Fixture::start([("it", unstartable(directory.path()))], settings(1, 10_000)).await;
    cluster.give("it", b"", |_| {});
    assert!(matches!(cluster.settled().await, Request::Release(_)));
    cluster.claim_where(|claim| !claim.handlers.contains(&"it".into())).await;
    time::pause();
    cluster.claim_where(|claim| claim.handlers.contains(&"it".into())).await;
    time::resume();
    assert!(cluster.unavailable.borrow()["it"].starts_with("its last start failed"));

    std::os::unix::fs::symlink("/bin/sh", directory.path().join("sh")).unwrap();
    cluster.give("it", b"", |_| {});
    assert_eq!(result(cluster.settled().await), "ran\n");
    wait_for("no problem", TIMEOUT, async || wanted(cluster.unavailable.borrow().len(), |count| *count == 0)).await;
}

#[tokio::test]
async fn with_limits_a_failed_start_is_distinguished_from_a_failed_script() {
    if lacks(&["prlimit"]) {
        return;
    }
    let directory = TestDirectory::for_programs();
    let limits = HandlerLimits { open_files: 20.try_into().ok(), ..HandlerLimits::default() };
    assert!(matches!(run_one(Handler { limits, ..unstartable(directory.path()) }, b"").await, Request::Release(_)));
    let failed = failure(run_one(Handler { limits, ..shell("prlimit -- /no/program") }, b"").await);
    assert!(failed.error.starts_with("exit 127"), "{failed:?}");
    let echoed = failure(run_one(Handler { limits, ..shell("cat >&2; exit 1") }, b"raftdeck-prlimit: x\n").await);
    assert!(echoed.error.starts_with("exit 1"), "{echoed:?}");
}

#[tokio::test]
async fn a_job_that_no_machine_can_start_fails() {
    let mut cluster = Fixture::start([("it", shell("true"))], settings(1, 10_000)).await;
    cluster.give("it", b"", |job| job.steps.push(wire::Step { name: "a\0b".into(), ..Default::default() }));
    assert!(failure(cluster.settled().await).error.starts_with("program \"sh\""));
}

#[tokio::test]
async fn a_missing_library_costs_an_attempt_only_if_a_child_lacks_it() {
    if lacks(&["/usr/bin/ldd"]) {
        return;
    }
    let directory = TestDirectory::for_programs();
    let broken = directory.path().join("sh");
    let mut bytes = fs::read("/bin/sh").unwrap();
    let Some(name) = bytes.windows(9).position(|name| name == b"libc.so.6") else {
        skip("/bin/sh is not linked with glibc");
        return;
    };
    bytes[name + 3] = b'X';
    let program = script(&broken, "");
    fs::write(&broken, bytes).unwrap();
    for handler in [program, script(&directory.path().join("script"), &format!("#!{}\n", broken.display()))] {
        assert!(matches!(run_one(handler, b"").await, Request::Release(_)));
    }
    let failed = failure(run_one(shell(&format!("PATH={} sh", directory.path().display())), b"").await);
    assert!(failed.error.starts_with("exit 127: sh: error while loading"), "{failed:?}");
}
