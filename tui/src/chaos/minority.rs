//! `chaos --broken-minority`: keeps a minority of nodes broken. Checks that the healthy majority keeps serving, and
//! that the broken nodes recover afterwards.
//!
//! To add a kind of fault, add a variant to [`Defect`]. Both the option and the random draw use its variants.
//!
//! After the workload we heal the faults, and the broken nodes must catch up by themselves while writes continue.
//! Finally we cut off the same number of healthy nodes, and each group must still acknowledge a write.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use clap::ValueEnum;
use futures_util::future::join_all;
use raftdeck_admin::{
    command::Command,
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
    launch::{ClusterDirectory, bit_flip::flip_jobs},
};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{client::KeyRange, groups::group_of_queue, ids::GroupId, wire::NewJob};
use raftdeck_text::{format_duration, now_ms};
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use tokio::time::sleep;

use super::{
    actions::retry,
    plan::{self, Kind},
};

/// How often to reinject the faults. They expire after a minute, so that they end even if this program is killed.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// The pause between two probes of a group.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of bits to flip in each file of a corrupt disk, per renewal.
const FLIPS_MAX: usize = 100;

/// A way in which a node stays broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Defect {
    FullDisk,
    HangingDisk,
    SlowDisk,
    CorruptDisk,
    SlowLink,
    OneWayLink,
}

impl Defect {
    fn kind(self) -> Kind {
        match self {
            Defect::FullDisk => Kind::FullDisk,
            Defect::HangingDisk => Kind::HangingDisk,
            Defect::SlowDisk => Kind::SlowDisk,
            Defect::CorruptDisk => Kind::CorruptDisk,
            Defect::SlowLink => Kind::SlowLink,
            Defect::OneWayLink => Kind::OneWayCut,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Minority {
    /// The defects to draw from. Empty means all of them.
    pub(super) defects: Vec<Defect>,
    /// Each group must acknowledge a write within this time.
    pub(super) max_outage: Duration,
    /// Whether this run created the cluster. If not, we must not corrupt its files.
    pub(super) is_throwaway: bool,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct MinorityFaults {
    pub(super) lasting: Vec<plan::PlannedFault>,
    /// Faults to inject on other nodes once the broken ones have recovered.
    pub(super) afterwards: Vec<plan::PlannedFault>,
}

impl Minority {
    /// Draws faults for as many nodes as every group can afford to lose, regardless of replica placement.
    pub(super) fn draw(&self, seed: u64, snapshot: &Snapshot) -> Result<MinorityFaults, Failure> {
        if !self.is_throwaway && self.defects.contains(&Defect::CorruptDisk) {
            return Err("--broken-minority corrupt-disk: expected a temporary cluster; add --nodes".into());
        }
        let nodes: Vec<String> = snapshot.nodes.iter().map(|row| row.name.clone()).collect();
        let leader = snapshot.selected_group().leader.map(|id| snapshot.name(id));
        let voters = snapshot.health.groups().iter().map(|group| group.network.voters.current.len()).min().unwrap_or(0);
        if voters < 3 {
            return Err(format!("--broken-minority: expected at least 3 voters in each group, found {voters}").into());
        }
        Ok(self.draw_among(seed, &nodes, leader.as_deref(), (voters.min(nodes.len()) - 1) / 2))
    }

    fn draw_among(&self, seed: u64, nodes: &[String], leader: Option<&str>, count: usize) -> MinorityFaults {
        let mut random = StdRng::seed_from_u64(seed);
        let mut order: Vec<&str> = nodes.iter().map(String::as_str).collect();
        order.shuffle(&mut random);
        // Move the leader to the front or the back, so that the seed alone decides whether the leader is broken.
        let hits_leader = random.random_bool(0.5);
        order.sort_by_key(|node| (Some(*node) == leader) != hits_leader);
        let (broken, healthy) = order.split_at(count);
        let defects = if self.defects.is_empty() { Defect::value_variants() } else { &self.defects };
        let defects =
            Vec::from_iter(defects.iter().filter(|defect| self.is_throwaway || **defect != Defect::CorruptDisk));
        let faults = broken.iter().map(|node| {
            let kind = defects.choose(&mut random).expect("there are defects").kind();
            plan::PlannedFault { kind, commands: plan::commands(kind, &[&[*node], healthy].concat(), &mut random) }
        });
        let cut = |node| plan::PlannedFault { kind: Kind::Cut, commands: vec![format!("cut {node} --for 1m")] };
        MinorityFaults { lasting: faults.collect(), afterwards: healthy.iter().take(count).map(cut).collect() }
    }

    /// Returns the command-line options that reproduce these settings.
    pub(super) fn options(&self) -> String {
        let values = self.defects.iter().filter_map(ValueEnum::to_possible_value);
        let names: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
        let kinds = if names.is_empty() { String::new() } else { format!(" {}", names.join(",")) };
        format!(" --broken-minority{kinds} --max-outage {}", format_duration(self.max_outage))
    }
}

/// Injects a fault, or extends it if it is already active.
pub(super) async fn inject(target: &Target, line: &str) -> Result<(), Failure> {
    if let Some(node) = line.strip_prefix(plan::FLIP) {
        let directory = ClusterDirectory::open(&target.local("a corrupt disk")?.dir)?;
        return Ok(flip_jobs(&directory.data_directory(directory.node(node)?), FLIPS_MAX).map(drop)?);
    }
    let command = Command::parse(line.split(' '))?;
    let injected = retry(2 * RENEW_INTERVAL, async || command.run(target).await?.complete()).await;
    injected.map_err(|why| format!("{line}: {}", why.message()).into())
}

/// Keeps renewing the faults until the future is dropped. Only returns if a renewal fails.
pub(super) async fn renew(target: &Target, faults: &[plan::PlannedFault]) -> Failure {
    loop {
        sleep(RENEW_INTERVAL).await;
        for line in faults.iter().flat_map(|fault| &fault.commands) {
            if let Err(why) = inject(target, line).await {
                return why;
            }
        }
    }
}

/// Detects outages by writing to each group, one request at a time. The main load can't do this, because it pauses
/// while jobs are unfinished.
#[derive(Default)]
pub(super) struct Probes {
    /// The longest time that a write took, including retries.
    pub(super) longest_outage: Cell<Duration>,
    pub(super) violations: RefCell<Vec<String>>,
}

impl Probes {
    /// Probes every group for `length`, and at least once. `queues` must have one queue per group that holds jobs.
    pub(super) async fn run(
        &self,
        target: &Target,
        groups: usize,
        queues: &[String],
        length: Duration,
        max_outage: Duration,
    ) -> Result<(), Failure> {
        let client = &target.client()?;
        let keys = &target.keys()?;
        let key = &format!("chaos-{}/probe", now_ms());
        let probes = GroupId::all(groups).map(|group| {
            let queue = queues.iter().find(|queue| group_of_queue(queue, groups) == group);
            self.probe(group, length, max_outage, async move || {
                if let Some(queue) = queue {
                    let job = NewJob { handler: "echo".into(), queue: queue.clone(), ..NewJob::default() };
                    client.submit(job, CALL_TIMEOUT).await?;
                } else {
                    keys.put(key.clone(), "").await?;
                    keys.delete(KeyRange::prefix(key.clone())).await?;
                }
                Ok(())
            })
        });
        join_all(probes).await;
        Ok(())
    }

    async fn probe(
        &self,
        group: GroupId,
        length: Duration,
        max_outage: Duration,
        write: impl AsyncFn() -> Result<(), Failure>,
    ) {
        let start = Instant::now();
        loop {
            let poll_start = Instant::now();
            let written = retry(max_outage, &write).await;
            let outage = poll_start.elapsed();
            self.longest_outage.set(self.longest_outage.get().max(outage));
            if written.is_err() || outage > max_outage {
                let why = written.err().map(|why| format!(": {}", why.message())).unwrap_or_default();
                let limit = format_duration(max_outage);
                let what =
                    format!("group {} has a healthy majority, but acknowledged no write for {limit}{why}", group.0);
                self.violations.borrow_mut().push(what);
                return;
            }
            if start.elapsed() >= length {
                return;
            }
            sleep(PROBE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_draw_every_defect_as_valid_commands() {
        let minority = Minority { defects: Vec::new(), max_outage: Duration::ZERO, is_throwaway: true };
        let nodes: Vec<String> = (1..=5).map(|id| format!("n{id}")).collect();
        let mut kinds = BTreeSet::new();
        for seed in 0..50 {
            let faults = minority.draw_among(seed, &nodes, Some("n1"), 2).lasting;
            assert_eq!(faults, minority.draw_among(seed, &nodes, Some("n1"), 2).lasting);
            assert_eq!(faults.len(), 2);
            for line in faults.iter().flat_map(|fault| &fault.commands).filter(|line| !line.starts_with(plan::FLIP)) {
                Command::parse(line.split(' ')).unwrap_or_else(|why| panic!("{line}: {why}"));
            }
            kinds.extend(faults.iter().map(|fault| fault.kind));
        }
        assert_eq!(kinds.len(), Defect::value_variants().len());
    }

    #[tokio::test]
    async fn a_group_that_refuses_writes_is_a_violation() {
        let probes = Probes::default();
        probes.probe(GroupId(2), Duration::MAX, Duration::from_millis(1), async || Err("no room".into())).await;
        assert_eq!(
            probes.violations.take(),
            ["group 2 has a healthy majority, but acknowledged no write for 1ms: no room"]
        );
    }
}
