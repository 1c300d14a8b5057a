//! Whom a unique key belongs to, and what a replacement may change.

use super::*;
use crate::FixedPart;

fn unique(until: Until, if_exists: IfExists) -> JobOption {
    JobOption::Unique(Unique { key: "k".into(), until, if_exists })
}

fn of(handler: &str) -> NewJob {
    NewJob { handler: handler.into(), ..job() }
}

const ENDS: [Until; 2] = [Until::Finished, Until::Time { period_ms: raftdeck_types::Millis::HOUR }];

#[test]
fn a_key_belongs_to_one_handler() {
    for (format, is_shared) in [(LogFormat::NEWEST, false), (LogFormat(9), true)] {
        for until in ENDS {
            let mut log = TestLog::of_format(format);
            let mut submit = |handler| log.submit_with(of(handler), vec![unique(until, IfExists::Return)]).unwrap().id;
            let [charge, mail] = ["charge", "mail"].map(&mut submit);
            assert_eq!(charge == mail, is_shared);
            assert_eq!(["charge", "mail"].map(submit), [charge, mail]);
        }
    }
}

#[test]
fn a_cancellation_releases_the_key_at_once() {
    for until in ENDS {
        for is_running in [false, true] {
            let mut log = TestLog::new();
            let submit = |log: &mut TestLog| log.submit_with(job(), vec![unique(until, IfExists::Return)]).unwrap().id;
            let first = submit(&mut log);
            if is_running {
                log.claim();
            }
            log.cancel(first).unwrap();
            let second = submit(&mut log);
            assert_eq!((second == first, submit(&mut log)), (false, second), "{until:?} {is_running}");
        }
    }
}

#[test]
fn a_replacement_must_wait_for_the_same_things() {
    let after = |job| JobOption::After { job: JobId(job), if_failed: IfFailed::Cancel };
    let replace = unique(Until::Finished, IfExists::Replace);
    for (first, second, expected) in [
        (vec![after(1)], vec![after(1)], None),
        (vec![], vec![after(1)], Some(FixedPart::Dependencies)),
        (vec![after(1)], vec![], Some(FixedPart::Dependencies)),
        (vec![after(1)], vec![after(1), JobOption::WithoutResult(JobId(1))], Some(FixedPart::Dependencies)),
        (vec![], vec![JobOption::Event("e".into())], Some(FixedPart::Dependencies)),
        (vec![JobOption::Key("a".into())], vec![JobOption::Key("b".into())], Some(FixedPart::OrderingKey)),
        (vec![], vec![JobOption::Batch("b".into())], Some(FixedPart::Batch)),
        (vec![], vec![JobOption::Suspended], Some(FixedPart::Suspension)),
        (vec![JobOption::Suspended], vec![], None),
    ] {
        let [first, second] = [first, second].map(|options| (job(), [vec![replace.clone()], options].concat()));
        let expected = expected.map(|part| SubmitRefusal::ReplacementDiffers { key: "k".into(), job: JobId(2), part });
        for bulks in [vec![vec![first.clone()], vec![second.clone()]], vec![vec![first, second]]] {
            let mut log = TestLog::new();
            log.submit(job());
            let mut replies = bulks.into_iter().map(|jobs| log.apply(Op::Submit(Submit::with_options(jobs))));
            assert_eq!(replies.find_map(|reply| reply.refusal()), expected.as_ref().map(ToString::to_string));
        }
    }
}
