//! Limits for injected faults, and descriptions of the faults and their measured effects.
//!
//! The possible faults are defined in `proto/faults.proto`. The node enforces the limits. The command line checks them
//! first as well, so that a fault for several nodes is injected on all of them or on none.

use std::{fmt::Write as _, time::Duration};

use raftdeck_types::duration::millis;

use crate::{
    ids::NodeId,
    wire::{FaultEffect, LinkFault, fault_spec::Fault},
};

/// How long a fault lasts if the request does not say. In a throwaway cluster, such a fault lasts until it is healed.
pub const TTL_DEFAULT: Duration = Duration::from_secs(60);

/// The `left_ms` of a fault that lasts until it is healed.
pub const UNTIL_HEALED: u64 = u64::MAX;

/// Maximum duration that a request can give to a fault.
pub const TTL_MAX: Duration = Duration::from_secs(600);

/// Maximum message delay, and maximum jitter.
pub const DELAY_MAX: Duration = Duration::from_secs(10);

/// Maximum stall of a single log write.
pub const STALL_MAX: Duration = TTL_MAX;

/// Maximum clock offset.
pub const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(600);

/// 100 % in parts per million, the unit used for fractions.
pub const WHOLE_PPM: u32 = 1_000_000;

/// Maximum length of a label, in bytes.
pub const LABEL_MAX: usize = 200;

/// Checks a fault's parameters against the limits.
///
/// # Errors
/// A parameter is out of range, or the fault would have no effect.
pub fn check(fault: &Fault) -> Result<(), String> {
    let check_limit = |what: &str, value: u64, max: u64, unit: &str| {
        if value > max { Err(format!("{what} is {value} {unit}, the limit is {max}")) } else { Ok(()) }
    };
    match fault {
        Fault::Link(link) => {
            let LinkFault { peer: _, delay_ms, jitter_ms, loss_ppm, duplicate_ppm, reorder_ppm, flap_ms } = *link;
            for (what, ms) in [("delay", delay_ms), ("jitter", jitter_ms)] {
                check_limit(what, ms.into(), millis(DELAY_MAX), "ms")?;
            }
            check_limit("flap period", flap_ms.into(), millis(TTL_MAX), "ms")?;
            let rates = [("loss", loss_ppm), ("duplicates", duplicate_ppm), ("reordering", reorder_ppm)];
            for (what, ppm) in rates {
                check_limit(what, ppm.into(), WHOLE_PPM.into(), "ppm")?;
            }
            let nothing = LinkFault { peer: link.peer, ..LinkFault::default() };
            if *link == nothing { Err("a link fault without any number does nothing".into()) } else { Ok(()) }
        }
        Fault::DiskStall(stall) if stall.write_ms == 0 => Err("a stall of 0 ms does nothing".into()),
        Fault::DiskStall(stall) => check_limit("stall", stall.write_ms.into(), millis(STALL_MAX), "ms"),
        Fault::Clock(clock) if clock.offset_ms == 0 => Err("a clock offset of 0 ms does nothing".into()),
        Fault::Clock(clock) => {
            check_limit("clock offset", clock.offset_ms.unsigned_abs(), millis(CLOCK_OFFSET_MAX), "ms")
        }
        Fault::Kill(_)
        | Fault::Cut(_)
        | Fault::OneWayCut(_)
        | Fault::Pause(_)
        | Fault::DiskFull(_)
        | Fault::LowDisk(_)
        | Fault::ElectionTimeout(_)
        | Fault::FailedFsync(_) => Ok(()),
    }
}

/// Returns the node at the other end of a link fault.
#[must_use]
pub fn peer(fault: &Fault) -> Option<u64> {
    match fault {
        Fault::Cut(cut) => Some(cut.peer),
        Fault::OneWayCut(cut) => Some(cut.peer),
        Fault::Link(link) => Some(link.peer),
        Fault::Kill(_)
        | Fault::Pause(_)
        | Fault::DiskStall(_)
        | Fault::DiskFull(_)
        | Fault::LowDisk(_)
        | Fault::FailedFsync(_)
        | Fault::ElectionTimeout(_)
        | Fault::Clock(_) => None,
    }
}

/// Returns the name of the fault's kind.
#[must_use]
pub fn kind(fault: &Fault) -> &'static str {
    match fault {
        Fault::Kill(_) => "kill",
        Fault::Cut(_) => "cut",
        Fault::OneWayCut(_) => "one-way cut",
        Fault::Link(_) => "link",
        Fault::Pause(_) => "pause",
        Fault::DiskStall(_) => "disk stall",
        Fault::DiskFull(_) => "disk full",
        Fault::LowDisk(_) => "low disk space",
        Fault::FailedFsync(_) => "failed fsync",
        Fault::Clock(_) => "clock",
        Fault::ElectionTimeout(_) => "election timeout",
    }
}

/// Describes a fault and its parameters.
#[must_use]
pub fn words(fault: &Fault) -> String {
    match fault {
        Fault::Link(link) => {
            let LinkFault { peer: _, delay_ms, jitter_ms, loss_ppm, duplicate_ppm, reorder_ppm, flap_ms } = *link;
            let flaps = (flap_ms > 0).then(|| format!("down and up every {}", duration(flap_ms.into())));
            let times = [("delay", delay_ms), ("jitter up to", jitter_ms)].into_iter().filter(|(_, ms)| *ms > 0);
            let rates = [("loss", loss_ppm), ("duplicates", duplicate_ppm), ("reordering", reorder_ppm)];
            let rates = rates.into_iter().filter(|(_, ppm)| *ppm > 0);
            let times = times.map(|(what, ms)| format!("{what} {ms} ms"));
            let rates = rates.map(|(what, ppm)| format!("{what} {}", percent(ppm)));
            flaps.into_iter().chain(times).chain(rates).collect::<Vec<_>>().join(", ")
        }
        Fault::DiskStall(stall) => format!("each log write delayed by {} ms", stall.write_ms),
        Fault::Clock(clock) => {
            let side = if clock.offset_ms < 0 { "behind" } else { "ahead" };
            format!("clock {} {side}", duration(clock.offset_ms.unsigned_abs()))
        }
        Fault::Cut(_) => "link cut".into(),
        Fault::OneWayCut(_) => "link cut one way".into(),
        Fault::Pause(_) => "frozen".into(),
        Fault::ElectionTimeout(timeout) if timeout.skips_pre_vote => "election begins now".into(),
        Fault::ElectionTimeout(_) => "election timeout expires now".into(),
        Fault::Kill(_) | Fault::DiskFull(_) | Fault::LowDisk(_) | Fault::FailedFsync(_) => kind(fault).to_owned(),
    }
}

/// Formats a duration in the largest unit that divides it: `50 ms`, `90 s`, `2 h`.
pub(crate) fn duration(ms: u64) -> String {
    let units = [(3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let whole = units.into_iter().find(|(unit_ms, _)| ms > 0 && ms.is_multiple_of(*unit_ms));
    let (unit_ms, unit) = whole.unwrap_or((1, "ms"));
    format!("{} {unit}", ms / unit_ms)
}

/// Describes the measured effect of a fault.
#[must_use]
pub fn effect(fault: &Fault, done: &FaultEffect) -> String {
    let ms = |ms: u64| format!("{ms} ms");
    match fault {
        Fault::Cut(_) | Fault::OneWayCut(_) if done.dropped > 0 => {
            format!("{} dropped", count(done.dropped, "message"))
        }
        Fault::Link(_) if done.messages > 0 => {
            let mut text = count(done.messages, "message");
            let counts = [(done.dropped, "dropped"), (done.duplicated, "doubled"), (done.reordered, "held back")];
            for (number, what) in counts.into_iter().filter(|(number, _)| *number > 0) {
                let _ = write!(text, ", {number} {what}"); // Writing to a String cannot fail.
            }
            if let Some(mean_us) = done.delayed_us.checked_div(done.delayed) {
                let _ = write!(
                    text,
                    ", {} delayed by {}.{} ms on average",
                    done.delayed,
                    mean_us / 1000,
                    mean_us / 100 % 10
                );
            }
            text
        }
        Fault::Pause(_) if done.stalls > 0 => format!("frozen for {}", ms(done.stalled_ms)),
        Fault::DiskStall(_) if done.stalls > 0 => {
            let all = ms(done.stalled_ms);
            let longest = ms(done.longest_stall_ms);
            format!("{} waited {all} in all, {longest} the longest", count(done.stalls, "write"))
        }
        Fault::Clock(_) | Fault::LowDisk(_) if done.readings > 0 => format!("read {}", count(done.readings, "time")),
        Fault::Kill(_)
        | Fault::Cut(_)
        | Fault::OneWayCut(_)
        | Fault::Link(_)
        | Fault::Pause(_)
        | Fault::DiskStall(_)
        | Fault::DiskFull(_)
        | Fault::LowDisk(_)
        | Fault::FailedFsync(_)
        | Fault::ElectionTimeout(_)
        | Fault::Clock(_) => "nothing yet".into(),
    }
}

/// The voters that a candidate asks a moment later, as `ElectionTimeoutFault.late_voters` has them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LateVoters(pub u64);

impl LateVoters {
    /// Deals the running `voters` out among the `candidates`, so that each candidate is the first to reach its share.
    /// With equal delays, the candidate that began first would otherwise get every vote.
    #[must_use]
    pub fn of(candidate: NodeId, candidates: &[NodeId], voters: &[NodeId]) -> LateVoters {
        let others = voters.iter().filter(|voter| !candidates.contains(voter));
        let of_rivals = others.zip(candidates.iter().cycle()).filter(|(_, first)| **first != candidate);
        let rivals = candidates.iter().filter(|rival| **rival != candidate);
        let late = of_rivals.map(|(voter, _)| voter).chain(rivals);
        LateVoters(late.fold(0, |bits, voter| bits | LateVoters::bit(*voter)))
    }

    #[must_use]
    pub fn contains(self, voter: NodeId) -> bool {
        self.0 & LateVoters::bit(voter) != 0
    }

    fn bit(voter: NodeId) -> u64 {
        1 << (voter.0 % u64::from(u64::BITS))
    }
}

fn count(number: u64, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// Formats parts per million as a percentage: `10 %`, `0.25 %`.
fn percent(ppm: u32) -> String {
    let whole = ppm / 10_000;
    let rest = ppm % 10_000;
    let rest = format!("{rest:04}");
    let rest = rest.trim_end_matches('0');
    if rest.is_empty() { format!("{whole} %") } else { format!("{whole}.{rest} %") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{ClockFault, CutFault, DiskStallFault, PauseFault};

    fn link(change: impl FnOnce(&mut LinkFault)) -> Fault {
        let mut link = LinkFault { peer: 2, ..LinkFault::default() };
        change(&mut link);
        Fault::Link(link)
    }

    #[test]
    fn every_number_has_a_limit() {
        let stall = |write_ms| Fault::DiskStall(DiskStallFault { write_ms });
        let clock = |offset_ms| Fault::Clock(ClockFault { offset_ms });
        let maximum = link(|l| {
            (l.delay_ms, l.jitter_ms) = (10_000, 10_000);
            (l.loss_ppm, l.duplicate_ppm, l.reorder_ppm) = (WHOLE_PPM, WHOLE_PPM, WHOLE_PPM);
        });
        for fault in [maximum, stall(600_000), clock(600_000), clock(-600_000), Fault::Pause(PauseFault {})] {
            assert_eq!(check(&fault), Ok(()), "{fault:?}");
        }
        for (fault, line) in [
            (link(|_| {}), "a link fault without any number does nothing"),
            (link(|l| l.delay_ms = 10_001), "delay is 10001 ms, the limit is 10000"),
            (link(|l| l.jitter_ms = 10_001), "jitter is 10001 ms, the limit is 10000"),
            (link(|l| l.loss_ppm = 1_000_001), "loss is 1000001 ppm, the limit is 1000000"),
            (link(|l| l.duplicate_ppm = u32::MAX), "duplicates is 4294967295 ppm, the limit is 1000000"),
            (link(|l| l.reorder_ppm = 1_000_001), "reordering is 1000001 ppm, the limit is 1000000"),
            (link(|l| l.flap_ms = 600_001), "flap period is 600001 ms, the limit is 600000"),
            (stall(0), "a stall of 0 ms does nothing"),
            (stall(600_001), "stall is 600001 ms, the limit is 600000"),
            (clock(0), "a clock offset of 0 ms does nothing"),
            (clock(i64::MIN), "clock offset is 9223372036854775808 ms, the limit is 600000"),
        ] {
            assert_eq!(check(&fault), Err(line.to_owned()), "{fault:?}");
        }
    }

    #[test]
    fn faults_and_effects_are_described_with_their_numbers() {
        let all = link(|l| {
            (l.delay_ms, l.jitter_ms, l.loss_ppm, l.duplicate_ppm, l.reorder_ppm) = (50, 10, 100_000, 2_500, 1);
        });
        assert_eq!(words(&all), "delay 50 ms, jitter up to 10 ms, loss 10 %, duplicates 0.25 %, reordering 0.0001 %");
        assert_eq!(words(&link(|l| (l.flap_ms, l.delay_ms) = (2_000, 5))), "down and up every 2 s, delay 5 ms");
        let done = FaultEffect { messages: 100, dropped: 10, delayed: 3, delayed_us: 150_900, ..Default::default() };
        assert_eq!(effect(&all, &done), "100 messages, 10 dropped, 3 delayed by 50.3 ms on average");
        let cut = Fault::Cut(CutFault { peer: 2 });
        assert_eq!((words(&cut), effect(&cut, &FaultEffect::default())), ("link cut".into(), "nothing yet".into()));
        assert_eq!(effect(&cut, &FaultEffect { dropped: 1, ..Default::default() }), "1 message dropped");
        let stalled = FaultEffect { stalls: 2, stalled_ms: 70, longest_stall_ms: 40, ..Default::default() };
        assert_eq!(effect(&Fault::Pause(PauseFault {}), &stalled), "frozen for 70 ms");
        let stall = Fault::DiskStall(DiskStallFault { write_ms: 40 });
        assert_eq!(words(&stall), "each log write delayed by 40 ms");
        assert_eq!(effect(&stall, &stalled), "2 writes waited 70 ms in all, 40 ms the longest");
        let clock = Fault::Clock(ClockFault { offset_ms: -5 });
        assert_eq!(words(&clock), "clock 5 ms behind");
        assert_eq!(effect(&clock, &FaultEffect { readings: 2, ..Default::default() }), "read 2 times");
    }

    #[test]
    fn each_candidate_asks_its_share_of_the_voters_first() {
        let voters = [1, 2, 3, 4].map(NodeId);
        let late = |candidate, candidates: &[NodeId]| {
            let late = LateVoters::of(NodeId(candidate), candidates, &voters);
            Vec::from_iter((1..=4).filter(|voter| late.contains(NodeId(*voter))))
        };
        assert_eq!([late(2, &voters[1..3]), late(3, &voters[1..3])], [[3, 4], [1, 2]]);
        assert_eq!(late(2, &voters[1..2]), [0; 0]);
    }
}
