use super::*;

const LIMIT: Window = Window { batches: 2, bytes: 100 };

#[test]
fn a_probe_waits_for_its_answer_and_the_window_for_room() {
    let mut p = Progress::new(Index(5), 0);
    assert!(p.may_send(Index(5), LIMIT), "a probe may be empty");
    p.sent(Index(5), 0, 1);
    assert!(!p.may_send(Index(9), LIMIT));
    assert!(p.acknowledged(Index(5)));
    assert!(!p.may_send(Index(5), LIMIT), "nothing to send");
    p.sent(Index(6), 10, 2);
    p.sent(Index(7), 10, 3);
    assert!(!p.may_send(Index(9), LIMIT), "two batches are in flight");
    assert!(!p.acknowledged(Index(6)));
    assert!(p.may_send(Index(9), LIMIT));
    p.sent(Index(8), 95, 4);
    assert_eq!((p.matched(), p.next(), p.unanswered_since()), (Index(6), Index(9), Some(3)));
}

/// A late rejection must not lower what the follower is known to have, as it did in canonical/raft and CCF.
#[test]
fn a_late_rejection_changes_nothing() {
    let mut p = Progress::new(Index(9), 0);
    p.sent(Index(9), 0, 1);
    assert!(p.rejected(Index(9), Index(4)));
    assert_eq!(p.next(), Index(5));
    assert!(!p.rejected(Index(9), Index(2)), "the same rejection, delivered twice");
    p.acknowledged(Index(7));
    assert!(!p.rejected(Index(4), Index(1)), "below what is matched");
    assert_eq!((p.matched(), p.next()), (Index(7), Index(8)));
}

#[test]
fn a_lost_probe_is_repeated_at_its_place() {
    let mut p = Progress::new(Index(9), 0);
    p.sent(Index(9), 0, 1);
    p.probe_again();
    assert_eq!((p.next(), p.in_flight()), (Index(10), 0));
}

/// A follower that reports a damaged disk gets the lost entries again.
#[test]
fn a_damaged_follower_may_have_less_than_it_acknowledged() {
    let mut p = Progress::new(Index(9), 0);
    p.sent(Index(9), 0, 1);
    p.acknowledged(Index(9));
    p.probe_again();
    p.sent(Index(9), 0, 2);
    assert!(!p.rejected(Index(9), Index(3)), "it had these entries on disk");
    p.set_damaged(true);
    assert!(p.rejected(Index(9), Index(3)));
    assert_eq!((p.matched(), p.next()), (Index(3), Index(4)));
}

/// A learner has caught up when a round took less than an election timeout and it has everything that is committed.
#[test]
fn a_learner_is_measured_in_rounds() {
    let mut p = Progress::new(Index(0), 0);
    p.update_catch_up(Index(100), Index(90), 0, 30);
    p.acknowledged(Index(100));
    p.update_catch_up(Index(200), Index(190), 40, 30);
    assert!(!p.is_caught_up(), "the round took 40 ticks");
    p.acknowledged(Index(200));
    p.update_catch_up(Index(210), Index(201), 60, 30);
    assert!(!p.is_caught_up(), "201 is committed");
    p.acknowledged(Index(210));
    p.update_catch_up(Index(210), Index(210), 61, 30);
    assert!(p.is_caught_up());
}

/// A chunk takes 400 ticks on this link, but the normal timeout is 30. Chunks are retried until the leader has measured
/// the link, and are then sent only once.
#[test]
fn a_chunk_on_a_slow_link_is_sent_once_after_the_link_was_measured() {
    let mut p = Progress::new(Index(9), 0);
    p.offered_snapshot(0);
    p.sent_chunk(0, 1);
    let (mut now, mut sent) = (1, Vec::new());
    for chunk in 1..=4 {
        let mut times = 1;
        for _ in 0..400 {
            now += 1;
            if p.is_overdue(now, 30) {
                p.probe_again();
                p.offered_snapshot(now);
                p.sent_chunk(chunk - 1, now);
                times += 1;
            }
        }
        p.sent_chunk(chunk, now);
        sent.push(times);
    }
    assert_eq!(sent, [4, 2, 1, 1]);
    // The link is fast again, and one chunk is lost.
    p.sent_chunk(5, now + 2);
    assert!(!p.is_overdue(now + 2 + 29, 30));
    assert!(p.is_overdue(now + 2 + 30, 30));
}

/// The response could belong to either copy.
#[test]
fn a_chunk_that_was_sent_twice_gives_no_measurement() {
    let mut p = Progress::new(Index(9), 0);
    p.offered_snapshot(0);
    p.sent_chunk(0, 1);
    p.probe_again();
    p.offered_snapshot(5_000);
    p.sent_chunk(0, 5_001);
    p.sent_chunk(1, 5_002);
    assert!(p.is_overdue(5_002 + 30, 30), "the limit of any answer");
    assert!(!p.is_overdue(5_002 + 30 + 29, 30), "the limit doubles after a repetition");
}

#[test]
fn progress_starts_over_with_another_data_directory() {
    let mut p = Progress::new(Index(5), 0);
    p.record_contact(StorageId(1), Index(5), 1);
    p.sent(Index(5), 0, 1);
    p.acknowledged(Index(5));
    p.record_contact(StorageId(2), Index(9), 2);
    assert_eq!((p.matched(), p.next(), p.sending()), (Index(0), Index(10), Sending::Probing));
}

#[test]
fn a_rejection_always_moves_the_probe_back() {
    let mut p = Progress::new(Index(9), 0);
    p.sent(Index(9), 0, 1);
    assert!(p.rejected(Index(9), Index(9)), "a hint that would not move the probe is ignored");
    assert_eq!(p.next(), Index(9));
}

#[test]
fn a_damaged_follower_gets_the_entries_after_the_snapshot_that_it_asked_for() {
    let mut p = Progress::new(Index(902), 0);
    p.acknowledged(Index(902));
    p.wants_snapshot(Index(0));
    p.offered_snapshot(1);
    p.set_damaged(true);
    p.acknowledged(Index(895));
    assert_eq!((p.matched(), p.next()), (Index(895), Index(896)));
    assert!(p.may_send(Index(902), LIMIT));
}

#[test]
fn a_batch_that_waits_behind_others_on_a_narrow_link_is_not_overdue() {
    let mut p = Progress::new(Index(5), 0);
    p.acknowledged(Index(5));
    p.sent(Index(6), 10, 0);
    p.sent(Index(7), 10, 0);
    p.record_contact(StorageId(1), Index(7), 8);
    p.acknowledged(Index(6));
    assert!(!p.is_overdue(17, 10));
    assert!(p.is_overdue(18, 10));
}
