//! A compressed payload is small in the log and in memory, but otherwise behaves like a plain one.

use proptest::prelude::*;
use raftdeck_state_machine::Operation as _;
use raftdeck_types::Stamp;

use super::*;
use crate::Payload;

fn submit(payloads: Vec<Vec<u8>>, options: &[JobOption]) -> Op {
    let new = |(place, payload): (usize, Vec<u8>)| {
        (NewJob { payload: payload.into(), ..keyed(&format!("key-{place}")) }, options.to_vec())
    };
    Op::Submit(Submit::with_options(payloads.into_iter().enumerate().map(new).collect()))
}

fn compressed(op: &Op) -> Op {
    let mut op = op.clone();
    op.compress_payloads();
    op
}

fn entry(op: &Op) -> Bytes {
    Command::of_call(Stamp(1), Call::of(op.clone()).by("shop")).encode()
}

fn through_log(op: &Op) -> Op {
    Command::decode(&entry(op)).unwrap().calls.remove(0).op
}

fn any_payload() -> impl Strategy<Value = Vec<u8>> {
    (prop::collection::vec(any::<u8>(), 0..1_500), 1..4_usize).prop_map(|(bytes, times)| bytes.repeat(times))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn the_form_changes_no_reply_digest_or_state(payloads in prop::collection::vec(any_payload(), 1..4), options in 0..2_usize) {
        let plain = submit(payloads, &[JobOption::UnknownHandler][..options]);
        let logged = through_log(&compressed(&plain));
        prop_assert_eq!(logged.request_digest(), plain.request_digest());
        prop_assert_eq!(logged.weight_bytes(), plain.weight_bytes());

        let [mut one, mut other] = [TestLog::new(), TestLog::new()];
        prop_assert_eq!(one.apply(plain.clone()), other.apply(logged.clone()));
        // Swap the forms, so that each machine sees the same idempotency keys with the other kind of payload.
        prop_assert_eq!(one.apply(logged), other.apply(plain));
        prop_assert_eq!(one.claim_from(&[], &["h"], 9), other.claim_from(&[], &["h"], 9));
        prop_assert_eq!(one.machine.state_hash(), other.machine.state_hash());
    }
}

#[test]
fn a_payload_stays_compressed_in_the_log_and_in_memory() {
    let op = compressed(&submit(vec![vec![b'x'; PAYLOAD_BYTES_MAX]], &[]));
    assert!(entry(&op).len() < PAYLOAD_BYTES_MAX / 100);
    let mut log = TestLog::new();
    log.apply(through_log(&op));
    assert!(log.claim_from(&[], &["h"], 1)[0].payload.is_compressed());
    assert_eq!(super::live_payload_bytes(log.jobs()), PAYLOAD_BYTES_MAX as u64);
    assert_eq!(size_of::<Payload>(), size_of::<Bytes>());
}

#[test]
fn limits_count_the_submitted_bytes() {
    let op = compressed(&submit(vec![vec![b'x'; PAYLOAD_BYTES_MAX + 1]], &[]));
    assert_eq!(op.validate().unwrap_err().to_string(), "payload is 1048577 bytes, the limit is 1048576");
}

#[test]
fn an_entry_with_an_altered_block_is_refused() {
    let op = compressed(&submit(vec![b"0123456789".repeat(500)], &[]));
    let entry = entry(&op);
    let block_bytes = op.new_jobs().next().unwrap().payload.stored().len();
    for place in entry.len() - block_bytes..entry.len() {
        let mut altered = entry.to_vec();
        altered[place] ^= 1;
        assert!(Command::decode(&altered.into()).is_err(), "byte {place}");
    }
}
