//! Feeds the [`ConfigSources`] of this node, and shares them between its tasks.

use std::{sync::Arc, time::Duration};

use raftdeck_replica::config::{ConfigSources, Presence};
use raftdeck_shared::wire::LinkState;
use tokio::{sync::watch, time::sleep};

use crate::context::GroupContext;

const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);

/// The driver of group 1 adds what the log has, a reload the file, and the transport what the peers report.
pub type SharedConfig = watch::Sender<ConfigSources>;

/// Passes on which peers are connected members. Ends with the node.
pub(crate) async fn follow(context: Arc<GroupContext>) {
    let replica_state = context.handle.replica_state();
    while replica_state.has_changed().is_ok() {
        sleep(PRESENCE_INTERVAL).await;
        let presence_of = |node| match context.links.view(node).0 {
            _ if !context.book.may_be_member(node) => Presence::NoMember,
            LinkState::Down => Presence::Disconnected,
            _ => Presence::Connected,
        };
        context.config.send_if_modified(|config| config.set_presence(presence_of));
    }
}
