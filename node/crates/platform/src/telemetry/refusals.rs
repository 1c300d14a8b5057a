//! Records requests that were refused for a reason that an operator can fix, and tracks the credentials in use.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
};

use raftdeck_diagnosis::{Kind, credentials::Credentials, refusals::Refusals, replica::out_of_memory};
use raftdeck_replica::group::{Full, Refused};
use raftdeck_shared::wire::Problem;

use crate::clock::wall_ms;

/// The resource in the warning about a user whose requests are refused at its share.
const SHARE: &str = "share";

#[derive(Debug, Default)]
pub struct RecentRefusals {
    refusals: Mutex<Refusals>,
    credentials: Mutex<Credentials>,
    token_uses: Mutex<BTreeMap<[u8; 32], u64>>,
}

impl RecentRefusals {
    pub fn problems(&self) -> Vec<Problem> {
        self.refusals.lock().expect("no holder panics").problems(wall_ms())
    }

    pub fn credentials(&self) -> MutexGuard<'_, Credentials> {
        self.credentials.lock().expect("no holder panics")
    }

    /// Returns when each token was last accepted, by its hash.
    pub fn token_uses(&self) -> MutexGuard<'_, BTreeMap<[u8; 32], u64>> {
        self.token_uses.lock().expect("no holder panics")
    }

    /// Records that we could not forward a request to the leader, even though we receive its heartbeats.
    pub fn forward_failed(&self, leader: u64, api: &str) {
        self.add(
            Kind::ForwardsFail.problem(leader, format!("requests cannot be forwarded to it: {api} does not answer")),
        );
    }

    pub fn limit_reached(&self, why: &str) {
        self.add(Kind::LimitReached.problem(0, format!("requests are refused: {why}")));
    }

    /// Records that a user is at its share. That is a warning about the user, and no fault of a node.
    pub fn share_reached(&self, user: &str, why: &str) {
        let problem = Kind::NearLimit.problem(0, format!("requests are refused: {why}"));
        self.add(Problem { user: user.to_owned(), resource: SHARE.to_owned(), ..problem });
    }

    pub fn overloaded(&self) {
        self.add(Kind::Overloaded.problem(0, "overloaded: requests are refused by backpressure"));
    }

    /// Records a refusal by the replica, if it indicates a problem. `leads` says whether this node is the leader.
    pub fn refused(&self, refused: &Refused, leads: bool) {
        match refused {
            Refused::Overloaded { .. } => self.overloaded(),
            Refused::Full(Full::Jobs(limit)) => match limit.user() {
                Some(user) => self.share_reached(user, &limit.to_string()),
                None => self.limit_reached(&limit.to_string()),
            },
            Refused::Full(why) => self.limit_reached(&why.to_string()),
            Refused::NoMemory(used, _) => self.add(out_of_memory(used.node.0)),
            Refused::OlderRelease(node) => {
                self.add(
                    Kind::OlderRelease.problem(node.0, "requests are refused: it runs an older release, or is down"),
                );
            }
            // This is normal on a leader: a long poll ends this way when its client retries it.
            Refused::Unknown if leads => {}
            Refused::Superseded | Refused::Unknown => {
                self.add(Kind::UnknownOutcomes.problem(0, "requests keep losing their leader before they commit"));
            }
            // The diagnosis detects these from the replica's state, even when there are no requests.
            Refused::LowDisks(_) | Refused::NoMajority | Refused::NotLeader { .. } => {}
            // These are either transient or the caller's mistake.
            Refused::Transferring { .. }
            | Refused::AskAgain(_)
            | Refused::NotNow(_)
            | Refused::LosesQuorum(_)
            | Refused::UnknownHandler(_)
            | Refused::ForeignLease { .. } => {}
        }
    }

    fn add(&self, problem: Problem) {
        self.refusals.lock().expect("no holder panics").add(problem, wall_ms());
    }
}
