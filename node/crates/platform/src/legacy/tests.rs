use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use raftdeck_shared::wire;
use serde_json::{Value, json};

use super::*;

/// Builds an observation in term 2 from its typed part, in the JSON form used by recordings.
fn observation(what: &Value) -> Observation {
    Observation { node: 1, term: 2, what: Some(serde_json::from_value(what.clone()).unwrap()), ..Default::default() }
}

/// Returns the legacy fields that are set, as seen by a program generated from `proto/`.
fn old_fields(observation: &Observation) -> Value {
    let pool = DescriptorPool::decode(wire::DESCRIPTORS.as_slice()).unwrap();
    let descriptor = pool.get_message_by_name("raftdeck.v1.Observation").unwrap();
    let mut message = DynamicMessage::decode(descriptor.clone(), observation.encode_to_vec().as_slice()).unwrap();
    let others = descriptor.fields().filter(|field| !matches!(field.number(), 8 | 9 | 11..=19));
    others.for_each(|field| message.clear_field(&field));
    let options = SerializeOptions::new().use_proto_field_name(true).use_enum_numbers(true);
    message.serialize_with_options(serde_json::value::Serializer, &options.stringify_64_bit_integers(false)).unwrap()
}

#[test]
fn a_reader_gets_the_fields_and_texts_of_release_0_1_0() {
    let job = json!({"first": 7, "last": 7, "count": 1});
    let cut = json!({"fault": {"cut": {"peer": 3}}});
    let examples = json!([
        [{"role_changed": {"role": "ROLE_LEADER", "cause": {"reason": "REASON_ELECTION_WON", "votes": 3}}},
         {"kind": 1, "role": 4, "cause": "3 votes"}],
        [{"term_changed": {"cause": {"reason": "REASON_HIGHER_TERM", "node": 3}}},
         {"kind": 2, "peer": 3, "cause": "n3 knows a higher term"}],
        [{"leader_found": {"leader": 3}}, {"kind": 3, "peer": 3}],
        [{"vote_cast": {"candidate": 3, "asked_term": 5, "pre": true}},
         {"kind": 4, "peer": 3, "granted": true, "pre": true, "cause": "for T5"}],
        [{"vote_received": {"voter": 3, "refusal": "VOTE_REFUSAL_ALREADY_VOTED", "refused_for": 4}},
         {"kind": 5, "peer": 3, "cause": "already voted for n4 in T2"}],
        [{"appended": {"first": 4, "last": 9}}, {"kind": 6, "index": 4, "last_index": 9}],
        [{"discarded": {"from": 4}},
         {"kind": 7, "index": 4, "cause": "the leader of this term has other entries there"}],
        [{"committed": {"index": 9}}, {"kind": 8, "index": 9}],
        [{"replication_changed": {"peer": 3, "replication": "REPLICATION_STREAMING", "cause": {"reason": "REASON_ANSWER"}}},
         {"kind": 9, "peer": 3, "granted": true, "cause": "by its answer"}],
        [{"peer_connected": {"peer": 3}}, {"kind": 10, "peer": 3, "granted": true}],
        [{"job": {"index": 9, "event": {"completed": job}}}, {"kind": 11, "index": 9, "cause": "job 7 completed"}],
        [{"job": {"index": 9, "event": {"claimed": {"jobs": job, "worker": "w"}}}},
         {"kind": 11, "index": 9, "cause": "job 7 claimed by w"}],
        [{"job": {"index": 9, "event": {"cancel_requested": job}}},
         {"kind": 11, "index": 9, "cause": "job 7 asked to stop"}],
        [{"fault_started": {"id": 8, "spec": cut, "effect": {}}}, {"kind": 12, "peer": 3, "fault": 8, "cause": "cut"}],
        [{"fault_ended": {"id": 8, "spec": cut, "effect": {"dropped": 6}, "end": "FAULT_END_EXPIRED"}},
         {"kind": 12, "peer": 3, "fault": 8, "cause": "ran out", "effect": {"dropped": 6}}],
        [{"node_started": {}}, {"kind": 13, "cause": "started"}],
        [{"membership_changed": {"index": 9, "membership": {"outgoing": [1]}}},
         {"kind": 14, "index": 9, "cause": "joint: two majorities must agree"}],
        [{"transfer_ended": {"target": 3, "leader": 4}}, {"kind": 15, "peer": 3, "cause": "failed: n4 leads"}],
        [{"snapshot_installed": {"index": 9}},
         {"kind": 16, "index": 9, "granted": true, "cause": "a snapshot took the place of log and state"}],
        [{"disk_repaired": {"index": 9}},
         {"kind": 17, "index": 9, "granted": true, "cause": "what was lost is here again"}],
        [{"clock": {}}, {"cause": "the clock of n1 agrees with the others again"}],
    ]);
    for example in examples.as_array().unwrap() {
        let typed = observation(&example[0]);
        let sent = for_reader(typed.clone(), &ObserveRequest::default()).unwrap();
        assert_eq!(old_fields(&sent), example[1]);
        let received = Observation::decode(sent.encode_to_vec().as_slice()).unwrap();
        assert_eq!((&received, &received.what), (&sent, &typed.what), "a reader of release 0.2.0 gets the typed part");
        assert_eq!(json!(received), json!(typed), "recordings have no old fields");
    }
}

#[test]
fn a_reader_selects_by_kinds_and_declines_the_old_fields() {
    let started = observation(&json!({"node_started": {}}));
    let read = |kinds: &[Kind], typed_only| {
        let kinds = kinds.iter().map(|kind| i32::from(*kind)).collect();
        let request = ObserveRequest { kinds, typed_only, ..Default::default() };
        for_reader(started.clone(), &request).map(|sent| sent.legacy.is_some())
    };
    assert_eq!([read(&[Kind::Role, Kind::Node], false), read(&[Kind::Role], false)], [Some(true), None]);
    assert_eq!(
        [read(&[], true), read(&[Kind::Node], true), read(&[Kind::Role], true)],
        [Some(false), Some(false), None]
    );
}

#[test]
fn a_path_is_not_the_name_of_a_node() {
    let variable = |value: &str| name_variable(Some(value.as_ref()));
    assert_eq!([variable("n1"), variable("./raftdeck-node")], [Some("RAFTDECK_NODE"), None]);
}
