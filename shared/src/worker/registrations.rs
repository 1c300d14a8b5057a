//! When a worker last registered in each group. A group that does not know a worker gives it the jobs of all queues,
//! so a worker with tasks claims only while it is registered.

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::ids::GroupId;

/// How often a worker renews its registration.
pub(super) const REGISTER_EVERY: Duration = Duration::from_secs(30);

/// A registration lasts two minutes, which must also cover the wait of a claim.
const FRESH_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Registrations(watch::Sender<BTreeMap<GroupId, Instant>>);

impl Registrations {
    pub(super) fn record(&self, group: GroupId, sent: Instant) {
        self.0.send_modify(|all| _ = all.insert(group, sent));
    }

    pub(super) async fn wait_until_fresh(&self, group: GroupId) {
        let is_fresh =
            |all: &BTreeMap<GroupId, Instant>| all.get(&group).is_some_and(|sent| sent.elapsed() < FRESH_FOR);
        drop(self.0.subscribe().wait_for(is_fresh).await);
    }
}
