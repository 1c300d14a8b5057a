//! Draws random faults from a seed. Each fault is represented by the command lines that inject it.
//!
//! A run consists of *rounds*, each of which injects some faults and then heals them. A round depends only on the seed,
//! the round number, the nodes and the leader, and not on earlier rounds.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

/// A set of faults that are active at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub faults: Vec<PlannedFault>,
    pub duration: Duration,
    /// How long to run without faults after the round.
    pub quiet_period: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlannedFault {
    pub kind: Kind,
    /// The command lines, without the leading `raftdeck` and without a duration.
    pub commands: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Kill,
    Cut,
    OneWayCut,
    SlowLink,
    FlappingLink,
    SlowDisk,
    Freeze,
    Clock,
    FullDisk,
    HangingDisk,
    CorruptDisk,
    NewDisk,
    DrainedDisks,
    Drain,
    Add,
    Remove,
}

/// An operator's action, such as replacing a disk. We pick its nodes when it runs, using the random number `choice`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Action {
    pub kind: Kind,
    pub choice: usize,
    /// When replacing a disk, keep the id file next to the data directory.
    pub keeps_id: bool,
    /// When removing a node, pick any node instead of the newest.
    pub removes_any_node: bool,
}

impl Kind {
    pub(super) const FAULTS: [Kind; 8] = [
        Kind::Kill,
        Kind::Cut,
        Kind::OneWayCut,
        Kind::SlowLink,
        Kind::FlappingLink,
        Kind::SlowDisk,
        Kind::Freeze,
        Kind::Clock,
    ];

    /// The faults that are only used for a broken minority.
    pub(super) const LASTING: [Kind; 3] = [Kind::FullDisk, Kind::HangingDisk, Kind::CorruptDisk];

    /// The actions, in the order in which they first occur.
    pub(super) const ACTIONS: [Kind; 5] = [Kind::DrainedDisks, Kind::NewDisk, Kind::Add, Kind::Remove, Kind::Drain];

    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Kill => "kill",
            Kind::Cut => "cut",
            Kind::OneWayCut => "one-way cut",
            Kind::SlowLink => "slow link",
            Kind::FlappingLink => "flapping link",
            Kind::SlowDisk => "slow disk",
            Kind::Freeze => "freeze",
            Kind::Clock => "clock",
            Kind::FullDisk => "full disk",
            Kind::HangingDisk => "hanging disk",
            Kind::CorruptDisk => "corrupt disk",
            Kind::NewDisk => "new disk",
            Kind::DrainedDisks => "drained disks",
            Kind::Drain => "drain",
            Kind::Add => "add",
            Kind::Remove => "remove",
        }
    }

    fn needs_link(self) -> bool {
        matches!(self, Kind::Cut | Kind::OneWayCut | Kind::SlowLink | Kind::FlappingLink)
    }
}

/// Draws a round. Nodes are only killed if `can_restart` says that we can start them again.
pub(super) fn draw(seed: u64, number: u64, nodes: &[String], leader: Option<&str>, can_restart: bool) -> Round {
    // Spread out the seeds with a large multiplier, so that neighbouring seeds do not share rounds.
    let mut random = StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(number));
    let mut order: Vec<&str> = nodes.iter().map(String::as_str).collect();
    order.shuffle(&mut random);
    // Half of the rounds are aimed at the leader.
    let at_leader = random.random_bool(0.5);
    if let Some(index) = order.iter().position(|node| at_leader && Some(*node) == leader) {
        order.swap(0, index);
    }
    let is_possible = |kind: &Kind| (can_restart || *kind != Kind::Kill) && (nodes.len() > 1 || !kind.needs_link());
    let mut kinds: Vec<Kind> = Kind::FAULTS.into_iter().filter(is_possible).collect();
    kinds.shuffle(&mut random);
    kinds.truncate(if random.random_bool(0.3) { 2 } else { 1 });
    // Order kills last, since we can't inject another fault on a dead node.
    kinds.sort_by(|a, b| b.cmp(a));
    let faults = kinds.into_iter().map(|kind| PlannedFault { kind, commands: commands(kind, &order, &mut random) });
    Round {
        faults: faults.collect(),
        duration: Duration::from_millis(random.random_range(1_000..8_000)),
        quiet_period: Duration::from_millis(random.random_range(2_000..5_000)),
    }
}

/// Draws the action for a round. Each cycle runs every kind once, followed by rounds with a random action or none.
pub(super) fn draw_action(seed: u64, number: u64) -> Option<Action> {
    // Invert the seed's bits, so that the actions are independent of the faults.
    let mut random = StdRng::seed_from_u64(!seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(number));
    let all = Kind::ACTIONS.len() as u64;
    // A cycle has `3 * all` rounds. After the first `all`, half of the draws are out of range, which means no action.
    let round_in_cycle = number % (3 * all);
    let index = if round_in_cycle < all { round_in_cycle } else { random.random_range(0..2 * all) };
    Some(Action {
        kind: *Kind::ACTIONS.get(index as usize)?,
        choice: random.random_range(0..1 << 16),
        keeps_id: random.random_bool(0.3),
        removes_any_node: random.random_bool(0.1),
    })
}

/// The prefix of the bit flip fault. Unlike the other faults, it is a scenario statement rather than a command.
pub(super) const FLIP: &str = "flip ";

/// Returns the command lines for a fault. The first node in `order` is the victim.
pub(super) fn commands(kind: Kind, order: &[&str], random: &mut StdRng) -> Vec<String> {
    let victim = order[0];
    let others = &order[1..];
    let peers = if random.random_bool(0.5) { others } else { &others[..others.len().min(1)] };
    let mut ms = |from: u32, to: u32| format!("{}ms", random.random_range(from..to));
    match kind {
        Kind::Kill => {
            // Sometimes kill several nodes, up to all of them, as in a power cut.
            let victims = if random.random_bool(0.25) { random.random_range(1..=order.len()) } else { 1 };
            order[..victims].iter().map(|node| format!("kill {node}")).collect()
        }
        Kind::Cut => {
            let side = if random.random_bool(0.5) { 1 } else { random.random_range(1..order.len()) };
            vec![format!("cut {} / {}", order[..side].join(","), order[side..].join(","))]
        }
        Kind::OneWayCut => {
            let from = victim.to_owned();
            let to = others.join(",");
            let (from, to) = if random.random_bool(0.5) { (from, to) } else { (to, from) };
            vec![format!("cut {from} / {to} --one-way")]
        }
        Kind::SlowLink => {
            let delay = ms(10, 300);
            let jitter = ms(1, 100);
            let loss = random.random_range(1..20);
            let link = |peer: &&str| format!("link {victim} {peer} --delay {delay} --jitter {jitter} --loss {loss}%");
            peers.iter().map(link).collect()
        }
        Kind::FlappingLink => {
            let period = ms(200, 3_000);
            peers.iter().map(|peer| format!("link {victim} {peer} --flap {period}")).collect()
        }
        Kind::SlowDisk => vec![format!("disk {victim} --stall {}", ms(20, 1_500))],
        // Don't use `--full`. The node would exit, which tests the others no more than a kill does.
        Kind::FullDisk => vec![format!("disk {victim} --low")],
        Kind::HangingDisk => vec![format!("disk {victim} --stall 10m")],
        Kind::CorruptDisk => vec![format!("{FLIP}{victim}")],
        Kind::Freeze => vec![format!("freeze {victim}")],
        Kind::Clock => {
            let sign = if random.random_bool(0.5) { "-" } else { "" };
            vec![format!("clock {victim} --offset {sign}{}s", random.random_range(3..90))]
        }
        Kind::NewDisk | Kind::DrainedDisks | Kind::Drain | Kind::Add | Kind::Remove => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use raftdeck_admin::command::Command;

    use super::*;

    fn nodes(count: usize) -> Vec<String> {
        (1..=count).map(|id| format!("n{id}")).collect()
    }

    #[test]
    fn every_drawn_command_is_valid_and_a_seed_repeats_it() {
        let mut kinds = BTreeSet::new();
        for seed in 0..50 {
            for (number, count) in (0..10).flat_map(|number| [1, 3, 5].map(|count| (number, count))) {
                let round = draw(seed, number, &nodes(count), Some("n1"), true);
                assert_eq!(round, draw(seed, number, &nodes(count), Some("n1"), true));
                for line in round.faults.iter().flat_map(|fault| &fault.commands) {
                    Command::parse(line.split(' ')).unwrap_or_else(|why| panic!("{line}: {why}"));
                }
                kinds.extend(round.faults.iter().map(|fault| fault.kind));
            }
        }
        assert_eq!(kinds, Kind::FAULTS.into());
    }

    #[test]
    fn each_act_has_its_turn_and_some_rounds_have_none() {
        let kinds: Vec<Option<Kind>> = (0..100).map(|number| Some(draw_action(7, number)?.kind)).collect();
        assert_eq!(kinds[..5], Kind::ACTIONS.map(Some));
        assert!(kinds.contains(&None));
    }

    #[test]
    fn nodes_that_cannot_be_restarted_are_not_killed() {
        let rounds = (0..200).map(|number| draw(1, number, &nodes(3), None, false));
        assert!(rounds.flat_map(|round| round.faults).all(|fault| fault.kind != Kind::Kill));
    }
}
