//! Reading valid and invalid cluster files.

use std::fs;

use super::*;

const GOOD: &str = r#"
cluster_id = "demo"

[[nodes]]
id = 1
api = "127.0.0.1:7101"
peer = "127.0.0.1:7201"

[[nodes]]
id = 2
name = "two"
api = "127.0.0.1:7102"
peer = "127.0.0.1:7202"

[handlers.count]
command = ["wc", "-w"]
"#;

fn load(text: &str) -> Result<ClusterFile, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster.toml");
    fs::write(&path, text).unwrap();
    ClusterFile::load(&path).map_err(|e| e.to_string().replace(&*dir.path().to_string_lossy(), "DIR"))
}

#[test]
fn a_valid_file_is_written_back_unchanged() {
    let file = load(GOOD).unwrap();
    assert_eq!(file.nodes[0].name, "n1");
    assert_eq!(file.node("two").unwrap().id, NodeId(2));
    assert_eq!(file.node("2").unwrap().name, "two");
    assert!(file.handlers.contains_key("count"));
    assert_eq!(load(&file.to_toml()).unwrap(), file);
    let later = load(&GOOD.replace("id = 2", "id = 2\njoins = true")).unwrap();
    assert_eq!(later.founders().map(|n| n.id).collect::<Vec<_>>(), [NodeId(1)]);
    assert_eq!(load(&later.to_toml()).unwrap(), later);
}

#[test]
fn an_address_is_a_host_and_a_port() {
    for good in ["127.0.0.1:1", "[::1]:2", "a-host.example:65535"] {
        assert_eq!(check_address(good), Ok(()));
    }
    for bad in ["", "h", "h:", ":1", "h:65536", "http://h:1", "h:1/x", "h h:1"] {
        assert_eq!(check_address(bad), Err(format!("{bad:?} is not HOST:PORT")));
    }
}

#[test]
fn a_node_may_have_a_name_as_its_address_and_listen_on_another_one() {
    let text = GOOD
        .replace("cluster_id", "allow_remote = true\nallow_plaintext = true\ncluster_id")
        .replace("127.0.0.1:7102", "two.example:7102")
        .replace("id = 2", "id = 2\nlisten_api = \"0.0.0.0:7000\"\nlisten_peer = \"[::]:7001\"");
    let file = load(&text).unwrap();
    let two = file.node("two").unwrap();
    assert_eq!((two.api.to_string().as_str(), two.api.port(), two.api.socket()), ("two.example:7102", 7102, None));
    assert_eq!((two.api.is_local(), two.peer.is_local()), (false, true));
    assert_eq!(two.listen_api, Some("0.0.0.0:7000".parse().unwrap()));
    assert_eq!(load(&file.to_toml()).unwrap(), file);
}

#[test]
fn each_error_names_the_file_and_the_line() {
    for (from, to, error) in [
        ("id = 2", "id = 1", "DIR/cluster.toml:10: node id 1 is used twice"),
        ("id = 2", "id = 2\nmetrics = '127.0.0.1:7202'", "DIR/cluster.toml:11: address 127.0.0.1:7202 is used twice"),
        ("7202", "7101", "DIR/cluster.toml:13: address 127.0.0.1:7101 is used twice"),
        (
            "127.0.0.1:7102",
            "10.1.1.1:1",
            "DIR/cluster.toml:12: address 10.1.1.1:1 is not loopback; that needs [tls], or both allow_remote = true and \
             allow_plaintext = true",
        ),
        (
            "name = \"two\"",
            "nmae = \"two\"",
            "DIR/cluster.toml:11: unknown field `nmae`, expected one of `id`, `name`, `api`, `peer`, `etcd`, `http`, `listen_api`, `listen_peer`, `listen_etcd`, `listen_http`, `metrics`, `labels`, `zone`, `joins`",
        ),
        ("name = \"two\"", "joins = \"yes\"", "DIR/cluster.toml:11: invalid type: string \"yes\", expected a boolean"),
        ("127.0.0.1:7102", "n2:x", "DIR/cluster.toml:12: \"n2:x\" is not HOST:PORT"),
        (
            "127.0.0.1:7102",
            "0.0.0.0:1",
            "DIR/cluster.toml:12: 0.0.0.0:1 does not say where the node is reached: give a name or an IP address, and listen on \
             this one with listen_api or listen_peer",
        ),
        (
            "name = \"two\"",
            "listen_api = \"0.0.0.0:1\"",
            "DIR/cluster.toml:11: address 0.0.0.0:1 is not loopback; that needs [tls], or both allow_remote = true and \
             allow_plaintext = true",
        ),
        ("handlers.count", "handlers.echo", "DIR/cluster.toml:15: handler \"echo\" is built in and cannot be replaced"),
        (
            "command = [\"wc\", \"-w\"]",
            "",
            "DIR/cluster.toml:15: a handler needs command = [\"PROGRAM\", \"ARG\", ..], a url or external = true",
        ),
        (
            "[handlers.count]",
            "[log]\nkeep_entries = 0\n[handlers.count]",
            "DIR/cluster.toml:16: keep_entries = 0: a follower that lags by one entry would need a snapshot",
        ),
        (
            "[handlers.count]",
            "[log]\nkeep_bytes = 9\n[handlers.count]",
            "DIR/cluster.toml:16: keep_bytes 9: 1024 or more",
        ),
        (
            "[handlers.count]",
            "[jobs]\nkeep_finished = 0\n[handlers.count]",
            "DIR/cluster.toml:16: keep_finished = 0: the result of a job could not be read",
        ),
    ] {
        assert_eq!(load(&GOOD.replace(from, to)).unwrap_err(), error);
    }
    assert!(load("cluster_id = \"x\"\nnodes = [\n").unwrap_err().starts_with("DIR/cluster.toml:2: "));
}

#[test]
fn all_mistakes_are_found_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster.toml");
    let check = |text: &str| {
        fs::write(&path, text).unwrap();
        let mistakes = ClusterFile::check_all(&path).err().unwrap_or_default();
        let texts = mistakes.iter().map(|mistake| mistake.to_string().replace(&*path.to_string_lossy(), "FILE"));
        texts.collect::<Vec<_>>()
    };
    assert_eq!(check(GOOD), [""; 0]);
    let text = GOOD
        .replace("id = 2", "id = 1")
        .replace("name = \"two\"", "nmae = \"two\"")
        .replace("7202", "7101")
        .replace("[\"wc\", \"-w\"]", "[\n  \"wc\",\n  7,\n]\ntimeout_ms = true");
    let found = check(&text);
    let lines: Vec<&str> = found.iter().map(|line| line.split(',').next().unwrap()).collect();
    let expected = [
        "FILE:10: node id 1 is used twice",
        "FILE:11: unknown field `nmae`",
        "FILE:13: address 127.0.0.1:7101 is used twice",
        "FILE:18: invalid type: integer `7`",
        "FILE:20: invalid type: boolean `true`",
    ];
    assert_eq!(lines, expected, "{found:#?}");
    let text = GOOD.replace("[handlers.count]", "[handlers.count]\nlimit = 1\n[handlers.other]");
    assert_eq!(check(&text.replace("7202\"", "7202")).len(), 1, "what cannot be read hides the rest");
    assert_eq!(check(&text).len(), 2, "it has no command either");
    // If the broken [tls] table were just ignored, the address would wrongly be reported too.
    let text = GOOD.replace("127.0.0.1:7102", "10.0.0.1:7102") + "[tls]\ncertificate = \"c\"\n";
    let found = check(&text);
    assert!(!found.is_empty() && found.iter().all(|line| !line.contains("loopback")), "{found:?}");
    assert_eq!(check("[[nodes]]\n"), ["FILE:1: missing field `id`", "FILE:1: missing field `cluster_id`"]);
}

#[test]
fn settings_that_are_given_elsewhere_have_the_names_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster.toml");
    fs::write(&path, GOOD).unwrap();
    let load = |option: &'static str, value: &str| {
        let given = Given { option, origin: format!("--{option}"), value: value.to_owned() };
        ClusterFile::load_with(&path, "two", &[given]).map_err(|error| error.to_string())
    };
    let values = |value: &str| match value {
        SWITCH => "true",
        "DIR" => "2026",
        "cluster|group" => "group",
        "IP:PORT" => "127.0.0.1:9",
        _ => "2000",
    };
    for (option, value, _) in SETTINGS {
        // Some values break an invariant.
        let changed = load(option, values(value)).map_or_else(|error| error, |file| file.to_toml());
        assert!(!changed.contains("unknown field") && !changed.contains("invalid type"), "{option}: {changed}");
        assert_ne!(changed, load("allow-remote", "false").unwrap().to_toml(), "{option}");
    }
    let file = load("metrics", "127.0.0.1:9").unwrap();
    assert_eq!(file.nodes.iter().map(|node| node.metrics).collect::<Vec<_>>(), [None, "127.0.0.1:9".parse().ok()]);
    for (option, value, error) in [
        (
            "timing-tick-ms",
            "soon",
            "--timing-tick-ms: invalid value: string \"soon\", expected a whole number of milliseconds, or a duration such as \"1h30m\"",
        ),
        ("timing-tick-ms", "0", "--timing-tick-ms: timing: tick 0 ms must be 1 ms to heartbeat_ms (50)"),
        ("metrics", "0.0.0.0:9", &*format!("--metrics: address 0.0.0.0:9 is not loopback; {ALLOWS_REMOTE}")),
    ] {
        assert_eq!(load(option, value).unwrap_err(), error);
    }
    // Every setting in the file has an option, except for those that all nodes must share.
    let all = ClusterFile {
        tls: Some(TlsSettings { certificates: "c".into(), ..TlsSettings::default() }),
        disk: DiskSettings { free_min_mb: Some(1), scrub_mb_per_s: Some(1) },
        timing: Timing::slow(),
        allow_plaintext: true,
        ..ClusterFile::default()
    };
    for (name, value) in toml::Table::try_from(all).unwrap() {
        let names = match value {
            toml::Value::Table(table) => table.keys().map(|key| format!("{name}-{key}")).collect(),
            _ => vec![name],
        };
        for name in
            names.iter().map(|name| name.replace('_', "-")).filter(|name| name != "cluster-id" && name != "nodes")
        {
            assert!(SETTINGS.iter().any(|(option, ..)| *option == name), "{name}");
        }
    }
}

#[test]
fn a_mistake_has_the_line_of_its_setting_whatever_else_has_that_word() {
    let node = "[[nodes]]\nid = 1\napi = '127.0.0.1:1'\npeer = '127.0.0.1:2'\n";
    let rest =
        "[handlers.count]\ncommand = ['wc'] # keep_finished, tick_ms, id = 1, election_min_ms, 127.0.0.1:1, echo\n";
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cluster.toml");
    for wrong in [
        "[groups]\ncount = 0 # here\n",
        "[jobs]\nkeep_finished_days = 0 # here\nkeep_finished = 5\n",
        "[jobs]\nqueues.'a.b' = { keep_finished = 0 } # here\n",
        "[jobs]\nkeep_finished = 5\nkeep_failed_days = 0 # here\n",
        "[jobs.queues.mail]\nkeep_finished = 5\nkeep_failed_days = 0 # here\n",
        "[timing]\nheartbeat_ms = 5000 # here\n",
        "[[nodes]]\nid=1 # here\napi = '127.0.0.1:3'\npeer = '127.0.0.1:4'\n",
        "[[nodes]]\nid = 2\napi = '127.0.0.1:1' # here\npeer = '127.0.0.1:14'\n",
        "[handlers.echo] # here\ncommand = ['echo']\n",
    ] {
        let text = format!("cluster_id = 'c'\n{node}{wrong}{rest}");
        std::fs::write(&path, &text).unwrap();
        let line = text.lines().position(|line| line.ends_with("# here")).map(|before| before + 1);
        assert_eq!(ClusterFile::load(&path).unwrap_err().line, line, "{wrong}");
        assert_eq!(ClusterFile::check_all(&path).unwrap_err()[0].line, line, "{wrong}");
    }
}

#[test]
fn carriage_returns_alone_end_lines() {
    assert_eq!(load(&GOOD.replace('\n', "\r")).unwrap(), load(GOOD).unwrap());
}

#[test]
fn an_error_names_an_invisible_character_and_no_rust_type() {
    for (text, why) in [
        ("cluster_id\u{a0}= 'a'", "column 11 has a no-break space (U+00A0), expected a plain space or none"),
        ("cluster_id =\u{a0}'a'", "column 13 has a no-break space (U+00A0), expected a plain space or none"),
        ("executor = 4", "invalid type: integer `4`, expected a table"),
        ("handlers.a.command = 'wc'", "invalid type: string \"wc\", expected a list"),
    ] {
        assert_eq!(load(text).unwrap_err(), format!("DIR/cluster.toml:1: {why}"));
    }
}
