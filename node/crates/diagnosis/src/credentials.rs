//! Detects expiring and refused client tokens and certificates. Unused credentials raise no problem.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::user_of_worker;
use raftdeck_shared::wire::{Problem, ProblemChange};
use raftdeck_types::{Millis, WallTime};

use crate::Kind;

const WARNS_BEFORE_MS: Millis = Millis::HOUR.times(7 * 24);

/// A token that lasts a day or less, such as a guest's, is meant to expire.
const SHORT_LIFE_MS: Millis = Millis::DAY;

/// A client counts as active after this many calls, each at least `CALL_GAP_MS_MIN` after the previous one.
const CALLS_MIN: u32 = 3;
const CALL_GAP_MS_MIN: Millis = Millis(5_000);

/// How long we remember a credential's last use. This is long enough for a program that runs daily.
const USE_RETENTION_MS: Millis = Millis::HOUR.times(26);
/// How long we remember a refusal. Refusals are critical problems, so they expire sooner.
const REFUSAL_RETENTION_MS: Millis = Millis::MINUTE.times(15);

/// Why a token is refused that its user does not have. We cannot tell a revoked token from a mistyped one.
pub const UNKNOWN_TOKEN: &str = "its token is revoked, expired or wrong";

const USERS_MAX: usize = 2_000;
const CREDENTIALS_PER_USER_MAX: usize = 8;
const REPORTED_MAX: usize = 25;

/// Adds the reason to `NoWorker` problems whose worker has lost its access. `lost_access` says how a user did, if so.
pub fn explain_missing_workers(problems: &mut [Problem], lost_access: impl Fn(&str) -> Option<&'static str>) {
    for problem in problems.iter_mut().filter(|problem| Kind::of(problem) == Kind::NoWorker) {
        let Some(user) = user_of_worker(&problem.worker) else { continue };
        let reason = lost_access(user).map(|how| format!("; user {user} {how}")).unwrap_or_default();
        // The problem may have been carried over from the previous round, so don't add the reason twice.
        if !problem.detail.ends_with(&reason) {
            problem.detail += &reason;
        }
    }
}

/// Identifies one of a user's credentials by its expiry time and token hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Credential {
    pub expires_ms: WallTime,
    /// The hash of a token, or `None` for a certificate.
    pub token: Option<[u8; 32]>,
}

impl Credential {
    fn name(self) -> &'static str {
        if self.token.is_some() { "token" } else { "certificate" }
    }
}

/// Tracks a series of calls and their typical spacing.
#[derive(Clone, Copy, Debug)]
struct CallPattern {
    first_ms: WallTime,
    last_ms: WallTime,
    count: u32,
    /// The time of the last call that was included in `count`.
    counted_ms: WallTime,
    /// The typical pause between calls. A longer pause replaces it at once, while a shorter pause at most halves it.
    pause_ms: Millis,
}

impl CallPattern {
    fn new(now: WallTime) -> CallPattern {
        CallPattern { first_ms: now, last_ms: now, count: 1, counted_ms: now, pause_ms: Millis::ZERO }
    }

    fn add(&mut self, now: WallTime) {
        self.last_ms = now;
        let pause_ms = now - self.counted_ms;
        if pause_ms >= CALL_GAP_MS_MIN {
            self.count = self.count.saturating_add(1);
            self.counted_ms = now;
            self.pause_ms = pause_ms.max(self.pause_ms / 2);
        }
    }

    /// Returns whether the client is still active at `at_ms`: it has made enough calls, and the last was less than
    /// three typical pauses ago.
    fn is_active_at(&self, at_ms: WallTime) -> bool {
        self.count >= CALLS_MIN && at_ms - self.last_ms < 3 * self.pause_ms
    }
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    calls: CallPattern,
    /// When we first refused the credential, unless we have accepted it since.
    refused_ms: Option<WallTime>,
}

#[derive(Debug, Default)]
struct User {
    uses: BTreeMap<Credential, Usage>,
    /// The user's refused calls, and the reason for the latest refusal.
    refusals: Option<(CallPattern, &'static str)>,
    /// A problem from before this node restarted.
    inherited: Option<Problem>,
    /// Whether a token was about to expire before this node restarted. It then only seems to be short-lived.
    was_warned: bool,
}

/// The recent uses and refusals of credentials, by user name.
#[derive(Debug, Default)]
pub struct Credentials(BTreeMap<String, User>);

impl Credentials {
    /// Records a successful call. If the user has too many credentials, evicts the least recently used.
    pub fn accepted(&mut self, user: &str, credential: Credential, now: WallTime) {
        let Some(user) = self.user(user) else { return };
        let usage = user.uses.entry(credential).or_insert(Usage { calls: CallPattern::new(now), refused_ms: None });
        usage.calls.add(now);
        usage.refused_ms = None;
        user.inherited = None;
        if user.uses.len() > CREDENTIALS_PER_USER_MAX
            && let Some((&idle, _)) = user.uses.iter().min_by_key(|(_, usage)| usage.calls.last_ms)
        {
            user.uses.remove(&idle);
        }
    }

    /// Records a refusal. Only call this for users that the cluster knows, because the client is not authenticated.
    pub fn refused(&mut self, user: &str, token: Option<[u8; 32]>, why: &'static str, now: WallTime) {
        let Some(user) = self.user(user) else { return };
        for (_, usage) in user.uses.iter_mut().filter(|(credential, _)| token.is_some() && credential.token == token) {
            usage.refused_ms.get_or_insert(now);
        }
        // Someone has revoked the token on purpose. If that holds up work, the queue has a problem.
        if user.revoked().any(|credential| credential.token == token) {
            return;
        }
        let mut calls = user.refusals.map_or(CallPattern::new(now), |(calls, _)| calls);
        calls.add(now);
        user.refusals = Some((calls, why));
    }

    /// Restores a journal record from before a restart. Records must be passed in order.
    pub fn restore(&mut self, change: &ProblemChange) {
        let Some(problem) = change.problem.as_ref().filter(|problem| !problem.user.is_empty()) else { return };
        let Some(user) = self.user(&problem.user) else { return };
        match Kind::of(problem) {
            Kind::CredentialRefused => user.inherited = (!change.ended).then(|| problem.clone()),
            Kind::TokenExpires => user.was_warned = !change.ended,
            _ => {}
        }
    }

    /// Returns whether a user has presented a revoked token, and no other credential since.
    pub fn is_revoked(&self, user: &str) -> bool {
        self.0.get(user).is_some_and(|user| user.revoked().any(|credential| !user.is_replaced(&user.uses[credential])))
    }

    /// Forgets disabled users. They are refused on purpose, so their credentials raise no problem.
    pub fn forget_disabled_users(&mut self, is_disabled: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| !is_disabled(name));
    }

    /// Forgets old uses and refusals, and returns at most one problem per user. `locked_out` lists the users whose last
    /// certificate has expired.
    pub fn problems(&mut self, locked_out: &BTreeSet<String>, now: WallTime) -> Vec<Problem> {
        self.0.retain(|_, user| {
            user.inherited.take_if(|problem| now.abs_diff(WallTime(problem.since_ms)) >= USE_RETENTION_MS);
            user.uses.retain(|credential, usage| {
                let is_revoked = usage.refused_ms.is_some() && now < credential.expires_ms;
                is_revoked || now.abs_diff(usage.calls.last_ms) < USE_RETENTION_MS
            });
            user.refusals.take_if(|(calls, _)| {
                now.abs_diff(calls.last_ms) >= REFUSAL_RETENTION_MS
                    || (calls.count >= CALLS_MIN && !calls.is_active_at(now))
            });
            !user.uses.is_empty() || user.refusals.is_some() || user.inherited.is_some() || user.was_warned
        });
        let mut refused = Vec::new();
        let mut expiring = Vec::new();
        for (name, user) in &self.0 {
            let with_user = |problem| Problem { user: name.clone(), ..problem };
            match user.refused(now).or_else(|| user.ended_while_in_use(locked_out.contains(name), now)) {
                Some(problem) => refused.push(with_user(problem)),
                None => expiring.extend(user.expiring(now).map(with_user)),
            }
        }
        refused.into_iter().chain(expiring).take(REPORTED_MAX).collect()
    }

    /// Returns a user's record, creating it if necessary. Returns `None` if we already track too many users.
    fn user(&mut self, name: &str) -> Option<&mut User> {
        if !self.0.contains_key(name) && self.0.len() < USERS_MAX {
            self.0.insert(name.to_owned(), User::default());
        }
        self.0.get_mut(name)
    }
}

impl User {
    /// Returns the tokens that we accepted, and then refused before they expired.
    fn revoked(&self) -> impl Iterator<Item = &Credential> {
        let uses = self.uses.iter();
        uses.filter_map(|(credential, usage)| (usage.refused_ms? < credential.expires_ms).then_some(credential))
    }

    /// Reports a client that keeps calling and being refused.
    fn refused(&self, now: WallTime) -> Option<Problem> {
        let (calls, why) = self.refusals.filter(|(calls, _)| calls.is_active_at(now))?;
        let problem = Kind::CredentialRefused.problem(0, format!("requests are refused: {why}"));
        // Someone may have revoked it on purpose. If that holds up work, the queue has a problem.
        let critical = (why == UNKNOWN_TOKEN).then_some(false);
        Some(Problem { since_ms: calls.first_ms.0, last_ms: calls.last_ms.0, critical, ..problem })
    }

    /// Reports a credential that expired while in use. We cannot rely on repeated refusals here: a
    /// program may exit at the first one, and a library does not even present an expired certificate.
    fn ended_while_in_use(&self, is_locked_out: bool, now: WallTime) -> Option<Problem> {
        if is_locked_out && self.inherited.is_some() {
            return self.inherited.clone();
        }
        self.uses.iter().find_map(|(credential, usage)| {
            let end_ms = credential.expires_ms;
            // Ignore a token that we never refused. Its client may have switched to a new token on another node.
            if credential.token.is_some() && usage.refused_ms? < end_ms {
                return None;
            }
            let is_recent = now - end_ms.max(usage.calls.last_ms) < REFUSAL_RETENTION_MS;
            let ended_in_use = end_ms <= now && usage.calls.is_active_at(end_ms);
            let still_matters = is_recent || is_locked_out;
            if !ended_in_use || !still_matters || self.is_replaced(usage) {
                return None;
            }
            let problem =
                Kind::CredentialRefused.problem(0, format!("its {} has expired while in use", credential.name()));
            Some(Problem { since_ms: end_ms.0, critical: Some(is_locked_out), ..problem })
        })
    }

    /// Returns whether the user has presented another credential since the last call with this one.
    fn is_replaced(&self, usage: &Usage) -> bool {
        self.uses.values().any(|other| other.calls.last_ms > usage.calls.last_ms)
    }

    /// Reports a credential that is in use and expires soon.
    fn expiring(&self, now: WallTime) -> Option<Problem> {
        // Allow a grace period, so that the warning does not flap for a program that calls in bursts.
        let is_in_use = |usage: &Usage| {
            usage.calls.is_active_at(now)
                || (!self.is_replaced(usage) && usage.calls.is_active_at(now - 2 * Millis::MINUTE))
        };
        let mut valid =
            self.uses.iter().filter(|(credential, usage)| credential.expires_ms > now && usage.refused_ms.is_none());
        let (credential, usage) = valid.find(|(_, usage)| is_in_use(usage))?;
        // If a short-lived credential replaced an earlier one in time, assume that it is renewed automatically.
        let lifetime_ms = credential.expires_ms - usage.calls.first_ms;
        let is_short_lived = lifetime_ms < WARNS_BEFORE_MS;
        let was_renewed_in_time = self.uses.range(..credential).any(|(earlier, before)| {
            before.calls.first_ms < usage.calls.first_ms
                && before.calls.is_active_at(usage.calls.first_ms)
                && usage.calls.first_ms <= earlier.expires_ms
        });
        let left_ms = credential.expires_ms - now;
        let is_day_token = credential.token.is_some() && lifetime_ms <= SHORT_LIFE_MS && !self.was_warned;
        if left_ms > WARNS_BEFORE_MS || is_day_token || (is_short_lived && was_renewed_in_time) {
            return None;
        }
        let kind = if credential.token.is_some() { Kind::TokenExpires } else { Kind::CertificateExpires };
        Some(kind.problem(
            0,
            format!("its {} expires within {} h, and is in use", credential.name(), left_ms.div_ceil(Millis::HOUR)),
        ))
    }
}
