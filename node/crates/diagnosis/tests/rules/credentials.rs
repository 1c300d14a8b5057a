use raftdeck_diagnosis::{
    Kind, Severity,
    credentials::{Credential, Credentials, explain_missing_workers},
};
use raftdeck_shared::wire::{Problem, ProblemChange};
use raftdeck_types::WallTime;

use super::kinds;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;

fn token(expires_ms: u64) -> Credential {
    Credential { expires_ms: WallTime(expires_ms), token: Some([1; 32]) }
}

fn certificate(expires_ms: u64) -> Credential {
    Credential { expires_ms: WallTime(expires_ms), token: None }
}

/// Returns a history in which the credential was presented in minutes 0, 1 and 2.
fn in_use(credential: Credential) -> Credentials {
    let mut credentials = Credentials::default();
    (0..3).for_each(|minute| credentials.accepted("shop", credential, WallTime(minute * MINUTE_MS)));
    credentials
}

#[test]
fn a_credential_in_use_warns_in_its_last_week() {
    let problems = |credential| kinds(&in_use(credential).problems(&[].into(), WallTime(3 * MINUTE_MS)));
    assert_eq!(problems(token(8 * DAY_MS)), []);
    assert_eq!(problems(token(7 * DAY_MS)), [Kind::TokenExpires]);
    assert_eq!(problems(token(DAY_MS)), [], "it is that of a guest");
    assert_eq!(problems(token(60 * MINUTE_MS)), [], "it is that of a build");
    assert_eq!(problems(certificate(DAY_MS)), [Kind::CertificateExpires]);
}

#[test]
fn a_guest_who_has_called_once_raises_nothing() {
    let mut credentials = Credentials::default();
    (0..10).for_each(|ms| credentials.accepted("guest", token(DAY_MS), WallTime(ms)));
    assert_eq!(credentials.problems(&[].into(), WallTime(1_000)), []);
    credentials.refused("guest", token(DAY_MS).token, "", WallTime(DAY_MS));
    assert_eq!(credentials.problems(&[].into(), WallTime(DAY_MS)), []);
}

#[test]
fn a_new_credential_ends_the_warning_only_when_the_old_one_is_out_of_use() {
    let mut credentials = in_use(token(2 * DAY_MS));
    credentials.accepted("shop", certificate(365 * DAY_MS), WallTime(3 * MINUTE_MS));
    assert_eq!(kinds(&credentials.problems(&[].into(), WallTime(3 * MINUTE_MS))), [Kind::TokenExpires]);
    assert_eq!(credentials.problems(&[].into(), WallTime(5 * MINUTE_MS)), []);
}

#[test]
fn an_expiry_turns_the_warning_into_an_outage() {
    let old = token(3 * MINUTE_MS);
    let mut credentials = in_use(old);
    for minute in 3..60 {
        credentials.refused("shop", old.token, "its token has expired", WallTime(minute * MINUTE_MS));
        let problems = credentials.problems(&[].into(), WallTime(minute * MINUTE_MS + 59_000));
        assert_eq!(kinds(&problems), [Kind::CredentialRefused]);
        assert_eq!(Severity::of(&problems[0]) == Severity::Critical, minute >= 5);
    }
    assert_eq!(credentials.problems(&[].into(), WallTime(62 * MINUTE_MS)), []);
}

#[test]
fn a_warning_of_the_last_day_outlasts_a_restart() {
    let mut restarted = Credentials::default();
    let problem = in_use(token(2 * DAY_MS)).problems(&[].into(), WallTime(3 * MINUTE_MS)).pop();
    restarted.restore(&ProblemChange { problem, ended: false });
    (0..3)
        .for_each(|minute| restarted.accepted("shop", token(2 * DAY_MS), WallTime(DAY_MS + (minute + 1) * MINUTE_MS)));
    assert_eq!(kinds(&restarted.problems(&[].into(), WallTime(DAY_MS + 4 * MINUTE_MS))), [Kind::TokenExpires]);
}

#[test]
fn a_revoked_token_raises_nothing_however_long_it_is_presented() {
    let old = token(365 * DAY_MS);
    let mut credentials = in_use(old);
    for minute in 3..3_000 {
        credentials.refused("shop", old.token, "", WallTime(minute * MINUTE_MS));
        assert_eq!(credentials.problems(&[].into(), WallTime(minute * MINUTE_MS)), []);
    }
    assert!(credentials.is_revoked("shop"));
    credentials.accepted("shop", certificate(365 * DAY_MS), WallTime(3_000 * MINUTE_MS));
    assert!(!credentials.is_revoked("shop"));
}

#[test]
fn certificates_that_a_program_renews_every_hour_warn_only_until_the_first_renewal() {
    let mut credentials = Credentials::default();
    for minute in 0..1_000 {
        credentials.accepted("shop", certificate((minute / 60 + 2) * 60 * MINUTE_MS), WallTime(minute * MINUTE_MS));
        assert!(
            credentials.problems(&[].into(), WallTime(minute * MINUTE_MS)).is_empty() || minute < 65,
            "in minute {minute}"
        );
    }
}

#[test]
fn a_token_that_expires_without_a_refusal_has_been_replaced() {
    assert_eq!(in_use(token(3 * MINUTE_MS)).problems(&[].into(), WallTime(4 * MINUTE_MS)), []);
}

#[test]
fn the_end_of_the_last_certificate_outlasts_a_restart_until_there_is_a_new_one() {
    let locked_out = ["shop".to_owned()].into();
    let problems = in_use(certificate(3 * MINUTE_MS)).problems(&locked_out, WallTime(DAY_MS));
    assert_eq!(Severity::of(&problems[0]), Severity::Critical);
    let mut restarted = Credentials::default();
    restarted.restore(&ProblemChange { problem: Some(problems[0].clone()), ended: false });
    assert_eq!(restarted.problems(&locked_out, WallTime(DAY_MS)), problems);
    assert_eq!(restarted.problems(&[].into(), WallTime(DAY_MS)), []);
}

#[test]
fn a_disabled_user_raises_nothing() {
    let old = token(3 * MINUTE_MS);
    let mut credentials = in_use(old);
    for minute in 3..9 {
        credentials.refused("shop", old.token, "", WallTime(minute * MINUTE_MS));
        credentials.refused("mail", old.token, "", WallTime(minute * MINUTE_MS));
    }
    credentials.forget_disabled_users(|user| user == "shop");
    let problems = credentials.problems(&["shop".to_owned()].into(), WallTime(9 * MINUTE_MS));
    assert_eq!(Vec::from_iter(problems.iter().map(|problem| &problem.user)), ["mail"]);
}

#[test]
fn a_queue_without_a_worker_says_that_its_user_is_disabled() {
    let missing = |worker: &str| Problem { worker: worker.into(), ..Kind::NoWorker.problem(1, "no worker") };
    let mut problems = [missing("shop/w1"), missing("mail/w1")];
    for _ in 0..2 {
        explain_missing_workers(&mut problems, |user| (user == "shop").then_some("is disabled"));
    }
    assert_eq!(problems.map(|problem| problem.detail), ["no worker; user shop is disabled", "no worker"]);
}
