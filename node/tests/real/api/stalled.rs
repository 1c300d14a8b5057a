//! A node whose process stalls for a moment while calls are pending.

use futures_util::future::join_all;
use tokio::runtime::Builder;

use super::*;

/// A client that gives up some of its calls must still get the answers to the others on the same connection.
#[test]
fn calls_that_are_given_up_do_not_break_the_connection() {
    // The node runs only while the first runtime does.
    let (node_runs, clients) = (Builder::new_current_thread(), Builder::new_multi_thread());
    let [node_runs, clients] = [node_runs, clients].map(|mut runtime| runtime.enable_all().build().unwrap());
    let node = node_runs.block_on(Node::start(0));
    let status = |mut admin: AdminClient<Channel>| async move { admin.status(wire::StatusRequest::default()).await };
    let admin = clients.block_on(async { node.admin() });
    node_runs.block_on(clients.spawn(status(admin.clone()))).unwrap().unwrap();

    let patient = clients.spawn(status(admin.clone()));
    let impatient = (0..100).map(|_| timeout(Duration::from_millis(100), status(admin.clone())));
    let given_up = clients.block_on(async { join_all(impatient).await });
    assert!(given_up.iter().all(Result::is_err), "the node does not run");
    node_runs.block_on(patient).unwrap().unwrap();
    node_runs.block_on(node.stop());
}
