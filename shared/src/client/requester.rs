//! The retry loop: sends a request to one node after another until a node executes or refuses it, or time runs out.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{
    NotConnected,
    attempt::Attempt,
    error::{
        ClientError, SESSION_EXPIRED, SESSION_HEADER, describe, is_failure_of_connection, is_from_other_cluster,
        never_sent,
    },
    routes::{Route, Routes},
};
use crate::{cluster_time, wire::ProblemCause};

/// The timeout for the first attempt at a node. It doubles each time it expires, so that a distant node can answer.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before the next attempt when no node knows a leader, or a node does not answer.
pub(super) const PAUSE: Duration = Duration::from_millis(40);

/// Pause before retrying when the cluster is full. Retrying sooner would only keep it full.
const PAUSE_FULL: Duration = Duration::from_millis(200);

/// How long an interactive client waits before telling the user about the delay.
const REPORT_WAIT_AFTER: Duration = Duration::from_secs(1);

const UNKNOWN_CALL: &str = "expected the api port of a current node, not its etcd or peer port";

/// The deadline of a request, in cluster time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    start: Instant,
    pub(super) timeout: Duration,
    /// Extra time for an attempt that is already in flight at the deadline.
    grace: Duration,
    /// How long the request asks the node to wait, as in a long poll. The node does not count as slow before then.
    wait: Duration,
}

impl Deadline {
    pub(super) fn after(timeout: Duration) -> Deadline {
        Deadline { start: cluster_time::now(), timeout, grace: Duration::ZERO, wait: Duration::ZERO }
    }

    pub(super) fn with_grace(self, grace: Duration) -> Deadline {
        Deadline { grace, ..self }
    }

    pub(super) fn with_wait(self, wait: Duration) -> Deadline {
        Deadline { wait, ..self }
    }

    pub(super) fn left(self) -> Duration {
        self.timeout.saturating_sub(cluster_time::since(self.start))
    }
}

/// Whether a request may be sent again after an attempt whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    /// The request is a read or is deduplicated by a session.
    Allowed,
    /// A retry could execute the request twice.
    Forbidden,
}

/// Why we gave up on a request.
pub(super) enum Failed {
    /// The call's session has expired. `maybe_done` is true if an earlier attempt may have been executed.
    SessionExpired { maybe_done: bool, error: ClientError },
    /// Nothing is left to try.
    Final(ClientError),
}

impl From<Failed> for ClientError {
    fn from(failed: Failed) -> ClientError {
        match failed {
            Failed::SessionExpired { maybe_done: _, error } | Failed::Final(error) => error,
        }
    }
}

/// What a failed attempt tells us about the request.
enum Verdict {
    /// Not executed: the node is not the leader, or has lost leadership.
    NotLeader,
    /// Not executed: the cluster has reached a limit, such as the maximum number of unfinished jobs.
    Full,
    /// Not sent: there was no connection to a node of this cluster.
    NotSent,
    /// The request may have been executed, or may still be executed later.
    Unknown,
    /// Not executed, and a retry would not help.
    Refused,
}

/// Returns the HTTP status if a proxy answered instead of a node. Tonic only exposes it in the error text.
fn proxy_http_status(status: &Status) -> Option<u16> {
    const WITHOUT_BODY: &str = "grpc-status header missing, mapped from HTTP status code ";
    const WITH_BODY: &str = "while receiving response with status: ";
    let text = status.message();
    let from_error_page = || Some(text.strip_prefix("protocol error: ")?.split_once(WITH_BODY)?.1);
    text.strip_prefix(WITHOUT_BODY).or_else(from_error_page)?.get(..3)?.parse().ok()
}

/// Returns true if a proxy refused to forward the request, and would refuse again.
fn is_refusal_of_proxy(status: &Status) -> bool {
    matches!(proxy_http_status(status), Some(401 | 403 | 404 | 413))
}

impl Verdict {
    fn classify(status: &Status, repeat: Repeat) -> Verdict {
        match status.code() {
            _ if is_refusal_of_proxy(status) => Verdict::Refused,
            _ if is_failure_of_connection(status) => Verdict::Unknown,
            Code::FailedPrecondition if is_from_other_cluster(status) => Verdict::NotSent,
            Code::FailedPrecondition => Verdict::NotLeader,
            // For a job operation, `Aborted` means a conflict with another change, so we retry. For a cluster change,
            // it is a refusal.
            Code::Aborted if repeat == Repeat::Allowed => Verdict::NotLeader,
            Code::ResourceExhausted => Verdict::Full,
            Code::Unavailable if never_sent(status) => Verdict::NotSent,
            Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled | Code::Internal => {
                Verdict::Unknown
            }
            Code::Ok
            | Code::Aborted
            | Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::DataLoss
            | Code::Unauthenticated => Verdict::Refused,
        }
    }
}

/// Returns true if a failed attempt may nevertheless have been executed.
pub(super) fn is_outcome_unknown(status: &Status) -> bool {
    matches!(Verdict::classify(status, Repeat::Allowed), Verdict::Unknown)
}

/// Sends requests to the nodes of a cluster.
#[derive(Debug)]
pub(super) struct Requester {
    pub(super) routes: Routes,
    /// Called with a message about a long wait. Set only for interactive clients.
    pub(super) on_wait: Option<fn(&str)>,
    pub(super) listener: Option<Arc<dyn AttemptListener>>,
}

/// Observes each attempt that a client makes. Used by the console; not a stable API.
#[doc(hidden)]
pub trait AttemptListener: std::fmt::Debug + Send + Sync {
    fn sent(&self, address: &str);

    /// Called when an attempt fails. The client will retry if it has time left.
    fn failed(&self, address: &str, error: &ClientError);
}

/// Converts the status of a job call that will not be retried. Used by the command line; not a stable API.
#[doc(hidden)]
#[must_use]
pub fn error_of_attempt(status: &Status) -> ClientError {
    match Verdict::classify(status, Repeat::Allowed) {
        Verdict::NotSent => ClientError::NotDone(describe(status)),
        Verdict::Unknown => ClientError::Unknown(describe(status)),
        Verdict::NotLeader | Verdict::Full | Verdict::Refused => ClientError::refused(status),
    }
}

impl Requester {
    pub(super) fn new(routes: Routes) -> Requester {
        Requester { routes, on_wait: None, listener: None }
    }

    /// Makes attempts until a node executes or refuses the request, or time runs out.
    pub(super) async fn attempt<Rep, Fut>(
        &self,
        deadline: Deadline,
        base_timeout: Duration,
        repeat: Repeat,
        make: impl Fn(Route, Duration) -> Fut,
    ) -> Result<Rep, Failed>
    where
        Fut: Future<Output = Result<Rep, Status>>,
    {
        let mut attempts = Attempts::new(self, deadline, repeat);
        // In slow motion, a repeated attempt would be one more entry in the logs that the audience watches. We still
        // leave a silent node for a new leader.
        let base_timeout = cluster_time::real_limit(base_timeout);
        // This loop is compiled once per request type, so keep as much code as possible in the methods of `Attempts`.
        loop {
            let route =
                if attempts.probes_first() { attempts.responsive_node().await? } else { attempts.next_node()? };
            let mut attempt = attempts.begin(&route, base_timeout);
            let limit = cluster_time::real_limit(attempt.limit);
            let status = match attempt.reply(pin!(make(route, limit))).await {
                Ok(reply) => {
                    attempt.record_reply();
                    return Ok(reply);
                }
                Err(status) => status,
            };
            let pause = attempts.end(attempt, &status, Sent::Request)?;
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sent {
    Request,
    /// Only a probe asking who the leader is.
    Probe,
}

/// The state of one request across its attempts.
struct Attempts<'a> {
    requester: &'a Requester,
    /// Switches to the routes of the request's group once a node has named that group.
    routes: Routes,
    deadline: Deadline,
    repeat: Repeat,
    /// Whether an earlier attempt may have been executed.
    maybe_done: bool,
    /// The error message, if the cluster was full.
    full_message: Option<String>,
    /// The nodes that have refused a connection since we last reached any node.
    refused_by: BTreeSet<Arc<str>>,
    /// The increased timeout for each node that has timed out.
    timeouts: BTreeMap<Arc<str>, Duration>,
    /// Whether the last attempt was redirected to a leader.
    was_redirected: bool,
    /// Whether we may abandon an attempt for another leader. Allowed only once, or a large request on a slow link could
    /// bounce between two addresses of the same leader.
    may_abandon: bool,
    /// Why we cannot connect to a node, if the reason is anything other than a closed port.
    connect_error: Option<String>,
    /// Includes the address of the node.
    last_error: String,
    /// Whether we have already told the user about the delay.
    is_reported: bool,
}

impl Attempts<'_> {
    fn new(requester: &Requester, deadline: Deadline, repeat: Repeat) -> Attempts<'_> {
        Attempts {
            requester,
            routes: requester.routes.clone(),
            deadline,
            repeat,
            maybe_done: false,
            full_message: None,
            refused_by: BTreeSet::new(),
            timeouts: BTreeMap::new(),
            was_redirected: false,
            may_abandon: repeat == Repeat::Allowed,
            connect_error: None,
            last_error: String::new(),
            is_reported: false,
        }
    }

    /// Chooses the node for the next attempt, unless the time is up.
    fn next_node(&self) -> Result<Route, Failed> {
        if self.deadline.left().is_zero() {
            return Err(Failed::Final(self.out_of_time()));
        }
        self.routes.next().map_err(Failed::Final)
    }

    /// Returns true if we should probe a node before sending it the request. A request that cannot be repeated must not
    /// go to an unresponsive node if another node could serve it.
    fn probes_first(&self) -> bool {
        self.repeat == Repeat::Forbidden && self.routes.searches() && self.routes.address_count() > 1
    }

    /// Like [`Attempts::next_node`], but only returns a node that has just answered a probe.
    fn responsive_node(&mut self) -> BoxFuture<'_, Result<Route, Failed>> {
        Box::pin(async move {
            loop {
                let route = self.next_node()?;
                let mut attempt = self.begin(&route, ATTEMPT_TIMEOUT);
                let Err(status) = attempt.probe(route.channel.clone()).await else { return Ok(route) };
                tokio::time::sleep(self.end(attempt, &status, Sent::Probe)?).await;
            }
        })
    }

    /// Starts an attempt. Its timeout is the node's timeout, cut short by the deadline.
    fn begin(&self, route: &Route, base_timeout: Duration) -> Attempt {
        let node_timeout = self.timeouts.get(&route.address).copied().unwrap_or_default().max(base_timeout);
        let limit = self.deadline.left().saturating_add(self.deadline.grace).min(node_timeout);
        if let Some(listener) = &self.requester.listener {
            listener.sent(&route.address);
        }
        Attempt { wait: self.deadline.wait, may_abandon: self.may_abandon, ..Attempt::new(&self.routes, route, limit) }
    }

    /// Handles a failed attempt. Returns the pause from [`Attempts::failed`], adjusted to the deadline.
    fn end(&mut self, mut attempt: Attempt, status: &Status, sent: Sent) -> Result<Duration, Failed> {
        let took = attempt.elapsed();
        if took >= attempt.limit {
            self.timeouts.insert(Arc::clone(&attempt.address), attempt.limit.saturating_mul(2));
        }
        self.may_abandon &= !attempt.is_abandoned;
        let earlier_error = self.last_error.clone();
        let pause = self.failed(&mut attempt, status, sent)?;
        if let Some(listener) = &self.requester.listener {
            listener.failed(&attempt.address, &error_of_attempt(status));
        }
        let left = self.deadline.left();
        // If the deadline cut this attempt short, the previous attempt's error is more informative.
        if left < PAUSE / 2 && is_outcome_unknown(status) && !earlier_error.is_empty() {
            self.last_error = earlier_error;
        }
        // Give up early on a full cluster. An attempt cut short would turn a clear refusal into an unknown outcome.
        if self.full_message.is_some() && left < pause + (4 * took).max(pause) {
            return Err(Failed::Final(self.out_of_time()));
        }
        if pause.is_zero() {
            return Ok(pause);
        }
        self.report_wait();
        // For the same reason, do not start an attempt just before the deadline.
        Ok(if left < pause + PAUSE / 2 { left } else { pause })
    }

    /// Records a failed attempt. Returns the pause before the next attempt, or an error if we must not retry.
    fn failed(&mut self, attempt: &mut Attempt, status: &Status, sent: Sent) -> Result<Duration, Failed> {
        let address = Arc::clone(&attempt.address);
        self.last_error = format!("{address}: {}", describe(status));
        if !never_sent(status) {
            self.refused_by.clear();
        }
        if let Some(reason) = status.metadata().get(SESSION_HEADER) {
            attempt.record_reply();
            return Err(self.refused_by_session(reason == SESSION_EXPIRED, status));
        }
        self.routes.learn_group_count(status);
        let was_redirected = std::mem::take(&mut self.was_redirected);
        // First update the leader guess, then decide whether and when to retry.
        let verdict = Verdict::classify(status, self.repeat);
        match verdict {
            Verdict::NotLeader => self.follow_redirect(attempt, status),
            Verdict::Full | Verdict::Refused => attempt.record_reply(),
            Verdict::NotSent | Verdict::Unknown => attempt.record_failure(status),
        }
        let pause = if self.was_redirected || attempt.is_abandoned { Duration::ZERO } else { PAUSE };
        match verdict {
            Verdict::NotLeader => Ok(pause),
            Verdict::Full => {
                self.full_message = Some(status.message().to_owned());
                Ok(PAUSE_FULL)
            }
            Verdict::NotSent => {
                let cause = if is_from_other_cluster(status) {
                    Some(ProblemCause::OtherCluster)
                } else {
                    NotConnected::in_status(status).map(|failure| failure.cause)
                };
                // Remember the first such error, but prefer one at a node that was named as the leader.
                if let Some(cause) = cause.filter(|cause| *cause != ProblemCause::ClosedPort)
                    && (was_redirected || self.connect_error.is_none())
                {
                    self.connect_error = Some(format!("{}; {}", self.last_error, cause.remedy()));
                }
                self.refused_by.insert(address);
                self.fail_if_all_refuse()?;
                Ok(PAUSE)
            }
            Verdict::Unknown => {
                if proxy_http_status(status).is_some() {
                    self.routes.reconnect(&address);
                }
                if sent == Sent::Probe {
                    return Ok(pause);
                }
                self.maybe_done = true;
                match self.repeat {
                    Repeat::Allowed => Ok(pause),
                    Repeat::Forbidden => Err(Failed::Final(ClientError::Unknown(self.last_error.clone()))),
                }
            }
            // This refusal came before the session check, so the earlier attempt may still have been executed.
            Verdict::Refused
                if self.maybe_done
                    && (matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
                        || is_refusal_of_proxy(status)) =>
            {
                Err(Failed::Final(ClientError::Unknown(format!(
                    "an attempt got no reply, and the next was refused by {}",
                    self.last_error
                ))))
            }
            Verdict::Refused if status.code() == Code::Unimplemented && status.message().is_empty() => {
                let message = format!("{address} does not have this call: {UNKNOWN_CALL}");
                Err(Failed::Final(ClientError::Refused { code: Code::Unimplemented, message }))
            }
            Verdict::Refused => Err(Failed::Final(ClientError::refused(status))),
        }
    }

    fn follow_redirect(&mut self, attempt: &mut Attempt, status: &Status) {
        // If the client is not routing yet, the redirect tells it which group the request belongs to.
        if let Some(routes) = self.routes.of_redirect(status) {
            attempt.record_reply();
            attempt.routes = routes.clone();
            self.routes = routes;
        }
        self.was_redirected = attempt.record_redirect(status);
    }

    /// Builds the failure for a call that the node refused because of its session.
    fn refused_by_session(&self, is_expired: bool, status: &Status) -> Failed {
        let maybe_done = self.maybe_done;
        let error =
            if maybe_done { ClientError::Unknown(self.last_error.clone()) } else { ClientError::refused(status) };
        if is_expired { Failed::SessionExpired { maybe_done, error } } else { Failed::Final(error) }
    }

    /// Fails an interactive client's call if every node has refused the connection.
    fn fail_if_all_refuse(&self) -> Result<(), Failed> {
        if self.requester.on_wait.is_none() {
            return Ok(());
        }
        let all = self.requester.routes.addresses();
        if all.iter().any(|address| !self.refused_by.contains(address.as_str())) {
            return Ok(());
        }
        let connect_error = self
            .connect_error
            .clone()
            .unwrap_or_else(|| format!("connection refused; {}", ProblemCause::ClosedPort.remedy()));
        Err(Failed::Final(self.unanswered(format!("no node reachable: tried {}: {connect_error}", all.join(", ")))))
    }

    /// Tells an interactive user, once, that the request is taking long.
    fn report_wait(&mut self) {
        let Deadline { start, timeout, .. } = self.deadline;
        if let Some(on_wait) = self.requester.on_wait
            && !self.is_reported
            && cluster_time::since(start) >= REPORT_WAIT_AFTER
        {
            self.is_reported = true;
            on_wait(&format!("waiting, up to {} s in all: {}", timeout.as_secs(), self.last_error));
        }
    }

    /// Returns the error for a request that has run out of time.
    fn out_of_time(&self) -> ClientError {
        let timeout = self.deadline.timeout.as_millis();
        let reason = match (self.last_error.as_str(), &self.connect_error) {
            ("", _) => format!("no time to ask a node within {timeout} ms"),
            (_, Some(connect_error)) => {
                format!("no leader replied within {timeout} ms; no connection to {connect_error}")
            }
            (last_error, None) => format!("no leader replied within {timeout} ms; last attempt at {last_error}"),
        };
        match self.full_message.clone() {
            Some(message) if !self.maybe_done => ClientError::Refused { code: Code::ResourceExhausted, message },
            Some(_) | None => self.unanswered(reason),
        }
    }

    /// Returns the error for an unanswered request: `Unknown` if an attempt may have been executed, otherwise
    /// `NotDone`.
    fn unanswered(&self, reason: String) -> ClientError {
        if self.maybe_done { ClientError::Unknown(reason) } else { ClientError::NotDone(reason) }
    }
}
