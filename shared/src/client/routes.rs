//! The nodes that a client knows, and which of them it takes for the leader.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
};

use tonic::Status;

use super::{
    call_stream::{CallStream, Whose},
    credentials::Credentials,
    error::{ClientError, LEADER_HEADER, MEMBERS_HEADER},
    token::Channel,
};

use crate::{
    groups::{GROUPS_HEADER, GROUPS_MAX},
    ids::GroupId,
};

/// Most addresses that a client keeps.
const ADDRESSES_MAX: usize = 128;

/// The connection to one node.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) address: Arc<str>,
    pub(super) channel: Channel,
    pub(super) calls: CallStream,
    pub(super) forwarded: CallStream,
}

#[derive(Debug)]
pub(super) struct Routes {
    pub(super) group: GroupId,
    /// The routes of all groups share their connections.
    known: Arc<Mutex<Known>>,
    /// The number of groups; 0 until a node has shown it.
    count: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct Known {
    credentials: Credentials,
    addresses: Vec<String>,
    open: BTreeMap<String, Route>,
    guesses: BTreeMap<GroupId, Guess>,
}

/// The node to ask for one group.
#[derive(Debug, Default)]
struct Guess {
    leader: Option<String>,
    /// Counts the changes to another node while no leader is known.
    turn: usize,
}

impl Routes {
    pub(super) fn new(addresses: Vec<String>, credentials: Credentials) -> Result<Routes, ClientError> {
        if addresses.is_empty() {
            return Err(ClientError::NotDone("no address was given".into()));
        }
        let credentials = match (&credentials, addresses[0].rsplit_once(':')) {
            (Credentials::Tls { forwarded_by: None, .. }, Some((host, _))) => {
                credentials.forwarded_by(host.trim_matches(['[', ']']))
            }
            _ => credentials,
        };
        let known = Known { credentials, addresses, open: BTreeMap::new(), guesses: BTreeMap::new() };
        Ok(Routes { group: GroupId::FIRST, known: Arc::new(Mutex::new(known)), count: Arc::default() })
    }

    pub(super) fn in_group(&self, group: GroupId) -> Routes {
        Routes { group, known: Arc::clone(&self.known), count: Arc::clone(&self.count) }
    }

    /// Routes to the same nodes, over new connections.
    pub(super) fn unconnected(&self) -> Routes {
        let known = self.lock();
        Routes::new(known.addresses.clone(), known.credentials.clone()).expect("addresses are never removed")
    }

    pub(super) fn group_count(&self) -> Option<usize> {
        Some(self.count.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    pub(super) fn set_group_count(&self, count: usize) {
        self.count.store(count.min(GROUPS_MAX), Ordering::Relaxed);
    }

    /// Records the number of groups, if a refusal names it.
    pub(super) fn learn_group_count(&self, status: &Status) {
        if let Some(count) = status.metadata().get(GROUPS_HEADER).and_then(|v| v.to_str().ok()?.parse().ok()) {
            self.set_group_count(count);
        }
    }

    /// The route for the next attempt: to the leader as last known, else to the next node in turn.
    pub(super) fn next(&self) -> Result<Route, ClientError> {
        let mut known = self.lock();
        let known = &mut *known;
        let guess = known.guesses.entry(self.group).or_default();
        let address = guess.leader.as_ref().unwrap_or(&known.addresses[guess.turn % known.addresses.len()]);
        if let Some(route) = known.open.get(address) {
            return Ok(route.clone());
        }
        let channel = known.credentials.channel(address)?;
        let [calls, forwarded] = [Whose::Own, Whose::Forwarded].map(|whose| CallStream::new(channel.clone(), whose));
        let route = Route { address: address.as_str().into(), channel, calls, forwarded };
        known.open.insert(address.clone(), route.clone());
        Ok(route)
    }

    /// A connection of its own.
    pub(super) fn connect(&self, address: &str) -> Result<Channel, ClientError> {
        self.lock().credentials.channel(address)
    }

    pub(super) fn has_tls(&self) -> bool {
        !matches!(self.lock().credentials, Credentials::None)
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.lock().addresses.clone()
    }

    /// Records that a node decided a request: it is the leader.
    pub(super) fn record_leader(&self, address: &str) {
        let mut known = self.lock();
        let guess = known.guesses.entry(self.group).or_default();
        if guess.leader.as_deref() != Some(address) {
            guess.leader = Some(address.to_owned());
        }
    }

    /// Records that a node is not the leader. Returns true if it named another one, which can be asked at once.
    pub(super) fn follow(&self, asked: &str, status: &Status) -> bool {
        let named = status.metadata().get(LEADER_HEADER).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let members = status.metadata().get(MEMBERS_HEADER).and_then(|v| v.to_str().ok()).unwrap_or_default();
        let mut known = self.lock();
        known.learn(members.split(',').chain(named.as_deref()));
        let guess = known.guesses.entry(self.group).or_default();
        match named {
            Some(leader) if leader != asked => {
                guess.leader = Some(leader);
                true
            }
            Some(_) | None => {
                guess.leader = None;
                guess.turn += 1;
                false
            }
        }
    }

    /// Records that a node did not answer: the next attempt goes to another one.
    pub(super) fn record_failure(&self, asked: &str) {
        let mut known = self.lock();
        let guess = known.guesses.entry(self.group).or_default();
        if guess.leader.as_deref() == Some(asked) {
            guess.leader = None;
        }
        guess.turn += 1;
    }

    /// Lets the next attempt at an address make a new connection, which a load balancer may lead to another node.
    pub(super) fn reconnect(&self, address: &str) {
        self.lock().open.remove(address);
    }

    /// Adds the addresses of members, so that the cluster is found when all nodes that were known at first have left.
    pub(super) fn learn<'a>(&self, members: impl Iterator<Item = &'a str>) {
        self.lock().learn(members);
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("no holder panics")
    }
}

impl Known {
    /// Addresses are never removed: a node that is no member today may be one tomorrow.
    fn learn<'a>(&mut self, addresses: impl Iterator<Item = &'a str>) {
        for address in addresses.filter(|a| !a.is_empty()) {
            if self.addresses.len() < ADDRESSES_MAX && !self.addresses.iter().any(|known| known == address) {
                self.addresses.push(address.to_owned());
            }
        }
    }
}
