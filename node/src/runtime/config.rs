//! Keeps this node's [`ConfigSources`] up to date, and shares them between tasks.

use std::{sync::Arc, time::Duration};

use raftdeck_replica::config::{ConfigSources, Presence};
use raftdeck_shared::wire::LinkState;
use tokio::{sync::watch, time::sleep};

use crate::context::GroupContext;

const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);

/// Updated by group 1's driver (settings in the log), by reloads (the file) and by the transport (peers' reports).
pub type SharedConfig = watch::Sender<ConfigSources>;

/// Periodically records which peers are members and whether they are connected. Runs until the node stops.
pub(crate) async fn follow(context: Arc<GroupContext>) {
    let replica_state = context.handle.replica_state();
    while replica_state.has_changed().is_ok() {
        sleep(PRESENCE_INTERVAL).await;
        let presence_of = |node| match context.links.state(node) {
            _ if !context.book.may_be_member(node) => Presence::NoMember,
            LinkState::Down => Presence::Disconnected,
            _ => Presence::Connected,
        };
        context.config.send_if_modified(|config| config.set_presence(presence_of));
    }
}
