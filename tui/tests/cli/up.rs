//! `up`, `down`, `restart` and terminal tabs, with scripts instead of nodes.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Output},
};

use raftdeck_admin::launch::{directory::ClusterDirectory, process::Process};
use raftdeck_test_support::{
    directory::TestDirectory,
    wait::{TIMEOUT, block_for, wanted},
};

use super::{raftdeck, result_of};

/// Writes a script that is run instead of the node.
fn binary(dir: &Path, script: &str) -> String {
    let path = dir.join("node");
    fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path.to_str().unwrap().to_owned()
}

fn call(dir: &Path, node: &str, arguments: &[&str]) -> (i32, String, String) {
    result_of(&raftdeck(arguments).current_dir(dir).env("RAFTDECK_NODE_PROGRAM", node).output().unwrap())
}

#[test]
fn up_prints_the_error_of_a_node_that_does_not_start() {
    let dir = TestDirectory::for_programs();
    let node = binary(dir.path(), "echo starting >&2; echo error: port 7101 is in use >&2; echo bye >&2; exit 1");
    let (code, stdout, stderr) = call(dir.path(), &node, &["up", "--nodes", "1", "--json"]);
    assert_eq!((code, stdout.as_str(), stderr.as_str()), (1, "", "error: n1: port 7101 is in use\n"));
    let (code, stdout, _) = call(dir.path(), &node, &["logs", "-n", "2"]);
    assert_eq!((code, stdout.as_str()), (0, "n1 | error: port 7101 is in use\nn1 | bye\n"));
    let (code, stdout, _) = call(dir.path(), &node, &["down", "--json"]);
    assert_eq!(
        (code, stdout.as_str()),
        (0, "{\"nodes\":[{\"id\":\"n1\",\"name\":\"n1\",\"pid\":null,\"ended\":\"was not running\"}]}\n")
    );
}

#[test]
fn a_second_up_that_contradicts_the_directory_is_refused() {
    let dir = TestDirectory::for_programs();
    let node = binary(dir.path(), "echo error: no >&2; exit 1");
    let handlers = dir.path().join("handlers.toml");
    fs::write(&handlers, "[handlers.count]\ncommand = [\"wc\", \"-w\"]\n").unwrap();
    assert_eq!(call(dir.path(), &node, &["up", "--nodes", "3", "--dir", "d"]).0, 1);
    let made = fs::read_to_string(dir.path().join("d/cluster.toml")).unwrap();
    assert!(made.starts_with("cluster_id = \"raftdeck-"), "{made}");
    for (arguments, line) in [
        (&["--nodes", "5"][..], "this cluster was created with 3 nodes; use `raftdeck add n4` to grow it"),
        (&["--nodes", "1"], "this cluster was created with 3 nodes; use `raftdeck remove` to shrink it"),
        (
            &["--handlers", handlers.to_str().unwrap()],
            "this cluster has other handlers; to change them, edit d/cluster.toml",
        ),
    ] {
        let (code, _, stderr) = call(dir.path(), &node, &[&["up", "--dir", "d"], arguments].concat());
        assert_eq!((code, stderr), (1, format!("error: {line}\n")));
    }
    assert_eq!(fs::read_to_string(dir.path().join("d/cluster.toml")).unwrap(), made);
    // No node runs, so this can still be changed.
    let (_, _, stderr) = call(dir.path(), &node, &["up", "--dir", "d", "--enable-faults"]);
    // All nodes fail at once, so any of them may be the first.
    assert_eq!(stderr.replace(|c: char| c.is_ascii_digit(), "N"), "error: nN: no\n");
    let made = fs::read_to_string(dir.path().join("d/cluster.toml")).unwrap();
    assert!(made.contains("enable_faults = true"), "{made}");
}

#[test]
fn a_node_that_never_answers_can_be_killed() {
    let dir = TestDirectory::for_programs();
    let node = binary(dir.path(), "exec sleep 600");
    let mut up =
        raftdeck(&["up", "--nodes", "1"]).current_dir(dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).spawn().unwrap();
    // The program runs as soon as its pid is recorded. It never answers, so the test does not wait for `up`.
    let pid = dir.path().join(".raftdeck/n1/pid");
    block_for("a pid", TIMEOUT, || wanted(fs::read_to_string(&pid)?, |text| text.ends_with('\n')));
    up.kill().unwrap();
    up.wait().unwrap();
    let (code, _, stderr) = call(dir.path(), &node, &["restart", "n2"]);
    assert_eq!((code, stderr.as_str()), (1, "error: no node \"n2\": the cluster has n1\n"));
    // The cluster file also identifies the folder.
    let (code, _, stderr) = call(dir.path(), &node, &["restart", "n2", "--cluster", ".raftdeck/cluster.toml"]);
    assert_eq!((code, stderr.as_str()), (1, "error: no node \"n2\": the cluster has n1\n"));
    let file = dir.path().join(".raftdeck/cluster.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("enable_faults = true", "enable_faults = false"))
        .unwrap();
    let (code, _, stderr) = call(dir.path(), &node, &["up", "--enable-faults"]);
    let line = "the nodes run without fault injection; run `raftdeck down`, then `raftdeck up --enable-faults`";
    assert_eq!((code, stderr), (1, format!("error: {line}\n")));
    let (code, stdout, _) = call(dir.path(), &node, &["kill", "n1", "--hard", "--json"]);
    assert!(code == 0 && stdout.starts_with("{\"node\":\"n1\",\"killed\":true,\"pid\":"), "{stdout}");
    let (code, _, stderr) = call(dir.path(), &node, &["kill", "n1", "--hard"]);
    assert_eq!((code, stderr.as_str()), (1, "error: n1 is not running\n"));
}

/// Outside tmux, `--tabs` starts a tmux server of its own. If tmux is not installed, only the refusal is tested.
#[test]
fn up_prints_the_error_of_a_node_in_a_tab_and_down_closes_the_tab() {
    let dir = TestDirectory::for_programs();
    // Like a node, the script writes to the tab and to the log, because tmux may lose the last output of a process.
    let node = binary(dir.path(), "for log; do :; done; echo \"error: in a tab: $*\" | tee -a \"$log\"; exit 1");
    let up = || call(dir.path(), &node, &["up", "--nodes", "1", "--tabs"]);
    if Command::new("tmux").arg("-V").output().is_err() {
        let (code, stdout, _) = up();
        let line = "no terminal for tabs, and tmux is not installed: the nodes run in the background\n";
        assert_eq!((code, stdout.as_str()), (1, line));
        return raftdeck_test_support::report::skip("tmux is not installed");
    }
    // The second start uses the same pane.
    let home = dir.path().canonicalize().unwrap().join(".raftdeck");
    let (data, log) = (home.join("n1"), home.join("n1/node.log"));
    let line = format!(
        "error: n1: in a tab: --cluster {} --node n1 --data {} --enable-faults --log-file {}\n",
        home.join("cluster.toml").display(),
        data.display(),
        log.display()
    );
    let tab = || fs::read_to_string(data.join("tab")).unwrap();
    assert_eq!(up(), (1, String::new(), line.clone()));
    let first = tab();
    assert_eq!(up(), (1, String::new(), line));
    assert_eq!(tab(), first);
    // The error of the previous start is not repeated.
    binary(dir.path(), "exit 1");
    let none = format!("error: n1: ended at its start and logged nothing (log: {})\n", log.display());
    assert_eq!(up(), (1, String::new(), none));
    let first: serde_json::Value = serde_json::from_str(&first).unwrap();
    let socket = first["terminal"]["address"].as_str().unwrap();
    let panes = || Command::new("tmux").args(["-L", socket, "list-panes", "-a"]).output().unwrap();
    assert!(panes().status.success());
    assert_eq!(call(dir.path(), &node, &["down"]).1, "n1 was not running\n");
    // A tmux server ends with its last pane.
    block_for("the end of tmux", TIMEOUT, || wanted(panes().stdout, Vec::is_empty));
}

/// Runs a command that starts n1, and returns the new pid line. The script never answers, so the command is then killed.
fn pid_after(mut call: Command, home: &Path, before: &str) -> String {
    let mut call = call.spawn().unwrap();
    let pid = block_for("a pid", TIMEOUT, || {
        wanted(fs::read_to_string(home.join("pid"))?, |pid| pid.ends_with('\n') && pid != before)
    });
    call.kill().unwrap();
    call.wait().unwrap();
    pid
}

/// A tmux server that ends when this value is dropped.
struct Server(String);

impl Server {
    fn run(&self, expected_calls: &[&str]) -> std::io::Result<Output> {
        Command::new("tmux").args(["-L", &self.0]).args(expected_calls).env_remove("TMUX").output()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.run(&["kill-server"]);
    }
}

/// The test runs inside tmux, as an operator may.
#[test]
fn inside_tmux_a_node_keeps_its_tab_when_it_restarts() {
    let tmux = Server(format!("raftdeck-test-tabs-{}", std::process::id()));
    let Ok(made) = tmux.run(&["-f", "/dev/null", "new", "-d", "-n", "mine", "-P", "-F", "#{socket_path}", "cat"])
    else {
        raftdeck_test_support::report::skip("tmux is not installed");
        return;
    };
    let variable = format!("{},1,0", String::from_utf8(made.stdout).unwrap().trim());
    let windows = |format: &str| String::from_utf8(tmux.run(&["list-windows", "-F", format]).unwrap().stdout).unwrap();
    let dir = TestDirectory::for_programs();
    let node = binary(dir.path(), "exec sleep 600");
    let call = |arguments: &[&str]| {
        let mut call = raftdeck(arguments);
        call.current_dir(dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).env("TMUX", &variable);
        call
    };
    let home = dir.path().join(".raftdeck/n1");
    let first = pid_after(call(&["up", "--nodes", "1"]), &home, "");
    assert_eq!(windows("#{window_name} #{window_active}"), "mine 1\nn1 0\n", "the new tab is not selected");
    let tab = fs::read_to_string(home.join("tab")).unwrap();
    let second = pid_after(call(&["restart", "n1"]), &home, &first);
    assert_eq!(fs::read_to_string(home.join("tab")).unwrap(), tab, "the node restarts in the same tab");
    let (code, _, stderr) = result_of(&call(&["kill", "n1", "--hard"]).output().unwrap());
    assert_eq!((code, stderr.as_str()), (0, ""), "{second}");
    let pane = || String::from_utf8(tmux.run(&["capture-pane", "-p", "-t", "n1"]).unwrap().stdout).unwrap();
    block_for("the exit status", TIMEOUT, || {
        wanted(pane(), |pane| pane.contains("n1 was killed; r restarts, enter closes"))
    });
    let directory = ClusterDirectory::open(&dir.path().join(".raftdeck")).unwrap();
    let n1 = directory.node("n1").unwrap();
    assert_eq!(directory.show_tab(n1), Ok("it is in tmux".into()));
    assert_eq!(windows("#{window_name} #{window_active}"), "mine 0\nn1 down 1\n");
    let third = pid_after(call(&["restart", "n1"]), &home, &second);
    let pid = third.split(' ').next().unwrap();
    assert_eq!(directory.close_ended_tab(n1), Err(format!("n1 is running, pid {pid}: kill it first")));
    assert_eq!(result_of(&call(&["down"]).output().unwrap()).1, format!("n1 stopped (pid {pid})\n"));
    block_for("only the operator's window", TIMEOUT, || wanted(windows("#{window_name}"), |names| names == "mine\n"));
    assert_eq!(directory.show_tab(n1), Err("n1 has no tab".into()));
}

/// Scripts that replace the terminals' own programs: each records its calls, and opens a "tab" by running the command.
fn fake_terminals(dir: &Path) -> std::path::PathBuf {
    let bin = dir.join("bin");
    fs::create_dir_all(&bin).unwrap();
    let fake = |name: &str, script: &str| {
        let path = bin.join(name);
        let log = dir.join("calls");
        let head = format!("#!/bin/sh\nlog={}\necho \"{name} $*\" >> $log\n", log.display());
        // The script runs the command after its options in the background, as in a tab.
        fs::write(&path, format!("{head}{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    };
    let run = "(exec \"$@\" >/dev/null 2>&1 </dev/null &)";
    fake("kitty", &format!("if [ $2 = launch ]; then shift 4; export KITTY_WINDOW_ID=7; {run}; fi"));
    // `foot` is itself the terminal, so it does not return.
    fake("foot", "exec \"$@\"");
    // Version 0.44 has no `--no-focus`.
    fake(
        "zellij",
        &format!(
            "case \"$*\" in\n\
             *--no-focus*) echo 'unexpected argument --no-focus' >&2; exit 2;;\n\
             *new-tab*) while [ $1 != -- ]; do shift; done; shift; {run};; esac"
        ),
    );
    bin
}

#[test]
fn a_node_runs_in_a_tab_of_a_zellij_that_cannot_keep_the_focus() {
    let dir = TestDirectory::for_programs();
    let path = format!("{}:{}", fake_terminals(dir.path()).display(), std::env::var("PATH").unwrap());
    let node = binary(dir.path(), "exec sleep 600");
    let call = |arguments: &[&str]| {
        let mut call = raftdeck(arguments);
        call.current_dir(dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).env("PATH", &path).env("ZELLIJ", "0");
        call
    };
    let home = dir.path().join(".raftdeck/n1");
    pid_after(call(&["up", "--nodes", "1", "--tabs"]), &home, "");
    let tab = fs::read_to_string(home.join("tab"));
    assert!(call(&["down"]).output().unwrap().status.success());
    assert!(tab.unwrap().contains("zellij"));
    let calls = fs::read_to_string(dir.path().join("calls")).unwrap();
    assert!(!calls.contains("--name"), "a name would hide the titles of the node: {calls}");
}

#[test]
fn tmux_takes_a_directory_with_its_own_special_characters_literally() {
    let tmux = Server(format!("raftdeck-test-literal-{}", std::process::id()));
    let Ok(made) = tmux.run(&["-f", "/dev/null", "new", "-d", "-P", "-F", "#{socket_path}", "cat"]) else {
        raftdeck_test_support::report::skip("tmux is not installed");
        return;
    };
    let variable = format!("{},1,0", String::from_utf8(made.stdout).unwrap().trim());
    let dir = TestDirectory::for_programs();
    let node = binary(dir.path(), "exec sleep 600");
    let call = |arguments: &[&str]| {
        let mut call = raftdeck(&[&["--dir", "c#S;"], arguments].concat());
        call.current_dir(dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).env("TMUX", &variable);
        call
    };
    let home = dir.path().join("c#S;/n1");
    pid_after(call(&["up", "--nodes", "1"]), &home, "");
    assert!(home.join("tab").exists());
    assert!(call(&["down"]).output().unwrap().status.success());
}

#[test]
fn a_node_restarts_in_its_tab_of_any_terminal() {
    let kitty = [("KITTY_WINDOW_ID", "1"), ("KITTY_LISTEN_ON", "unix:/tmp/k")];
    let template = [("RAFTDECK_TERMINAL", "foot {command}")];
    for (variables, opens, focuses) in [(&kitty[..], "kitty @ launch", true), (&template[..], "foot", false)] {
        let dir = TestDirectory::for_programs();
        let path = format!("{}:{}", fake_terminals(dir.path()).display(), std::env::var("PATH").unwrap());
        let node = binary(dir.path(), "exec sleep 600");
        let call = |arguments: &[&str]| {
            let mut call = raftdeck(arguments);
            call.current_dir(dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).env("PATH", &path);
            call.envs(variables.iter().copied());
            call
        };
        let home = dir.path().join(".raftdeck/n1");
        let first = pid_after(call(&["up", "--nodes", "1", "--tabs"]), &home, "");
        let record: serde_json::Value = serde_json::from_slice(&fs::read(home.join("tab")).unwrap()).unwrap();
        assert_eq!(record["id"] == "7", focuses, "{record}");
        let keeper: Process = serde_json::from_value(record["keeper"].clone()).unwrap();
        pid_after(call(&["restart", "n1"]), &home, &first);
        assert!(keeper.is_alive());
        let (code, stdout, stderr) = result_of(&call(&["down"]).output().unwrap());
        assert!(code == 0 && stdout.starts_with("n1 stopped (pid "), "{stdout}{stderr}");
        assert!(!keeper.is_alive(), "down closes the tab");
        let calls = fs::read_to_string(dir.path().join("calls")).unwrap();
        assert_eq!(calls.lines().filter(|line| line.starts_with(opens)).count(), 1, "{calls}");
    }
}

#[test]
fn a_node_in_a_tab_has_the_environment_and_directory_of_one_in_the_background() {
    let dir = TestDirectory::for_programs();
    let node = binary(dir.path(), "(pwd; env | sort) > ../seen; exit 1");
    let seen = |place: &[&str]| {
        let mut up = raftdeck(&[&["up", "--nodes", "1"], place].concat());
        up.current_dir(dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).env("VIRTUAL_ENV", "/my venv");
        assert_eq!(result_of(&up.env("RAFTDECK_TOKEN", "secret").output().unwrap()).0, 1);
        let seen = fs::read_to_string(dir.path().join("seen")).unwrap();
        Vec::from_iter(seen.lines().map(str::to_owned))
    };
    let in_background = seen(&["--bg"]);
    // Most terminals start a tab with their own environment.
    let mut in_tab = seen(&["--terminal", "env -i PATH=/nowhere OF_THE_TERMINAL=1 TERM=vt100 {command}"]);
    assert_eq!(call(dir.path(), &node, &["down"]).0, 0);

    assert!(in_background.contains(&"VIRTUAL_ENV=/my venv".into()), "{in_background:?}");
    assert!(!in_background.iter().any(|line| line.starts_with("RAFTDECK_TOKEN")), "{in_background:?}");
    let for_drawing = Vec::from_iter(in_tab.extract_if(.., |line| !in_background.contains(line)));
    assert_eq!(for_drawing, ["RAFTDECK_OWNS_TERMINAL=1", "TERM=vt100"]);
    assert_eq!(in_tab, in_background);
    assert!(!dir.path().join(".raftdeck/n1/launch").exists(), "the environment does not stay on disk");
}

#[test]
fn tmux_provides_the_panes_of_a_terminal_that_only_gets_tabs() {
    let dir = TestDirectory::for_programs();
    for program in ["tmux", "zellij", "wezterm", "cmd.exe"] {
        std::os::unix::fs::symlink("/usr/bin/true", dir.path().join(program)).unwrap();
    }
    let node = binary(dir.path(), "");
    for variable in ["ZELLIJ", "WEZTERM_PANE", "WT_SESSION"] {
        let mut up = raftdeck(&["up", "--nodes", "2", "--dry-run", "--panes"]);
        up.current_dir(dir.path()).env("PATH", dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).env(variable, "1");
        let (code, stdout, stderr) = result_of(&up.output().unwrap());
        let splits = stdout.lines().any(|line| line.starts_with("tmux -L ") && line.contains(" split-window "));
        assert!(code == 0 && splits, "{variable}: {stdout}{stderr}");
    }
}

#[test]
fn a_new_tmux_at_the_same_address_keeps_its_own_windows() {
    let tmux = Server(format!("raftdeck-test-reboot-{}", std::process::id()));
    let new_session =
        || tmux.run(&["-f", "/dev/null", "new", "-d", "-n", "shell", "-P", "-F", "#{socket_path}", "cat"]);
    let Ok(made) = new_session() else { return raftdeck_test_support::report::skip("tmux is not installed") };
    let variable = format!("{},1,0", String::from_utf8(made.stdout).unwrap().trim());
    let dir = TestDirectory::for_programs();
    let node = binary(dir.path(), "exec sleep 600");
    let call = |arguments: &[&str]| {
        let mut call = raftdeck(arguments);
        call.current_dir(dir.path()).env("RAFTDECK_NODE_PROGRAM", &node).env("TMUX", &variable);
        call
    };
    let windows = || String::from_utf8(tmux.run(&["list-windows", "-F", "#W #{pane_pid}"]).unwrap().stdout).unwrap();
    // The editor gets the id that the pane of n1 had.
    let reboot = |node: &str| {
        tmux.run(&["kill-server"]).unwrap();
        block_for("the end of the node", TIMEOUT, || wanted(node.parse::<Process>().unwrap(), |node| !node.is_alive()));
        block_for("a new tmux", TIMEOUT, || wanted(new_session()?, |made| made.status.success()));
        tmux.run(&["new-window", "-d", "-n", "editor", "cat"]).unwrap();
        windows()
    };
    let home = dir.path().join(".raftdeck/n1");
    let first = pid_after(call(&["up", "--nodes", "1"]), &home, "");

    let own_windows = reboot(&first);
    let second = pid_after(call(&["up"]), &home, &first);
    assert!(windows().strip_prefix(&own_windows).is_some_and(|new| new.starts_with("n1 ")), "{}", windows());

    let own_windows = reboot(&second);
    tmux.run(&["new-window", "-d", "-n", "mail", "cat"]).unwrap();
    assert!(call(&["down"]).output().unwrap().status.success());
    assert!(windows().strip_prefix(&own_windows).is_some_and(|new| new.starts_with("mail ")), "{}", windows());
}

#[test]
fn a_dry_run_prints_the_commands_without_running_them() {
    let dir = TestDirectory::for_programs();
    let bin = fake_terminals(dir.path());
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let node = binary(dir.path(), "exit 1");
    let call = |arguments: &[&str], variables: &[(&str, &str)]| {
        let mut call = raftdeck(&[&["up", "--nodes", "2", "--dry-run"], arguments].concat());
        call.current_dir(dir.path())
            .env("RAFTDECK_NODE_PROGRAM", &node)
            .env("PATH", &path)
            .envs(variables.iter().copied());
        result_of(&call.output().unwrap())
    };
    let directory = dir.path().join(".raftdeck");
    let (code, stdout, stderr) = call(&["--bg"], &[]);
    assert_eq!((code, stderr.as_str()), (0, ""));
    let line = |n: u8| {
        let (file, data) = (directory.join("cluster.toml"), directory.join(format!("n{n}")));
        format!("{node} --cluster {} --node n{n} --data {} --enable-faults\n", file.display(), data.display())
    };
    assert_eq!(stdout, line(1) + &line(2));
    // TMUX names a server that has ended, so the next available terminal is used.
    let left_over = [("TMUX", "/nonexistent/socket,1,0"), ("KITTY_WINDOW_ID", "1")];
    let (code, stdout, _) = call(&["--tabs"], &left_over);
    let mut lines = stdout.lines();
    let first = lines.next().unwrap();
    assert!(code == 0 && first.starts_with("TMUX is set, but tmux cannot be used: "), "{stdout}");
    let opens = lines.filter(|line| line.starts_with("kitty @ launch --type=tab ")).count();
    assert_eq!(opens, 2, "{stdout}");
    let (code, _, stderr) = call(&["--terminal", "teletype"], &[]);
    assert!(
        code == 1 && stderr.starts_with("error: unknown terminal \"teletype\": expected one of tmux, "),
        "{stderr}"
    );
    let (code, stdout, _) = call(&["--terminal", "kitty", "--json"], &[]);
    assert!(code == 0 && stdout.contains("[\"kitty\",\"@\",\"launch\",\"--type=tab\","), "{stdout}");
    assert!(!directory.exists(), "no folder is created");
    let calls = fs::read_to_string(dir.path().join("calls")).unwrap();
    assert!(calls.lines().all(|line| line == "kitty @ ls"), "the terminal is only queried: {calls}");
}

#[test]
fn a_new_cluster_says_when_too_few_replicas_are_fixed() {
    for (command, warns) in [
        ("init 127.0.0.1 --groups 3", true),
        ("init 127.0.0.1", false),
        ("up --nodes 2 --groups 3 --dry-run", true),
        ("up --nodes 3 --groups 3 --dry-run", false),
    ] {
        let dir = TestDirectory::for_programs();
        let node = binary(dir.path(), "exit 1");
        let (code, _, stderr) = call(dir.path(), &node, &Vec::from_iter(command.split(' ')));
        assert_eq!((code, stderr.contains("for good")), (0, warns), "{command}: {stderr}");
    }
}

#[test]
fn wezterm_can_be_named() {
    let dir = TestDirectory::for_programs();
    std::os::unix::fs::symlink("/usr/bin/true", dir.path().join("wezterm")).unwrap();
    let mut up = raftdeck(&["up", "--nodes", "1", "--dry-run", "--terminal", "wezterm"]);
    up.current_dir(dir.path()).env("PATH", dir.path()).env("RAFTDECK_NODE_PROGRAM", binary(dir.path(), ""));
    let (_, stdout, stderr) = result_of(&up.output().unwrap());
    let plan = stdout + &stderr;
    assert!(plan.contains("wezterm cli spawn -- "), "{plan}");
}
