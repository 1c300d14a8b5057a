//! What `doctor` collects.

use std::fs;

use raftdeck_test_support::cluster::Cluster;

#[test]
fn a_report_has_the_state_and_the_logs_but_no_secrets() {
    let settings = "[tls]\ncertificates = \"certs\"\n[handlers.mail]\ncommand = [\"true\", \"--password=hunter2\"]\n";
    let more = "env = { KEY = 'hunter2' }\n[handlers.hook]\nurl = 'http://localhost:1/hunter2'\nheaders = { key = 'hunter2' }\n";
    let cluster = Cluster::start(1, &format!("{settings}{more}"));
    for handler in ["mail", "echo"] {
        assert_eq!(cluster.call(&["submit", handler, "hunter2", "--wait"]).code, 0);
    }
    let directory = cluster.path("report");
    let output = cluster.call(&["doctor", "--output", directory.to_str().unwrap(), "--json"]).json();
    let files: Vec<&str> = output["files"].as_array().unwrap().iter().map(|name| name.as_str().unwrap()).collect();
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    for name in &files {
        let text = read(name);
        assert!(!text.contains("hunter2") && !text.contains("PRIVATE KEY"), "{name}: {text}");
        assert!(!text.contains("error: "), "{name}: {text}");
    }
    assert!(files.len() == 12 && read("nodes.log").contains("n1 is up") && read("cluster.toml").contains("\"true\""));
    let status: serde_json::Value = serde_json::from_str(&read("status.json")).unwrap();
    assert_eq!(status["leader"], "n1");
    assert_eq!(cluster.call(&["doctor", "--output", directory.to_str().unwrap()]).code, 1, "it overwrites nothing");
}

#[test]
fn a_report_has_the_compile_options_of_sqlite_in_the_nodes() {
    let cluster = Cluster::start(2, "");
    let directory = cluster.path("report");
    let output = cluster.call(&["doctor", "--output", directory.to_str().unwrap(), "--json"]).json();
    assert_eq!(output["sqlite"][0]["nodes"], serde_json::json!(["n1", "n2"]));
    let options = output["sqlite"][0]["options"].as_array().unwrap();
    for option in ["DEFAULT_MEMSTATUS=0", "HAVE_FDATASYNC"] {
        assert!(options.contains(&option.into()), "{option} is not in {options:?}");
        assert!(fs::read_to_string(directory.join("machine.txt")).unwrap().contains(option));
    }
    assert!(!options.contains(&"ENABLE_FTS5".into()), "{options:?}");
}
