//! Checks that the permission table covers every call and matches `docs/reference/roles.md`.

use std::fmt::Write as _;

use prost::Message as _;
use prost_types::FileDescriptorSet;
use raftdeck_raft::NodeId;
use raftdeck_shared::{identity::Role, wire::DESCRIPTORS};
use raftdeck_types::LogTime;
use raftdeck_users::Grant;

use super::*;

/// Renders a table of every call in the Protobuf descriptors, with a column for each role.
fn table() -> String {
    let mut table = String::from(
        "| call | viewer | submitter | worker | operator | admin | by queue | by prefix |\n|---|---|---|---|---|---|---|---|\n",
    );
    for file in FileDescriptorSet::decode(&**DESCRIPTORS).unwrap().file {
        for service in &file.service {
            for method in &service.method {
                let (service, method) = (service.name(), method.name());
                let path = format!("/{}.{service}/{method}", file.package());
                assert!(permissions::callers(&path).is_some(), "{path} has no row: who may call it?");
                if permissions::callers(&path) == Some(permissions::Callers::Nodes) {
                    continue; // For nodes only.
                }
                write!(table, "| {service}.{method} |").unwrap();
                for role in Role::ALL {
                    let client = Principal::Client { name: "a".into(), grant: Grant::of(role).into() };
                    table += if client.check(&path).is_ok() { " ✓ |" } else { " |" };
                }
                table += if permissions::respects_queues(&path) { " ✓ |" } else { " |" };
                table += if permissions::respects_prefixes(&path) { " ✓ |\n" } else { " |\n" };
            }
        }
    }
    table
}

#[test]
fn each_call_has_a_row_in_the_table_that_people_read() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/roles.md");
    let text = std::fs::read_to_string(path).unwrap();
    let (before, rest) = text.split_once("| call |").expect("a table of calls");
    let after = rest.split_once("\n\n").map_or("", |(_, after)| after);
    let current = format!("{before}{}\n{after}", table());
    if std::env::var_os("RAFTDECK_WRITE_DOCS").is_some() {
        std::fs::write(path, current).unwrap();
    } else {
        assert!(text == current, "docs/reference/roles.md is out of date: run this test with RAFTDECK_WRITE_DOCS=1");
    }
}

#[test]
fn nodes_work_and_do_not_administer() {
    let node = Principal::Node(NodeId(2));
    for (principal, path, may) in [
        (&node, "/raftdeck.v1.Peer/Exchange", true),
        (&node, "/raftdeck.v1.Jobs/Claim", true),
        (&node, "/raftdeck.v1.Admin/AddMember", false),
        (
            &Principal::Client { name: "a".into(), grant: Grant::of(Role::Admin).into() },
            "/raftdeck.v1.Peer/Exchange",
            false,
        ),
        (&Principal::Unknown, "/grpc.health.v1.Health/Check", true),
        (&Principal::Unknown, "/raftdeck.v1.Admin/Status", false),
        (&Principal::Anybody, "/raftdeck.v1.Jobs/Unheard", false),
    ] {
        assert_eq!(principal.check(path).is_ok(), may, "{principal}: {path}");
    }
}

#[test]
fn a_node_with_several_groups_serves_no_jobs_before_it_has_the_users() {
    let client = Principal::Client { name: "a".into(), grant: Grant::of(Role::Worker).into() };
    for (groups, may) in [(1, true), (2, false)] {
        let checks = checks(&vec![crate::handle::channel().0; groups]);
        let caller = Caller::new(client.clone(), None, Some(checks.into()));
        assert_eq!(caller.check("/raftdeck.v1.Jobs/Claim").is_ok(), may);
    }
}

#[test]
fn a_node_that_cannot_check_users_sends_clients_of_keys_to_another() {
    let client = Principal::Client { name: "a".into(), grant: Grant::of(Role::Admin).into() };
    let caller = Caller::new(client, None, Some(checks(&[crate::handle::channel().0]).into()));
    let mut put = tonic::codegen::http::Request::post("/etcdserverpb.KV/Put").body(()).unwrap();
    let refusal = caller.enter(&mut put).unwrap_err();
    assert!(refusal.code() == tonic::Code::Unavailable && refusal.message().ends_with("no leader"), "{refusal}");
}

#[test]
fn a_removed_node_denies_nothing_for_good() {
    let book = raftdeck_platform::address_book::AddressBook::from_file(&Default::default());
    let checks = caller::Checks::new(
        &[crate::handle::channel().0],
        book.into(),
        tokio::sync::watch::Sender::new(true),
        Default::default(),
    );
    let viewer = Principal::Client { name: "a".into(), grant: Grant::of(Role::Viewer).into() };
    let refusal = Caller::new(viewer, None, Some(checks.into())).check("/raftdeck.v1.Jobs/Submit").unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::FailedPrecondition);
}

#[test]
fn an_empty_node_that_hears_its_leader_does_not_reject_a_token() {
    let (handle, inbox) = crate::handle::channel();
    inbox.replica_state.send_modify(|state| state.in_touch = true);
    let request =
        tonic::codegen::http::Request::post("/raftdeck.v1.Jobs/Submit").header("authorization", "Bearer ann.secret");
    let refusal =
        Caller::new(Principal::Unknown, None, Some(checks(&[handle]).into())).enter(&mut request.body(()).unwrap());
    assert_eq!(refusal.unwrap_err().code(), tonic::Code::FailedPrecondition);
}

#[test]
fn an_admin_with_prefixes_has_no_way_to_other_keys() {
    let grant = Grant { key_prefixes: ["a/".into()].into(), ..Grant::of(Role::Admin) };
    let admin = Principal::Client { name: "a".into(), grant: grant.into() };
    for (path, may) in [
        ("/etcdserverpb.KV/Txn", true),
        ("/raftdeck.v1.Jobs/SetSchedule", true),
        ("/raftdeck.v1.Admin/LogRange", true),
        ("/raftdeck.v1.Admin/Backup", false),
        ("/raftdeck.v1.Access/ChangeUser", false),
        ("/etcdserverpb.KV/Compact", false),
        ("/etcdserverpb.Maintenance/Snapshot", false),
        ("/etcdserverpb.Auth/UserAdd", false),
    ] {
        assert_eq!(admin.check(path).is_ok(), may, "{path}");
    }
}

#[test]
fn a_disabled_name_is_refused_also_in_a_certificate_of_another_ca() {
    let (handle, inbox) = crate::handle::channel();
    let principal = Principal::EtcdClient { name: "app".into(), is_trusted: true };
    let mut caller = Caller::new(principal, None, Some(checks(&[handle]).into()));
    caller.is_at_etcd_port = true;
    let put = || caller.enter(&mut tonic::codegen::http::Request::post("/etcdserverpb.KV/Put").body(()).unwrap());
    let open = put().unwrap();
    let disable = raftdeck_users::Op { user: "app".into(), change: raftdeck_users::Change::Disable };
    inbox
        .users
        .send_modify(|users| users.apply(&disable, raftdeck_state_machine::At { index: 1, now: LogTime(1) }).unwrap());
    assert_eq!(put().unwrap_err().message(), "user app is disabled or removed");
    assert!(open.caller.check_unchanged().is_err());
}

fn checks(handles: &[crate::handle::Handle]) -> caller::Checks {
    let book = raftdeck_platform::address_book::AddressBook::from_file(&Default::default());
    book.update_members(&raftdeck_raft::Membership::from_voters([NodeId(1)]));
    caller::Checks::new(handles, book.into(), Default::default(), Default::default())
}

#[test]
fn a_node_that_is_no_member_finishes_its_jobs_and_claims_none() {
    let may = |node, call| {
        let checks = checks(&[crate::handle::channel().0]);
        let caller = Caller::new(Principal::Node(NodeId(node)), None, Some(checks.into()));
        caller.check(&format!("/raftdeck.v1.Jobs/{call}")).is_ok()
    };
    assert_eq!([may(1, "Claim"), may(2, "Claim"), may(2, "Ack")], [true, false, true]);
}
