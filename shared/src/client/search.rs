//! Asks the addresses of a client in parallel who leads. Only this question is ever sent to several nodes at once.
//!
//! The question is `Admin/Members`: every user may ask it, and it succeeds only at a leader that has its majority.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use super::{Channel, admin, guess::Ask, never_sent, requester::is_undecided, routes::Routes};
use crate::{groups::GROUP_HEADER, ids::GroupId, task, wire::MembersRequest};

const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause grows with each question to the same address.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Begins or prolongs the search for the leader of a group.
pub(super) fn begin(routes: &Routes, at_first: Ask) {
    if !routes.searches() {
        return;
    }
    let mut known = routes.lock();
    let guess = known.guess(routes.group);
    let mut addresses = match guess.search(at_first, Instant::now()) {
        Ask::Guess => vec![guess.address.to_string()],
        Ask::All => known.addresses.clone(),
    };
    addresses.retain(|address| known.being_asked.insert((routes.group, address.as_str().into())));
    drop(known);
    for address in addresses {
        task::spawn(Asker { routes: routes.clone(), address: address.into() }.run());
    }
}

/// Returns whether a node leads. Fails if it gives no answer.
pub(super) fn ask(routes: &Routes, channel: Channel) -> BoxFuture<'_, Result<bool, Status>> {
    let mut request = Request::new(MembersRequest {});
    // Any node takes a call that names no group, and a leader is a healthy one.
    request.metadata_mut().insert(GROUP_HEADER, routes.group.max(GroupId::FIRST).0.into());
    Box::pin(async move {
        match admin(channel).members(request).await {
            Ok(_) => Ok(true),
            Err(status) if never_sent(&status) || is_undecided(&status) => Err(status),
            Err(status) => {
                routes.learn_members(&status);
                Ok(false)
            }
        }
    })
}

/// Asks one address until the search ends.
struct Asker {
    routes: Routes,
    address: Arc<str>,
}

impl Asker {
    async fn run(self) {
        let mut pause = PAUSE_MIN;
        while self.is_wanted() {
            let leads = self.leads().await;
            if !self.is_wanted() {
                return;
            }
            if leads {
                self.routes.record_leader(&self.address);
                return;
            }
            // A leader that is only slow needs no handshakes on top of its load.
            if !self.routes.lock().guess(self.routes.group).is_confirmed() {
                self.routes.reconnect(&self.address);
            }
            sleep(pause).await;
            pause = (pause * 3 / 2).min(PAUSE_MAX);
        }
    }

    fn is_wanted(&self) -> bool {
        self.routes.lock().guess(self.routes.group).is_searching(Instant::now())
    }

    async fn leads(&self) -> bool {
        let Ok(route) = self.routes.lock().route(&self.address) else { return false };
        let Ok(Ok(leads)) = timeout(QUESTION_TIMEOUT, ask(&self.routes, route.channel)).await else { return false };
        self.routes.lock().answered_question_at.insert(route.address, Instant::now());
        leads
    }
}

impl Drop for Asker {
    fn drop(&mut self) {
        self.routes.lock().being_asked.remove(&(self.routes.group, Arc::clone(&self.address)));
    }
}
