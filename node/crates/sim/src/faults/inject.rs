//! Injects a single random fault. The random choices depend only on the seed and the fault's number, so that skipping
//! one fault does not change the others.

use std::ops::Range;

use raftdeck_raft::NodeId;
use raftdeck_replica::{
    group::Change,
    storage::{STATE, segments::DIRECTORY},
};
use raftdeck_scenario::messages::{Forgery, Traffic};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use super::plan::{Kind, Plan};
use crate::{
    cluster::{Cluster, Control},
    disk::{
        corruption, segments,
        vfs::{Drive, Operation},
    },
    violation::Violation,
};

/// Maximum number of nodes.
const NODES_MAX: u64 = 9;

/// How far ahead to set a clock that should be obviously wrong.
const AHEAD_MS: Range<i64> = 60_000..172_800_000;

/// The result of [`inject`].
pub(crate) enum Injected {
    Fault(Kind, NodeId),
    Repaired,
    Nothing,
}

/// Injects the fault with the given number. Some numbers repair existing faults instead.
pub(crate) fn inject(cluster: &mut Cluster, plan: &Plan, seed: u64, number: u32) -> Result<Injected, Violation> {
    inject_at(cluster, plan, (seed, number), cluster.leader(), Cluster::may_damage)
}

/// Like [`inject`], but the caller chooses the leader and which disks may be damaged. This allows the same fault to be
/// injected into every group that runs on the same nodes.
pub(crate) fn inject_at(
    cluster: &mut Cluster,
    plan: &Plan,
    (seed, number): (u64, u32),
    leader: Option<NodeId>,
    may_damage: impl Fn(&Cluster, NodeId) -> bool,
) -> Result<Injected, Violation> {
    // The salts are arbitrary. Each one gives an independent stream of random numbers for this fault.
    let rng_with_salt = |salt: u64| StdRng::seed_from_u64(seed ^ (u64::from(number) << 32) ^ salt);
    let rng = &mut rng_with_salt(0x5eed);
    if rng.random_bool(plan.repairs) || plan.kinds.is_empty() {
        return repair(cluster, rng).map(|()| Injected::Repaired);
    }
    let kind = *plan.kinds.iter().choose(rng).expect("there are kinds");
    let ids = cluster.ids();
    let random_node = *ids.iter().choose(rng).expect("a cluster has nodes");
    let leader = leader.unwrap_or(random_node);
    let others = || ids.iter().copied().filter(move |id| *id != leader);
    // Connection resets and forged messages come on top of the main fault, and use their own generators.
    let resets = &mut rng_with_salt(0x7e5e7);
    if resets.random_bool(plan.resets) {
        cluster.reset(if resets.random_bool(0.5) { leader } else { random_node });
    }
    let forgeries = &mut rng_with_salt(0xf09e);
    if forgeries.random_bool(plan.forgeries)
        && let Some(from) = others().choose(forgeries)
    {
        let forgery = [Forgery::Term, Forgery::Entry, Forgery::Garbage][forgeries.random_range(0..3)];
        let to = if from == random_node { leader } else { random_node };
        cluster.forge(from, to, forgery)?;
    }
    let target = if kind.targets_leader() { leader } else { random_node };
    match kind {
        Kind::Crash => cluster.crash(random_node),
        Kind::CrashAll => ids.iter().for_each(|id| cluster.crash(*id)),
        Kind::CrashLeader => cluster.crash(leader),
        Kind::Pause => cluster.pause(random_node),
        Kind::PauseLeader => cluster.pause(leader),
        Kind::HoldDisk => cluster.hold_disk(random_node),
        Kind::FailSync => {
            with_drive(cluster, random_node, |drive| drive.fail_nth(Operation::Sync, rng.random_range(1..6)));
        }
        Kind::FailWrite => {
            with_drive(cluster, random_node, |drive| drive.fail_nth(Operation::Write, rng.random_range(1..12)));
        }
        Kind::FullDisk => {
            with_drive(cluster, random_node, |drive| drive.limit(Some(rng.random_range(100_000..400_000))));
        }
        Kind::CorruptDisk | Kind::CutFile | Kind::WipeDisk | Kind::LoseDisk => {
            if !may_damage(cluster, random_node) {
                return Ok(Injected::Nothing);
            }
            damage(cluster, kind, random_node, rng);
        }
        Kind::RestoreCopy if may_damage(cluster, random_node) => cluster.restore_old_copy(random_node),
        Kind::RestoreCopy => return Ok(Injected::Nothing),
        Kind::RollBack => {
            ids.iter().for_each(|id| cluster.take_machine_snapshot(*id));
            let restorable = ids.iter().filter(|id| cluster.is_snapshot_outlived(**id) && may_damage(cluster, **id));
            let Some(&node) = restorable.choose(rng) else { return Ok(Injected::Nothing) };
            cluster.restore_machine_snapshot(node);
            return Ok(Injected::Fault(kind, node));
        }
        Kind::IsolateLeader => others().for_each(|id| cluster.cut(leader, id)),
        Kind::DeafLeader => others().for_each(|id| cluster.cut_one_way(id, leader, Traffic::All)),
        Kind::MuteLeader => others().for_each(|id| cluster.cut_one_way(leader, id, Traffic::All)),
        Kind::CutLink => {
            let other = others().choose(rng).unwrap_or(random_node);
            cluster.cut(random_node, other);
        }
        Kind::CutTraffic => {
            let traffic = if rng.random_bool(0.5) { Traffic::Votes } else { Traffic::Entries };
            for id in &ids {
                cluster.cut_one_way(random_node, *id, traffic);
                cluster.cut_one_way(*id, random_node, traffic);
            }
        }
        Kind::Cut | Kind::CutOneWay => {
            // Split the nodes into two random sides, and cut the links from `left` to the other side.
            let left: Vec<NodeId> = ids.iter().copied().filter(|_| rng.random_bool(0.5)).collect();
            for (from, to) in left.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to))) {
                match (left.contains(&to), kind) {
                    (true, _) => {}
                    (false, Kind::Cut) => cluster.cut(from, to),
                    (false, _) => cluster.cut_one_way(from, to, Traffic::All),
                }
            }
        }
        Kind::ClockJump => {
            let ahead_ms = [-3_600_000, -5_000, 5_000, rng.random_range(AHEAD_MS)][rng.random_range(0..4)];
            cluster.set_clock(random_node, 100, ahead_ms);
        }
        Kind::StepAllClocks => {
            cluster.step_clocks([-3_600_000, -3_000, 700, 3_000, 60_000, 7_200_000][rng.random_range(0..6)]);
        }
        Kind::ClockFlash => cluster.flash_clock(random_node, rng.random_range(AHEAD_MS), false),
        Kind::CrashWrongClock => {
            // Pick just under a majority: one more wrong clock would be enough to move log time.
            let minority = others().sample(rng, ids.len() / 2);
            minority.iter().for_each(|node| cluster.flash_clock(*node, rng.random_range(AHEAD_MS), true));
            return Ok(minority.first().map_or(Injected::Nothing, |node| Injected::Fault(kind, *node)));
        }
        Kind::ClockRate => cluster.set_clock(random_node, rng.random_range(80..125), 0),
        Kind::Transfer => {
            cluster.control(leader, Control::Transfer(random_node))?;
        }
        Kind::Compact => {
            cluster.control(random_node, Control::Compact)?;
        }
        Kind::AddNode | Kind::RemoveNode | Kind::ReplaceVoters => return change_membership(cluster, kind, leader, rng),
    }
    Ok(Injected::Fault(kind, target))
}

/// Runs `work` on a node's drive, if the node exists.
fn with_drive(cluster: &Cluster, node: NodeId, work: impl FnOnce(&Drive)) {
    if let Some(drive) = cluster.drive(node) {
        work(drive);
    }
}

/// Crashes a node and damages its disk. The node finds the damage when it starts, or when it reads the affected part.
fn damage(cluster: &mut Cluster, kind: Kind, node: NodeId, rng: &mut StdRng) {
    let Some(drive) = cluster.damage(node, matches!(kind, Kind::CorruptDisk | Kind::CutFile)) else { return };
    let mut files: Vec<(String, usize)> =
        drive.save().into_iter().map(|(name, bytes)| (name, bytes.len())).filter(|(_, len)| *len > 0).collect();
    // There may be hundreds of segments, and the other files must get their share of the damage.
    if files.iter().any(|(name, _)| name.starts_with(DIRECTORY)) && rng.random_bool(0.6) {
        files.retain(|(name, _)| !name.starts_with(DIRECTORY));
    }
    let Some((name, len)) = files.into_iter().choose(rng) else { return };
    match kind {
        Kind::CorruptDisk if name == STATE => corruption::flip_used_bit(drive, rng),
        Kind::CorruptDisk => {
            drive.flip(&name, rng.random_range(0..len), rng.random_range(0..8));
        }
        Kind::CutFile if name.starts_with(DIRECTORY) && rng.random_bool(0.5) => segments::lose(drive, &name, rng),
        Kind::CutFile => drive.shorten(&name, rng.random_range(0..len)),
        Kind::WipeDisk => drive.wipe(),
        _ => drive.lose(),
    }
}

/// Asks the leader for a random membership change.
fn change_membership(
    cluster: &mut Cluster,
    kind: Kind,
    leader: NodeId,
    rng: &mut StdRng,
) -> Result<Injected, Violation> {
    let Some(membership) = cluster.replica(leader).map(|r| r.raft().membership().clone()) else {
        return Ok(Injected::Nothing);
    };
    let change = match kind {
        Kind::AddNode => {
            let outside = (1..=NODES_MAX).map(NodeId).filter(|id| !membership.contains(*id));
            let Some(node) = outside.choose(rng) else { return Ok(Injected::Nothing) };
            cluster.join(node)?;
            Change::Add { node, address: Vec::new().into(), promote: rng.random_bool(0.8) }
        }
        Kind::RemoveNode => {
            let Some(node) = membership.members().into_iter().choose(rng) else { return Ok(Injected::Nothing) };
            if membership.voters.len() <= 3 && membership.voters.contains(&node) {
                return Ok(Injected::Nothing);
            }
            Change::Remove { node }
        }
        _ => {
            let voters: Vec<NodeId> = membership.members().into_iter().filter(|_| rng.random_bool(0.7)).collect();
            if voters.len() < 3 {
                return Ok(Injected::Nothing);
            }
            Change::Voters(voters)
        }
    };
    cluster.control(leader, Control::Change(change))?;
    Ok(Injected::Fault(kind, leader))
}

/// Repairs the network and each node, each with a probability of one half.
fn repair(cluster: &mut Cluster, rng: &mut StdRng) -> Result<(), Violation> {
    if rng.random_bool(0.5) {
        cluster.heal();
    }
    for id in cluster.ids() {
        if rng.random_bool(0.5) {
            repair_node(cluster, id)?;
        }
    }
    Ok(())
}

/// Repairs all faults on a node, except those of its clock.
pub(crate) fn repair_node(cluster: &mut Cluster, id: NodeId) -> Result<(), Violation> {
    with_drive(cluster, id, |drive| drive.limit(None));
    cluster.release_disk(id);
    cluster.resume(id)?;
    cluster.start(id)
}
