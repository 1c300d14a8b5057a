use raftdeck_machine::{Operation as _, decode_record, encode_record};

use super::*;
use crate::tests::job;

fn read(bytes: &[u8]) -> Call<Op> {
    decode_record::<Logged<'_>>(bytes).unwrap().into_call().unwrap()
}

/// Each line has the name of a form, the digest by which a session knows the call, and the bytes that release 0.4.0 writes.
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
fn a_new_field_needs_the_new_format_only_when_it_is_set() {
    assert_eq!(encode_record(&Logged::of(&Op::Trim(Trim::before(7)), None)), [30, 7]);
    let expiries = vec![Expiry { queues: Queues::Only("mail".into()), through_seq: 3, before_ms: 0 }];
    let op = Op::Trim(Trim { before_ms: 7, expiries });
    let logged = Logged::of(&op, None);
    assert_eq!(read(&encode_record(&logged)).op, op);
    assert_eq!(logged.format(), LogFormat(6));
    assert!(Logged::Extended(Box::new(Logged::Tick), Field::all_of(&op)).into_call().is_err());
}

#[test]
fn a_user_does_not_hide_the_format_of_an_option() {
    let option = JobOption::CancelledBy(crate::Condition::Finished(JobId(1)));
    let op = Op::Submit(Submit::with_options(vec![(job(), vec![option])]));
    assert_eq!(Logged::of(&op, Some("shop")).format(), LogFormat(6));
}
