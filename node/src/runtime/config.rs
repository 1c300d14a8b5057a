//! Tells this node's [`SharedConfig`](crate::handle::SharedConfig) which peers are present.

use std::{sync::Arc, time::Duration};

use raftdeck_replica::config::Presence;
use raftdeck_shared::wire::LinkState;
use tokio::time::sleep;

use crate::context::GroupContext;

const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);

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
