use raftdeck_state_machine::{Operation as _, decode_record, encode_record};
use raftdeck_types::LogTime;

use super::*;
use crate::tests::job;

fn read(bytes: &[u8]) -> Call<Op> {
    decode_record::<Logged<'_>>(bytes).unwrap().into_call().unwrap()
}

/// Each line has a variant's name, the call's digest in a session, and the bytes that release 0.4.0 writes.
#[test]
fn released_forms_keep_their_bytes_and_digests() {
    for line in include_str!("released.txt").lines() {
        let [name, digest, hex] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        let bytes =
            Vec::from_iter((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()));
        let call = read(&bytes);
        assert_eq!(encode_record(&Logged::of(&call.op, call.user.as_deref())), bytes, "{name}");
        assert_eq!(format!("{:016x}", call.op.request_digest()), digest, "{name}");
    }
}

#[test]
fn an_added_field_is_only_written_when_it_is_set() {
    assert_eq!(encode_record(&Logged::of(&Op::Trim(Trim::before(LogTime(7))), None)), [30, 7]);
    let expiries = vec![Expiry { queues: Queues::Only("mail".into()), through_seq: 3, before_ms: LogTime::ZERO }];
    let op = Op::Trim(Trim { before_ms: LogTime(7), expiries });
    let logged = Logged::of(&op, None);
    assert_eq!(read(&encode_record(&logged)).op, op);
    assert!(Logged::Extended(Box::new(Logged::Tick), Field::added_to(&op)).into_call().is_err());
}

#[test]
fn the_link_of_a_retry_is_no_part_of_the_digest() {
    let digest = |options| Op::Submit(Submit::with_options(vec![(job(), options)])).request_digest();
    for others in [vec![], vec![JobOption::Suspended]] {
        let with_link = [others.clone(), vec![JobOption::RetryOf(JobId(1))]].concat();
        assert_eq!(digest(with_link), digest(others));
    }
}
