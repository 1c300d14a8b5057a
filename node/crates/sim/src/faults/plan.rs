//! The plan that a seed chooses before its run: which kinds of fault occur, how often, and how bad the network is.
//!
//! Each seed enables only some of the faults (swarm testing, Groce et al. 2012). With all faults at once, a run would
//! never make enough progress to reach the rarer combinations.

use std::ops::RangeInclusive;

use raftdeck_replica::{group::LogCompaction, scheduler::Pacing};
use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::cluster::Timing;
use raftdeck_types::Millis;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::cluster::{Options, network::NetworkConditions};

/// A kind of fault or operator action. A *deaf* leader receives no messages, and a *mute* leader cannot send any. A
/// clock *flash* sets a clock far ahead for a moment. See `inject` for what each kind does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Kind {
    Crash,
    CrashAll,
    CrashLeader,
    Pause,
    PauseLeader,
    Cut,
    CutOneWay,
    CutLink,
    CutTraffic,
    IsolateLeader,
    DeafLeader,
    MuteLeader,
    HoldDisk,
    FailSync,
    FailWrite,
    FullDisk,
    CorruptDisk,
    CutFile,
    WipeDisk,
    LoseDisk,
    RestoreCopy,
    RollBack,
    ClockJump,
    ClockRate,
    ClockFlash,
    StepAllClocks,
    CrashWrongClock,
    Transfer,
    AddNode,
    RemoveNode,
    ReplaceVoters,
    Compact,
}

impl Kind {
    pub(crate) const ALL: [Kind; 31] = [
        Kind::Crash,
        Kind::CrashAll,
        Kind::CrashLeader,
        Kind::Pause,
        Kind::PauseLeader,
        Kind::Cut,
        Kind::CutOneWay,
        Kind::CutLink,
        Kind::CutTraffic,
        Kind::IsolateLeader,
        Kind::DeafLeader,
        Kind::MuteLeader,
        Kind::HoldDisk,
        Kind::FailSync,
        Kind::FailWrite,
        Kind::FullDisk,
        Kind::CorruptDisk,
        Kind::CutFile,
        Kind::WipeDisk,
        Kind::LoseDisk,
        Kind::ClockJump,
        Kind::ClockRate,
        Kind::ClockFlash,
        Kind::StepAllClocks,
        Kind::CrashWrongClock,
        Kind::Transfer,
        Kind::AddNode,
        Kind::RemoveNode,
        Kind::ReplaceVoters,
        Kind::Compact,
        Kind::RestoreCopy,
    ];

    pub(crate) fn action(self) -> ActionKind {
        match self {
            Kind::Crash
            | Kind::CrashAll
            | Kind::CrashWrongClock
            | Kind::CrashLeader
            | Kind::CorruptDisk
            | Kind::CutFile
            | Kind::WipeDisk
            | Kind::RestoreCopy
            | Kind::RollBack
            | Kind::LoseDisk => ActionKind::Kill,
            Kind::Pause
            | Kind::PauseLeader
            | Kind::Cut
            | Kind::CutOneWay
            | Kind::CutLink
            | Kind::CutTraffic
            | Kind::IsolateLeader
            | Kind::DeafLeader
            | Kind::MuteLeader
            | Kind::HoldDisk
            | Kind::FailSync
            | Kind::FailWrite
            | Kind::FullDisk
            | Kind::ClockJump
            | Kind::ClockFlash
            | Kind::StepAllClocks
            | Kind::ClockRate => ActionKind::Fault,
            Kind::Transfer | Kind::AddNode | Kind::RemoveNode | Kind::ReplaceVoters | Kind::Compact => {
                ActionKind::Request
            }
        }
    }

    /// Whether the fault targets the leader instead of a random node.
    pub(crate) fn targets_leader(self) -> bool {
        matches!(
            self,
            Kind::CrashLeader
                | Kind::PauseLeader
                | Kind::IsolateLeader
                | Kind::DeafLeader
                | Kind::MuteLeader
                | Kind::Transfer
        )
    }

    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}

/// Seeds the generator that decides on corrupt snapshots. It is separate from the main generator, so that it does not
/// change the behaviour of seeds that tests rely on.
const CORRUPTION_STREAM: u64 = 12 << 32;

/// Seeds the generator that decides on connection resets.
const RESET_STREAM: u64 = 13 << 32;

/// Seeds the generator that decides on forged messages.
const FORGERY_STREAM: u64 = 14 << 32;

/// One in this many seeds restores old copies of data directories. A random choice would change all other seeds.
const RESTORE_COPY_EVERY: u64 = 11;

/// In one of this many seeds, a third of the faults restore a node from a snapshot of its machine. Most such faults
/// only take the snapshots, or find that the group could not recover.
const ROLL_BACK_EVERY: u64 = 7;

/// The fraction of seeds in which half of the faults come from [`CLOCK_FAULTS`]. It takes several to mislead a group.
const CLOCK_HEAVY_FRACTION: f64 = 0.2;
const CLOCK_FAULTS: [Kind; 4] = [Kind::CrashWrongClock, Kind::ClockFlash, Kind::StepAllClocks, Kind::ClockFlash];

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The enabled kinds of fault. Listing a kind several times makes it more likely.
    pub(crate) kinds: Vec<Kind>,
    /// The mean time between two faults.
    pub(crate) every_us: u64,
    /// The fraction of steps that repair faults instead of injecting one.
    pub(crate) repairs: f64,
    pub(crate) conditions: NetworkConditions,
    pub(crate) disk_us: RangeInclusive<u64>,
    pub(crate) batch_entries_max: usize,
    pub(crate) round_us: u64,
    pub(crate) bound: bool,
    pub(crate) compaction: LogCompaction,
    /// The fraction of log truncations during which the node crashes. Truncations and crashes are both rare, so they
    /// would hardly ever coincide by chance.
    pub(crate) crash_truncating: f64,
    /// The fraction of snapshots that become corrupt after they were taken.
    pub(crate) corrupt_snapshots: f64,
    /// The fraction of faults that also reset the connections to a node, whether or not it is up.
    pub(crate) resets: f64,
    /// The fraction of faults that also send a forged message to a node.
    pub(crate) forgeries: f64,
    /// Whether the nodes write even small batches to segments.
    pub(crate) has_small_segments: bool,
}

impl Plan {
    /// Chooses a random plan.
    pub(crate) fn draw(rng: &mut StdRng, seed: u64) -> Plan {
        let enable_probability = rng.random_range(0.2..0.9);
        let is_drawn = |kind: &Kind| match kind {
            Kind::RestoreCopy => seed.is_multiple_of(RESTORE_COPY_EVERY),
            _ => rng.random_bool(enable_probability),
        };
        let mut kinds: Vec<Kind> = Kind::ALL.into_iter().filter(is_drawn).collect();
        if rng.random_bool(CLOCK_HEAVY_FRACTION) {
            kinds.extend(CLOCK_FAULTS.into_iter().cycle().take(kinds.len()));
        }
        if seed.is_multiple_of(ROLL_BACK_EVERY) {
            kinds.extend(std::iter::repeat_n(Kind::RollBack, kinds.len().div_ceil(2)));
        }
        let delay_max_us =
            if rng.random_bool(0.1) { rng.random_range(20_000..150_000) } else { rng.random_range(300..20_000) };
        let mut sometimes = |maximum: f64| if rng.random_bool(0.5) { rng.random_range(0.0..maximum) } else { 0.0 };
        let conditions = NetworkConditions {
            delay_us: 100..=delay_max_us,
            loss: sometimes(0.2),
            duplicate: sometimes(0.2),
            replay: sometimes(0.05),
        };
        Plan {
            kinds,
            every_us: rng.random_range(100_000..2_000_000),
            repairs: rng.random_range(0.3..0.6),
            conditions,
            disk_us: 50..=rng.random_range(200..30_000),
            batch_entries_max: [1, 2, 1024][rng.random_range(0..3)],
            round_us: if rng.random_bool(0.5) { rng.random_range(100..5_000) } else { 0 },
            bound: rng.random_bool(0.8),
            compaction: match rng.random_range(0..3) {
                0 => LogCompaction::new(3, 1 << 20).cold(),
                1 => LogCompaction::new(rng.random_range(10..100), 1 << 20).cold(),
                _ => LogCompaction::default(),
            },
            crash_truncating: if rng.random_bool(0.5) { rng.random_range(0.0..0.5) } else { 0.0 },
            corrupt_snapshots: Plan::draw_corruption(&mut StdRng::seed_from_u64(seed ^ CORRUPTION_STREAM)),
            resets: if StdRng::seed_from_u64(seed ^ RESET_STREAM).random_bool(0.5) { 0.5 } else { 0.0 },
            forgeries: if StdRng::seed_from_u64(seed ^ FORGERY_STREAM).random_bool(0.5) { 0.5 } else { 0.0 },
            has_small_segments: seed % 3 != 2,
        }
    }

    /// Whether the plan can set a wall clock to the wrong time.
    pub(crate) fn moves_clocks(&self) -> bool {
        self.kinds.iter().any(|kind| *kind == Kind::ClockJump || CLOCK_FAULTS.contains(kind))
    }

    /// Returns the cluster options for this plan.
    pub(crate) fn options(&self, nodes: u64, seed: u64) -> Options {
        Options {
            conditions: self.conditions.clone(),
            disk_us: self.disk_us.clone(),
            batch_entries_max: self.batch_entries_max,
            round_us: self.round_us,
            bound: self.bound,
            timing: Timing::default(),
            compaction: self.compaction,
            crash_truncating: self.crash_truncating,
            corrupt_snapshots: self.corrupt_snapshots,
            // Three in four seeds batch their work like a real server.
            pacing: Pacing {
                batches: !seed.is_multiple_of(4),
                write_every_ms: Millis(100),
                scrub_bytes_per_s: 2_000_000,
                ..Pacing::DEFAULT
            },
            is_state_instant: false,
            segment_bytes: self.has_small_segments.then_some(500..=8_000),
            ..Options::fault_free(nodes, seed)
        }
    }

    /// Returns the network conditions to use once the faults have ended.
    pub(crate) fn healed_network(&self) -> NetworkConditions {
        let delay_us = &self.conditions.delay_us;
        // Cap the delay. Elections are only reliable if the timeout is several times as long as a round trip.
        NetworkConditions {
            delay_us: *delay_us.start()..=(*delay_us.end()).min(20_000),
            ..NetworkConditions::fault_free()
        }
    }

    /// Chooses the fraction of corrupt snapshots, using the generator for [`CORRUPTION_STREAM`].
    fn draw_corruption(rng: &mut StdRng) -> f64 {
        if rng.random_bool(0.3) { rng.random_range(0.1..0.8) } else { 0.0 }
    }
}
