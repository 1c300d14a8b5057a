//! Tests that must pass on every operating system.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    process::{self, Child, Command, Stdio},
};

use raftdeck_test_support::wait::{TIMEOUT, block_for, wanted};

use super::*;

/// Starts a script. Its `cat` exits when stdin closes, so nothing is left running even if the test fails.
fn shell(script: &str) -> Child {
    Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn a_process_keeps_its_start_through_exec_and_has_ended_as_a_zombie() {
    let mut child = shell("read -r _; exec cat");
    let (pid, mut stdin) = (child.id(), child.stdin.take().unwrap());
    let start = started(pid).unwrap();
    io::Write::write_all(&mut stdin, b"\n").unwrap();
    block_for("exec", TIMEOUT, || wanted(program(pid), |name| name.as_deref() == Some("cat")));
    assert_eq!(started(pid), Some(start));
    drop(stdin);
    block_for("the end", TIMEOUT, || wanted(started(pid), Option::is_none));
    child.wait().unwrap();
    assert_eq!((started(pid), program(pid), cpu_seconds(pid), resident_bytes(pid)), (None, None, None, None));
}

#[test]
fn descendants_are_found_through_all_generations() {
    let mut child = shell(r#"sh -c 'echo $$; sh -c "echo \$\$; exec cat"; :'; :"#);
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let below = lines.take(2).map(|line| line.unwrap().parse().unwrap());
    let family = Vec::from_iter([child.id()].into_iter().chain(below));
    assert_eq!(with_descendants([child.id()]), family);
    assert_eq!(with_descendants([family[1]]), family[1..]);
    child.wait().unwrap();
}

#[test]
fn the_figures_of_this_process_are_in_their_units() {
    let pid = process::id();
    block_for("CPU time", TIMEOUT, || wanted(cpu_seconds(pid).unwrap(), |seconds| *seconds > 0.0));
    assert!(cpu_seconds(pid).unwrap() < 3600.0);
    assert!((1 << 20..memory_limit_bytes().unwrap()).contains(&resident_bytes(pid).unwrap()));
    let files = Vec::from_iter((0..50).map(|_| File::open("/dev/null").unwrap()));
    assert!(open_files().unwrap() > files.len());
}

#[test]
fn the_limit_of_open_files_is_raised_and_never_lowered() {
    let before = open_files_limit().unwrap_or(u64::MAX);
    raise_open_files_limit().unwrap();
    let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    assert!(open_files_limit().unwrap_or(u64::MAX) >= before.max(hard.min(10_240)));
}

#[test]
fn the_machine_has_a_name_and_a_description() {
    let name = Command::new("uname").arg("-n").output().unwrap().stdout;
    assert_eq!(host_name(), String::from_utf8_lossy(&name).trim());
    let [kernel, _, _, memory, load] = describe();
    assert!([kernel, memory, load].iter().all(|line| line.contains(|c: char| c.is_ascii_digit())));
    assert!(public_temp_dir().is_dir());
}
