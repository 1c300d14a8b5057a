//! Queues take turns in round-robin claims, and when there is more work than fits into one step.

use raftdeck_types::Millis;

use super::*;

fn claim_in_turn(log: &mut TestLog, queues: &[Name], max_jobs: u32) -> String {
    let worker = format!("w{}", log.machine.applied()).into();
    let claim = Claim { worker, max_jobs, ..claim_of(queues, &["h".into()]) };
    let Reply::Claimed(jobs) = log.apply(Op::Claim(Claim { round_robin: true, ..claim })) else {
        panic!("not the reply to a claim")
    };
    jobs.iter().map(|job| job.queue.as_str()).collect()
}

#[test]
fn round_robin_continues_from_claim_to_claim_and_skips_closed_queues() {
    for named in [Vec::new(), ["d", "c", "b", "a"].map(Name::from).into()] {
        let mut log = TestLog::with_bounds(steps_of_ten);
        for (queue, count) in [("b", 20), ("a", 3), ("c", 2), ("d", 5)] {
            log.try_submit(vec![in_queue(queue); count]).unwrap();
        }
        log.pause("d", true).unwrap();
        assert!(log.claim_from(&[], &["h"], 3).iter().all(|job| job.queue == "b"), "the default order stays");
        assert_eq!([1, 1, 2, 6].map(|count| claim_in_turn(&mut log, &named, count)), ["a", "b", "ca", "bcabbb"]);
    }
}

#[test]
fn a_burst_of_due_jobs_delays_no_other_queue_and_no_schedule() {
    let mut log = TestLog::with_bounds(steps_of_ten);
    log.try_submit(vec![NewJob { delay_ms: Millis(1), ..in_queue("burst") }; 100]).unwrap();
    let other = log.submit(NewJob { delay_ms: Millis(2), ..in_queue("mail") }).id;
    log.schedule(every_5s(Overlap::Allow)).unwrap();
    assert_eq!(log.wait(5000).tick(), 11);
    assert_eq!(log.state(other), JobState::Available);
}

#[test]
fn an_event_for_many_jobs_delays_no_other_event() {
    let mut log = TestLog::with_bounds(steps_of_ten);
    log.apply(Op::Submit(Submit::with_options(vec![(job(), vec![JobOption::Event("a".into())]); 100])));
    let other = log.submit_with(job(), vec![JobOption::Event("b".into())]).unwrap().id;
    for event in ["a", "b"] {
        log.apply(Op::SendEvent(SendEvent { event: event.into() }));
    }
    assert_eq!([log.state(JobId(100)), log.state(other)], [JobState::Blocked, JobState::Available]);
}

#[test]
fn a_limit_per_key_reaches_all_keys_in_steps_and_in_an_older_format_at_once() {
    for (format, expected) in [(LogFormat::NEWEST, vec![35, 45, 50]), (LogFormat(0), vec![50])] {
        let mut log = TestLog::start(machine_with_bounds(steps_of_ten), format);
        for number in 0..50 {
            log.submit_with(job(), vec![JobOption::Key(format!("k{}", number % 25).into())]).unwrap();
        }
        let limits = QueueLimits { running_per_key: Some(2), ..QueueLimits::default() };
        log.apply(Op::SetLimits(SetLimits { queue: "default".into(), limits }));
        let mut claimable = vec![log.jobs().claimable_count()];
        while log.jobs().next_due_ms().is_some() {
            log.tick();
            claimable.push(log.jobs().claimable_count());
        }
        assert_eq!(claimable, expected);
    }
}

#[test]
fn a_saturated_queue_costs_the_same_with_ten_times_the_handlers() {
    let work = |handlers: usize| {
        let mut log = TestLog::with_bounds(steps_of_ten);
        log.try_submit(vec![job(); 3]).unwrap();
        for number in 0..handlers {
            log.submit(NewJob { handler: format!("other{number}").into(), ..job() });
        }
        let limits = QueueLimits { running: Some(1), ..QueueLimits::default() };
        log.apply(Op::SetLimits(SetLimits { queue: "default".into(), limits }));
        let before = raftdeck_state_machine::visits();
        for _ in 0..2 {
            let lease = log.claim();
            assert!(!log.jobs().claimable(&claim_of(&[], &["h".into()])));
            assert!(log.claim_from(&[], &["h"], 1).is_empty());
            log.ack(lease, "").unwrap();
        }
        raftdeck_state_machine::visits() - before
    };
    assert!(work(500) <= 2 * work(50));
}
