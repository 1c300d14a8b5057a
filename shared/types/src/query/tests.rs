use proptest::prelude::*;

use super::*;

const JOB: JobFields<'_> = JobFields {
    id: 17,
    state: JobState::Discarded,
    has_failed: true,
    queue: "mail.eu",
    handler: "send",
    batch: "",
    key: "ann",
    unique: "",
    schedule: "",
    worker: "",
    error: "Bad API key 12345678",
    priority: 5,
    attempt: 3,
    submitted_at_ms: 0,
    run_at_ms: 0,
    started_at_ms: Some(50_000),
    ended_at_ms: Some(53_000),
    finished_at_ms: Some(53_000),
};

fn matches(text: &str) -> bool {
    let query: Query = text.parse().unwrap();
    query.matches_fields(&JOB, 60_000) && query.matches_payload(&JOB, r#"{"order": 1042, "to": "Müller"}"#.as_bytes())
}

#[test]
fn each_condition_and_its_negation() {
    let holding = r#"state:failed|STATE:Disc|state:running,finished|queue:mail.eu|queue:x,ma*.e*|handler=send|key:*|id<18|id:17
        |prio>=5|attempt<=3|age>59s|age<1MIN30S|since<8s|ran>2s|error:"bad api"|cause:"Bad API key *"|payload:1042|1042|send|MÜLLER
        |payload:"\"order\": 1042"|row:discarded"#;
    for text in holding.split('|').map(str::trim) {
        assert!(matches(text), "{text}");
        assert!(!matches(&format!("!{text}")), "!{text}");
    }
    let failing =
        r#"state:waiting|queue:mail|key:"an*"|queue:mail.eu*u|batch:*|id:1|due<1h|age>1m|payload:send|row:1042|id!=17"#;
    for text in failing.split('|') {
        assert!(!matches(text), "{text}");
        assert!(matches(&format!("!{text}")), "!{text}");
    }
}

#[test]
fn what_cannot_be_evaluated_is_refused() {
    for (text, why) in [
        ("age>10", "age>10 is not a filter: expected < or > and a time with its unit, such as age>10s"),
        ("age > 10s", "> is not a filter: expected a field before it"),
        ("qeue:mail", "jobs have no field qeue"),
        ("queue:", "queue: is not a filter: expected a value"),
        ("queue>3", "queue>3 is not a filter: expected queue:VALUE"),
        ("state:r", "\"r\" is not a job state"),
        ("!(queue:mail)", "!(queue:mail) is not a filter"),
        ("-queue:mail", "-queue:mail is not a filter"),
        ("!queue:mail|news", "!queue:mail|news is not a filter"),
        ("!error:timeout,401", "!error:timeout,401 is not a filter"),
        ("!error:time*", "!error:time* is not a filter"),
        ("queue:mail,age>30d", "queue:mail,age>30d is not a filter: expected a space between conditions"),
        ("key:a,State:failed", "key:a,State:failed is not a filter: expected a space between conditions"),
        ("queue:mail,aeg>30d", "queue:mail,aeg>30d is not a filter: queue is \"aeg>30d\", only a-z"),
        ("!handler:$NAME", "!handler:$NAME is not a filter: handler is \"$NAME\", only a-z"),
        ("!batch:a?*", "!batch:a?* is not a filter: batch is \"a?\", only a-z"),
        ("!queue:\"mail*\"", "!queue:\"mail*\" is not a filter: queue is"),
        ("a or b", "or is not a filter"),
        ("a OR b", "OR is not a filter"),
        ("error:\"bad api", "error:\"bad api is not a filter: expected quotes"),
        ("error:'bad api'", "error:'bad is not a filter: expected quotes"),
        (&"x ".repeat(33), "the query has 33 conditions, the limit is 32"),
        (&"x".repeat(4097), "the query has 4097 bytes, the limit is 4096"),
    ] {
        let error = text.parse::<Query>().unwrap_err().to_string();
        assert!(error.starts_with(why), "{error}");
    }
}

#[test]
fn patterns_mask_what_varies_and_keep_codes() {
    for kept in [
        "exit status 100: HTTP 503",
        "HTTP/1.1 429 Too Many Requests",
        "HTTPError: 502 Server Error",
        "status_code=401",
        "[Errno 111] Connection refused",
        "killed by signal 9",
        "SQLSTATE 40P01",
        "upstream responded with 504",
        "S3 wants utf-8",
        "boto.S3UploadFailedError, caused by io.netty.Http2Exception",
    ] {
        assert_eq!(error_pattern(kept), kept);
    }
    for (error, pattern) in [
        ("dial 10.0.0.7:5432 after 1.5s", "dial * after *"),
        ("no route to [fe80::a]:80 or db-3.example.com:5432", "no route to [*]:* or db-*.example.com:*"),
        ("order 503 of ann@example.com at 2027-01-31T12:00:00Z", "order * of * at *"),
        ("exit status 1: 17 rows, object 0x7f3a", "exit status 1: * rows, object *"),
        ("KeyError: 450", "KeyError: *"),
        ("ValueError: 17 is odd", "ValueError: * is odd"),
        ("GET /status/404?id=77 returned 500", "GET /status/*?id=* returned 500"),
        ("Traceback (most recent call last):\n  File \"a.py\", line 3\nKeyError: 'to'\n", "KeyError: 'to'"),
    ] {
        assert_eq!(error_pattern(error), pattern);
    }
}

proptest! {
    #[test]
    fn ids_of_requests_leave_one_pattern(id in "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,32}|[0-9]{1,12}") {
        prop_assert_eq!(error_pattern(&format!("timeout, request {id}: HTTP 504")), "timeout, request *: HTTP 504");
    }

    #[test]
    fn any_text_has_a_pattern_that_selects_its_job(error in "x\\PC{0,60}") {
        let query: Query = Query::default().with_cause(&error_pattern(&error)).to_string().parse().unwrap();
        let job = JobFields { error: &error, ..JOB };
        prop_assert!(query.matches_fields(&job, 0));
    }

    #[test]
    fn a_parsed_query_is_written_as_itself(text in r#"(!?(state:|queue:|error:|id|age)?(run|<1s|>=7|"a b"|[aÉ*,"\\!:]){1,3} ){0,3}"#) {
        if let Ok(query) = text.parse::<Query>() {
            prop_assert_eq!(query.to_string().parse(), Ok(query));
        }
    }

    #[test]
    fn any_text_is_found_in_a_payload_that_has_it(text in "\\PC{1,12}", around in any::<[Vec<u8>; 2]>()) {
        let query: Query = Query::default().with_payload(&text).to_string().parse().unwrap();
        let payload = [&around[0], text.as_bytes(), &around[1]].concat();
        prop_assert!(query.may_find_in(&payload) && query.matches_payload(&JOB, &payload));
    }
}

#[test]
fn text_is_found_behind_the_escapes_of_json() {
    let payload =
        br#"{"to": "M\u00fcller \ud83d\ude00", "path": "C:\\u00e9\/a", "says": "\"hi\"", "bad": "\ud83d \u+0e9 \u00"#;
    let finds = |text: &str| {
        let query = Query::default().with_payload(text);
        query.may_find_in(payload) && query.matches_payload(&JOB, payload)
    };
    for text in ["Müller 😀", "MÜLLER", r"M\u00fcller", r"C:\u00e9/a", r#""hi""#, r"\ud83d \u+0e9 \u00"] {
        assert!(finds(text), "{text}");
    }
    assert!(!finds("é") && !finds("Muller"));
    assert!(!"!payload:müller".parse::<Query>().unwrap().matches_payload(&JOB, payload));
}

#[test]
fn a_logged_query_has_no_text_that_searches_payloads() {
    let logged = "queue:mail payload:secret1 secret2".parse::<Query>().unwrap().to_logged();
    assert!(logged.contains("queue:mail") && !logged.contains("secret"), "{logged}");
}

#[test]
fn heldby_takes_a_whole_name_and_worker_a_part_of_one() {
    let workers = ["w-1", "w-10", "W-1", "ann/w-1", ""];
    let selected = |text: &str| {
        let query: Query = text.parse().unwrap();
        assert!(!query.ignores_progress(), "a job that has moved to another worker no longer matches");
        Vec::from_iter(workers.into_iter().filter(|worker| query.matches_fields(&JobFields { worker, ..JOB }, 0)))
    };
    for worker in &workers[..4] {
        assert_eq!(selected(&Query::default().held_by(worker).to_string()), [*worker]);
    }
    for released in ["worker:w-1", "worker=w-1", "worker:\"w-1\"", "node:w-1"] {
        assert_eq!(selected(released), workers[..4]);
    }
    assert!("!heldby:$UNSET".parse::<Query>().is_err());
    assert!("queue:a,heldby:b".parse::<Query>().is_err());
}

#[test]
fn failed_selects_discarded_jobs_and_those_that_a_failure_has_cancelled() {
    let jobs = [(JobState::Discarded, true), (JobState::Cancelled, true), (JobState::Cancelled, false)];
    for (text, expected) in [
        ("state:failed", [true, true, false]),
        ("!state:failed", [false, false, true]),
        ("state:cancelled state:failed", [false, true, false]),
        ("state:cancelled,failed", [true, true, true]),
        ("state:discarded", [true, false, false]),
    ] {
        let query: Query = text.parse().unwrap();
        assert_eq!(query.to_string(), text);
        for ((state, has_failed), expected) in jobs.into_iter().zip(expected) {
            assert_eq!(query.matches_fields(&JobFields { state, has_failed, ..JOB }, 0), expected, "{text}: {state}");
            assert!(!expected || (query.states().contains(&state) && query.may_match(state, "q", "h")), "{text}");
        }
    }
}
