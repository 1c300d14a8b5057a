//! `cargo proto` compiles `proto/` to the checked-in code of `shared/src/generated`, without a system protoc.
//! `cargo proto --check` fails if that code is out of date.

mod unary;

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};
use tonic_prost_build::Builder;

const PROTO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn main() -> ExitCode {
    let only_checks = std::env::args().nth(1).is_some_and(|argument| argument == "--check");
    let set = protox::compile(sources(), [PROTO]).unwrap_or_else(|error| panic!("{error:?}"));

    let out = tempfile::tempdir().expect("a temporary directory");
    // `bytes` fields become `Bytes`, so that a received payload is passed on without a copy.
    let builder = tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".raftdeck.v1.BulkReply")
        .btree_map(".raftdeck.v1.NodeStatus")
        .emit_rerun_if_changed(false)
        .out_dir(&out);
    recorded(builder.codec_path("crate::codec::Codec"), &set).compile_fds(set.clone()).expect("code generation");
    let packages = ["raftdeck.v1.rs", "etcdserverpb.rs", "v3lockpb.rs", "v3electionpb.rs"];
    let code = packages.map(|name| (name, fs::read_to_string(out.path().join(name)).expect("generated code")));
    let code = code.map(|(name, code)| (name, unary::with_shared_calls(&code)));

    for (name, wanted) in code.into_iter().chain([("descriptors.rs", descriptors(&set))]) {
        let file = Path::new(PROTO).join("../shared/src/generated").join(name);
        if fs::read_to_string(&file).is_ok_and(|found| found == wanted) {
            continue;
        }
        if only_checks {
            eprintln!("shared/src/generated/{name} is out of date; to update it, run: cargo proto");
            return ExitCode::FAILURE;
        }
        fs::write(&file, &wanted).expect("write generated code");
    }
    ExitCode::SUCCESS
}

/// Derives serde for the observations, statuses and jobs that recordings store as JSON. Also boxes large, rare
/// variants, because thousands of observations are kept in memory.
fn recorded(mut builder: Builder, set: &FileDescriptorSet) -> Builder {
    for large in ["fault_started", "fault_ended", "membership_changed", "operator"] {
        builder = builder.boxed(format!(".raftdeck.v1.Observation.what.{large}"));
    }
    builder =
        builder.boxed(".raftdeck.v1.NewJob.fence").boxed(".raftdeck.v1.Job.progress").boxed(".raftdeck.v1.Job.options");
    builder = builder.boxed(".raftdeck.v1.EntrySummary.members");
    // Only an export asks for these.
    builder = builder.field_attribute(".raftdeck.v1.Job.options", "#[serde(skip)]");
    // A frame is only moved once, so boxing would gain nothing.
    builder = builder.enum_attribute(".raftdeck.v1.PeerFrame.frame", "#[allow(clippy::large_enum_variant)]");
    for (field, is_unset) in [
        ("MemberAddress.etcd", "String::is_empty"),
        ("MemberAddress.http", "String::is_empty"),
        ("MemberAddress.moved", "std::ops::Not::not"),
        ("RecoverRequest.log_node", "Option::is_none"),
        ("NodeStatus.clock", "Option::is_none"),
        ("NodeStatus.x", "Option::is_none"),
        ("NodeStatus.token_uses_ms", "std::collections::BTreeMap::is_empty"),
        ("NodeStatus.needs_restart", "Vec::is_empty"),
        ("Problem.fix_host", "String::is_empty"),
        ("EntrySummary.x", "Option::is_none"),
        ("EntrySummary.members", "Option::is_none"),
        ("EntrySummary.job", "Option::is_none"),
        ("SentMessage.has_content", "std::ops::Not::not"),
        ("Problem.resource", "String::is_empty"),
        ("ChangeScheduleRequest.run", "std::ops::Not::not"),
        ("OperatorRequest.config_change", "String::is_empty"),
    ] {
        let attribute = format!("#[serde(skip_serializing_if = \"{is_unset}\")]");
        builder = builder.field_attribute(format!(".raftdeck.v1.{field}"), attribute);
    }
    for (field, names) in [
        ("RoleChanged.role", "role"),
        ("Cause.reason", "reason"),
        ("ReplicationChanged.replication", "replication"),
        ("VoteCast.refusal", "refusal"),
        ("VoteReceived.refusal", "refusal"),
        ("Fault.end", "end"),
        ("NodeStatus.role", "role"),
        ("PeerStatus.link", "link"),
        ("Job.state", "job_state"),
        ("JobGroup.state", "job_state"),
        ("Dependency.state", "job_state"),
    ] {
        builder = builder.field_attribute(format!(".raftdeck.v1.{field}"), format!("#[serde(with = \"{names}\")]"));
    }
    let of = |file: &&FileDescriptorProto| matches!(file.name(), "faults.proto" | "groups.proto" | "observe.proto");
    let messages = set.file.iter().filter(of).flat_map(|file| &file.message_type).map(DescriptorProto::name);
    let messages = messages.filter(|name| *name != "ForwardFrame"); // Calls are not recorded.
    let members = ["Membership", "Learner", "Binding", "MemberAddress", "DiskSpace"];
    let job_events = ["JobsChanged", "JobIds", "JobsClaimed", "JobsPurged"];
    let statuses = [
        "NodeStatus",
        "ClusterClock",
        "PeerStatus",
        "SnapshotProgress",
        "LogCell",
        "QueueStatus",
        "HandlerFigures",
        "Latency",
        "Memory",
        "Problem",
    ];
    let jobs =
        ["ListReply", "Job", "JobEvent", "JobSummary", "JobGroup", "JobTiming", "Progress", "Step", "Dependency"];
    let keys = ["KeysSummary", "LockRow", "KeyRow", "LeaseRow", "WatchRow"];
    let requests = [
        "PurgeRequest",
        "ChangeScheduleRequest",
        "TimeRange",
        "SessionCall",
        "ChangeUserRequest",
        "Grant",
        "ChangeJobRequest",
        "QuietRequest",
        "ForgetTaskRequest",
    ];
    for name in messages.chain(members).chain(job_events).chain(statuses).chain(jobs).chain(keys).chain(requests) {
        let path = format!(".raftdeck.v1.{name}");
        builder = builder
            .type_attribute(&path, "#[derive(serde::Serialize, serde::Deserialize)]")
            .message_attribute(&path, "#[serde(default)]")
            .enum_attribute(&path, "#[serde(rename_all = \"snake_case\")]");
    }
    builder
}

/// Returns the paths of the files in `proto/`, sorted.
fn sources() -> Vec<PathBuf> {
    let root = PathBuf::from(PROTO);
    let files =
        [root.clone(), root.join("etcd")].into_iter().flat_map(|directory| fs::read_dir(directory).expect("proto/"));
    let paths = files.map(|entry| entry.expect("an entry").path().strip_prefix(&root).expect("in proto/").to_owned());
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.extension().is_some_and(|e| e == "proto")).collect();
    paths.sort();
    paths
}

/// Formats the descriptors as a Rust array of files. Each file is an array of encoded parts, with one line per message,
/// enum and service. Concatenating a file's parts gives its encoded `FileDescriptorProto`.
fn descriptors(set: &FileDescriptorSet) -> String {
    let mut text = String::from("// This file is @generated by `cargo proto`.\n[\n");
    for file in &set.file {
        text.push_str("    &[\n");
        let FileDescriptorProto { message_type, enum_type, service, .. } = file.clone();
        let empty = FileDescriptorProto::default;
        let head = FileDescriptorProto {
            message_type: Vec::new(),
            enum_type: Vec::new(),
            service: Vec::new(),
            source_code_info: None,
            ..file.clone()
        };
        let messages = message_type.into_iter().map(|item| FileDescriptorProto { message_type: vec![item], ..empty() });
        let enums = enum_type.into_iter().map(|item| FileDescriptorProto { enum_type: vec![item], ..empty() });
        let services = service.into_iter().map(|item| FileDescriptorProto { service: vec![item], ..empty() });
        for part in std::iter::once(head).chain(messages).chain(enums).chain(services) {
            writeln!(text, "        b\"{}\",", part.encode_to_vec().escape_ascii()).expect("write to a string");
        }
        text.push_str("    ],\n");
    }
    text.push_str("]\n");
    text
}
