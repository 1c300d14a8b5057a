//! Tracks the nodes that a client knows, its connections to them, and its leader guess for each group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
};

use tokio::time::Instant;
use tonic::Status;

use super::{
    call_stream::{CallStream, StreamKind},
    cluster_credentials::ClusterCredentials,
    credentials::Credentials,
    error::{ClientError, LEADER_HEADER, MEMBERS_HEADER, describe},
    guess::Guess,
    token::Channel,
};

use crate::{
    groups::{GROUP_HEADER, GROUPS_HEADER, GROUPS_MAX},
    ids::GroupId,
};

/// Maximum number of addresses that a client remembers.
const ADDRESSES_MAX: usize = 128;

/// The connection to one node.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) address: Arc<str>,
    pub(super) channel: Channel,
    /// The stream for the client's own calls.
    pub(super) calls: CallStream,
    /// The stream for the calls that a node forwards.
    pub(super) forwarded: CallStream,
}

/// The kind of client that uses the routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Jobs,
    /// Every node serves keys, so this client only uses the addresses that it was given.
    Keys,
    /// A node that forwards requests. It learns the leader from Raft, so it never searches.
    Forwarding,
}

/// One group's view of the known nodes. Clones share the connections and the leader guesses.
#[derive(Clone, Debug)]
pub(super) struct Routes {
    pub(super) group: GroupId,
    purpose: Purpose,
    /// Shared by the routes of all groups, so that they use the same connections.
    known: Arc<Mutex<KnownNodes>>,
    /// The number of groups, or 0 until a node has reported it.
    count: Arc<AtomicUsize>,
}

/// What a client knows about the nodes, across all groups.
#[derive(Debug, Default)]
pub(super) struct KnownNodes {
    credentials: ClusterCredentials,
    pub(super) addresses: Vec<String>,
    /// The addresses that the members advertise.
    members: Vec<String>,
    open: BTreeMap<String, Route>,
    /// The addresses for which we have already logged that a node of another cluster answers.
    reported_foreign: BTreeSet<Arc<str>>,
    guesses: BTreeMap<GroupId, Guess>,
    /// The most recently confirmed leader of any group, used as the initial guess for other groups.
    pub(super) last_confirmed: Option<Arc<str>>,
    /// The addresses that a leader search is currently probing, by group.
    pub(super) being_probed: BTreeSet<(GroupId, Arc<str>)>,
    /// When each address last answered a probe.
    pub(super) probe_answered_at: BTreeMap<Arc<str>, Instant>,
}

impl Routes {
    pub(super) fn new(
        addresses: Vec<String>,
        mut credentials: ClusterCredentials,
        purpose: Purpose,
    ) -> Result<Routes, ClientError> {
        if addresses.is_empty() {
            return Err(ClientError::NotDone("expected the address of at least one node".into()));
        }
        // By default, assume that the host of the first address also forwards the ports of the other nodes.
        if let Credentials::Tls { forwarded_by: None, .. } = credentials.unbound()
            && let Some((host, _)) = addresses[0].rsplit_once(':')
        {
            credentials.credentials = credentials.credentials.forwarded_by(host.trim_matches(['[', ']']));
        }
        let known = KnownNodes { credentials, addresses, ..KnownNodes::default() };
        Ok(Routes { group: GroupId::FIRST, purpose, known: Arc::new(Mutex::new(known)), count: Arc::default() })
    }

    pub(super) fn in_group(&self, group: GroupId) -> Routes {
        Routes { group, ..self.clone() }
    }

    pub(super) fn group_count(&self) -> Option<usize> {
        Some(self.count.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    pub(super) fn set_group_count(&self, count: usize) {
        self.count.store(count.min(GROUPS_MAX), Ordering::Relaxed);
    }

    /// Records the number of groups, if a refusal names it.
    pub(super) fn learn_group_count(&self, status: &Status) {
        if let Some(count) = header(status, GROUPS_HEADER).and_then(|count| count.parse().ok()) {
            self.set_group_count(count);
        }
    }

    /// Returns the routes for the group named in a redirect, if that is a different group.
    pub(super) fn of_redirect(&self, status: &Status) -> Option<Routes> {
        header(status, GROUPS_HEADER)?;
        let group = GroupId(header(status, GROUP_HEADER)?.parse().ok()?);
        (group != self.group).then(|| self.in_group(group))
    }

    /// Returns true if this client searches for the leader by probing nodes.
    pub(super) fn searches(&self) -> bool {
        self.purpose != Purpose::Forwarding
    }

    /// Returns the address of the presumed leader.
    pub(super) fn guessed(&self) -> Arc<str> {
        Arc::clone(&self.lock().guess(self.group).address)
    }

    /// Returns the route for the next attempt.
    pub(super) fn next(&self) -> Result<Route, ClientError> {
        let mut known = self.lock();
        let address = Arc::clone(&known.guess(self.group).address);
        known.route(&address)
    }

    /// Creates a new channel that is not shared with other calls.
    pub(super) fn connect(&self, address: &str) -> Result<Channel, ClientError> {
        self.lock().credentials.channel(address)
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.lock().addresses.clone()
    }

    pub(super) fn address_count(&self) -> usize {
        self.lock().addresses.len()
    }

    pub(super) fn record_leader(&self, address: &str) {
        let mut known = self.lock();
        let guess = known.guess(self.group);
        guess.confirm(address, Instant::now());
        known.last_confirmed = Some(Arc::clone(&guess.address));
    }

    /// Moves the guess from this address to the next, round-robin.
    pub(super) fn move_guess_from(&self, address: &str) {
        let addresses = self.addresses();
        self.lock().guess(self.group).record_failure(address, &addresses);
    }

    /// Makes the next attempt open a new connection, which may reach a different node behind a load balancer. Does
    /// nothing for a member's own address.
    pub(super) fn reconnect(&self, address: &str) {
        let mut known = self.lock();
        if !known.members.iter().any(|member| member == address) {
            known.open.remove(address);
        }
    }

    /// Records that a node of another cluster has refused a call.
    pub(super) fn record_foreign(&self, address: &Arc<str>, refusal: &Status) {
        let mut known = self.lock();
        // Drop the connection. It would stay with the wrong node, while the name may soon resolve to the right node.
        known.open.remove(&**address);
        let is_new = known.reported_foreign.insert(Arc::clone(address));
        drop(known);
        // Log this once. A worker retries for ever, and might otherwise only report that its cluster is down.
        if is_new {
            tracing::warn!("{address} is skipped: {}", describe(refusal));
        }
    }

    /// Records the members and the leader that a refusal names.
    pub(super) fn learn_members(&self, status: &Status) {
        let members = header(status, MEMBERS_HEADER);
        if let Some(members) = members {
            self.lock().members = members.split(',').map(str::to_owned).collect();
        }
        self.learn(members.unwrap_or_default().split(',').chain(header(status, LEADER_HEADER)));
    }

    /// Adds members' addresses, so that we can still find the cluster after all the initial nodes have left. Addresses
    /// are never removed, because a former member may rejoin.
    pub(super) fn learn<'a>(&self, members: impl Iterator<Item = &'a str>) {
        if self.purpose == Purpose::Keys {
            return;
        }
        let addresses = &mut self.lock().addresses;
        for address in members.filter(|address| !address.is_empty()) {
            if addresses.len() < ADDRESSES_MAX && !addresses.iter().any(|known| known == address) {
                addresses.push(address.to_owned());
            }
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, KnownNodes> {
        self.known.lock().expect("no holder panics")
    }
}

impl KnownNodes {
    pub(super) fn guess(&mut self, group: GroupId) -> &mut Guess {
        let first = || self.last_confirmed.clone().unwrap_or_else(|| self.addresses[0].as_str().into());
        self.guesses.entry(group).or_insert_with(|| Guess::new(first()))
    }

    /// Sets a group's initial guess so that different groups start at different nodes.
    pub(super) fn spread(&mut self, group: GroupId) {
        let address = &self.addresses[group.position() % self.addresses.len()];
        self.guesses.entry(group).or_insert_with(|| Guess::new(address.as_str().into()));
    }

    /// Returns the route to an address, creating it on first use.
    pub(super) fn route(&mut self, address: &str) -> Result<Route, ClientError> {
        if let Some(route) = self.open.get(address) {
            return Ok(route.clone());
        }
        let channel = self.credentials.channel(address)?;
        let [calls, forwarded] =
            [StreamKind::Own, StreamKind::Forwarded].map(|kind| CallStream::new(channel.clone(), kind));
        let route = Route { address: address.into(), channel, calls, forwarded };
        self.open.insert(address.to_owned(), route.clone());
        Ok(route)
    }
}

pub(super) fn header<'a>(status: &'a Status, name: &str) -> Option<&'a str> {
    status.metadata().get(name)?.to_str().ok()
}
