//! Records certificates under faults, and in between changes the user that they belong to.

use raftdeck_raft::GroupId;
use raftdeck_replica::group;
use raftdeck_types::WallTime;
use raftdeck_users::{Certificate, CertificateKind, Certified, Change, Denial, Grant, Op, Proof, Role, Users};

use crate::{
    groups::requests::{
        client::{Client, check},
        world::World,
    },
    violation::Violation,
};

const HOLDER: &str = "holder";

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let mut recorded = Vec::new();
    for _ in 0..4 {
        let role = Role::ALL[client.random_below(Role::ALL.len()).await];
        let kind = match client.random_below(4).await {
            0 => CertificateKind::Etcd,
            1 => CertificateKind::Client { role, issuer: 1 },
            2 => CertificateKind::Client { role, issuer: 2 },
            _ => CertificateKind::CeleryClient { role, issuer: 2 },
        };
        recorded.push(Certificate { kind, expires_ms: WallTime(u64::MAX - client.random_below(3).await as u64) });
    }
    let as_viewer = Change::set(Grant::of(Role::Viewer));
    let (of_user, expected) = match client.random_below(3).await {
        0 => (vec![Change::Disable], Err(Denial::Disabled)),
        1 => (vec![as_viewer], Ok(Grant::of(Role::Viewer))),
        _ => (vec![as_viewer, Change::Retire], Err(Denial::Disabled)),
    };
    let mut changes = Vec::from_iter(recorded.iter().copied().map(Change::RecordCertificate));
    let at = client.random_below(recorded.len() + 1).await;
    changes.splice(at..at, of_user);

    let commit_all = async {
        let mut index = 0;
        for change in changes {
            index = client
                .commit(GroupId::FIRST, group::GroupOp::Users(Box::new(Op { user: HOLDER.into(), change })))
                .await;
        }
        index
    };
    let index = client.with_faults(commit_all).await;

    for users in client.runtime.until(move |world| users_of_each_node(world, index)).await {
        for certificate in &recorded {
            let is_listed = users.certificates().unexpired(WallTime::ZERO).any(|(name, listed)| {
                name == HOLDER && listed.kind == certificate.kind && listed.expires_ms >= certificate.expires_ms
            });
            check(is_listed, "a recorded certificate stays listed", certificate)?;
        }
        let found = users.authenticate(
            HOLDER,
            Proof::Certificate(Certified { role: Role::Admin, has_all_keys: true }),
            WallTime::ZERO,
        );
        check(found == expected, "recording a certificate changes no right", (&found, &expected))?;
    }
    client.reached("certificates-recorded").await;
    Ok(())
}

/// Returns every node's users, or `None` until all nodes have applied the entry at `index`.
fn users_of_each_node(world: &mut World, index: u64) -> Option<Vec<Users>> {
    let first = world.nodes.first();
    let mut all = Vec::new();
    for node in first.ids() {
        let machine = first.replica(node)?.machine();
        if machine.applied() < index {
            return None;
        }
        all.push(machine.service().users.clone());
    }
    Some(all)
}
