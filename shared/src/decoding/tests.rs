use proptest::{prelude::*, test_runner::RngSeed};
use prost::Message;
use tonic::Code;

use super::*;
use crate::{etcd::etcdserverpb as etcd, wire::*};

/// Returns the decoding error for a message with its lists repeated `times` times.
fn refusal<T: Message + Default>(message: &T, times: usize) -> String {
    decode::<T>(message.encode_to_vec().repeat(times).into()).err().expect("a refusal").message().to_owned()
}

fn bulk(jobs: usize, job: NewJob) -> SubmitBulkRequest {
    SubmitBulkRequest { jobs: vec![job; jobs], ..Default::default() }
}

fn frame(bulks: &[usize]) -> CallFrame {
    let calls = bulks.iter().zip(1..).map(|(jobs, number)| Call {
        number,
        request: Some(call::Request::SubmitBulk(bulk(*jobs, NewJob::default()))),
        ..Default::default()
    });
    CallFrame { calls: calls.collect(), ..Default::default() }
}

#[test]
fn long_lists_are_refused_at_any_depth_and_for_every_port() {
    assert_eq!(refusal(&bulk(1, NewJob::default()), 400_000), "bulk is 400000 jobs, the limit is 1000");
    let job = NewJob { needs: vec![String::new(); 5000], ..Default::default() };
    assert_eq!(refusal(&bulk(1, job), 1), "list of labels is 5000 labels, the limit is 16");
    let delete = DeleteRequest { ids: vec![1, 300], ..Default::default() };
    assert_eq!(refusal(&delete, 1000), "list of ids is 2000 ids, the limit is 1000");
    let txn = etcd::TxnRequest { compare: vec![etcd::Compare::default()], ..Default::default() };
    assert_eq!(refusal(&txn, 200_000), "etcdserver: too many operations in txn request");
    let batch = MessageBatch { messages: vec![RaftMessage::default()], ..Default::default() };
    let of_peer = PeerFrame { frame: Some(peer_frame::Frame::Batch(batch)) };
    let peer_limit = (32 << 20) + 16 * 200_000 * of_peer.encoded_len();
    assert!(refusal(&of_peer, 200_000).ends_with(&format!("the limit is {peer_limit}")));
    assert_eq!(refusal(&frame(&[0]), 2000), "frame is 2000 calls, the limit is 1024");
}

#[test]
fn the_largest_valid_bulk_and_any_reply_are_decoded() {
    let job = NewJob {
        after: vec![After::default(); OPTIONS_MAX],
        needs: vec!["a".into(); LABELS_MAX],
        ..Default::default()
    };
    decode::<SubmitBulkRequest>(bulk(BULK_JOBS_MAX, job).encode_to_vec().into()).unwrap();
    let reply = ListReply { jobs: vec![Job::default(); 2000], ..Default::default() };
    decode::<ListReply>(reply.encode_to_vec().into()).unwrap();
}

#[test]
fn a_frame_loses_only_the_calls_that_do_not_fit() {
    let sent = frame(&[&[1, 2000][..], &[1000; 80], &[0]].concat());
    let read: CallFrame = decode(sent.encode_to_vec().into()).unwrap();
    assert_eq!(read.calls.len(), sent.calls.len());
    assert_eq!(read.calls[0], sent.calls[0]);
    assert_eq!(read.calls[1], Call { number: 2, ..Default::default() });
    assert!(read.refused.len() > 1);
    for Answer { number, outcome } in read.refused {
        let Some(answer::Outcome::Failure(failure)) = outcome else { panic!("{outcome:?}") };
        assert_eq!(Code::from(failure.code), if number == 2 { Code::InvalidArgument } else { Code::ResourceExhausted });
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_corrupt_request_is_read_as_prost_reads_it(changes in prop::collection::vec(any::<(usize, u8)>(), 0..4)) {
        let job = NewJob { handler: "h".into(), after: vec![After::default()], events: vec!["e".into()], ..Default::default() };
        let mut bytes = bulk(3, job).encode_to_vec();
        for (place, byte) in changes {
            let place = place % bytes.len();
            bytes[place] = byte;
        }
        prop_assert_eq!(SubmitBulkRequest::decode(&bytes[..]).ok(), decode(bytes.into()).ok());
    }
}
