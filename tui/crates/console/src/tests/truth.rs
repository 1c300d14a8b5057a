//! Holds what the console says of each entry against what the nodes do with it later, in every frame of a run.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_admin::scenario::library;
use raftdeck_cluster::world::{
    World,
    fact::{Fact, NodeMsg},
    log::entries::{EntryId, EntryState},
};
use raftdeck_scenario::statement::Scenario;
use raftdeck_shared::ids::{Index, Term};

use super::{look::Dice, simulation};
use crate::{io::simulator, style::theme::Fill, views::logs::cells};

/// How many of a log's newest entries we look at.
const NEWEST: u64 = 12;

/// What a run has shown, and what really happened.
#[derive(Default)]
struct Run {
    shown_lost: BTreeSet<EntryId>,
    shown_differing: BTreeSet<EntryId>,
    shown_committed: BTreeSet<EntryId>,
    /// Taken from the nodes' statuses, and not from the model.
    committed: BTreeMap<Index, BTreeSet<Term>>,
    /// The entries that a node replaced after they were shown as committed.
    overwritten: BTreeSet<EntryId>,
}

impl Run {
    fn play(scenario: Scenario, seed: u64) -> Run {
        let mut batches = simulator::start(&simulation::of_scenario(scenario, seed, String::new())).unwrap();
        let mut run = Run::default();
        let mut world = World::default();
        let mut held = BTreeMap::new();
        let mut positions = BTreeMap::new();
        while let Some(batch) = batches.blocking_recv() {
            assert!(batch.ending.as_ref().is_none_or(|ending| ending.ok), "seed {seed}: {:?}", batch.ending);
            let mut has_changed = false;
            for record in &batch.records {
                world.apply(record.at, &record.fact);
                let Fact::Node(slot, NodeMsg::Status(status) | NodeMsg::Snapshot(status)) = &record.fact else {
                    has_changed |= !matches!(record.fact, Fact::Node(_, NodeMsg::Sent(_)));
                    continue;
                };
                let position =
                    (status.term, status.role, status.leader, status.first, status.commit, status.durable, status.last);
                has_changed |= positions.insert(slot.0, position) != Some(position);
                for index in (status.last.saturating_sub(NEWEST) + 1..=status.last).map(Index) {
                    let Some(term) = status.tail.term_at(index) else { continue };
                    if index.0 <= status.commit {
                        run.committed.entry(index).or_default().insert(term);
                    }
                    let replaced = held.insert((slot.0, index), term).filter(|before| *before != term);
                    let replaced = replaced.map(|term| EntryId { term, index });
                    run.overwritten.extend(replaced.filter(|entry| run.shown_committed.contains(entry)));
                }
            }
            // Most frames only move timers and messages.
            if has_changed {
                run.look_at(&world);
            }
        }
        run
    }

    /// Notes the fill of each cell, and the state on which cards and captions rely.
    fn look_at(&mut self, world: &World) {
        let overview = world.overview();
        for node in &world.nodes {
            let last = node.last_status().map_or(0, |status| status.last);
            for entry in (last.saturating_sub(NEWEST) + 1..=last).filter_map(|index| node.entry_at(Index(index))) {
                let fill = cells::fill(world, &overview, node, entry);
                let state = world.entry_state(&overview, entry);
                if fill == Fill::Lost || matches!(state, Some(EntryState::Lost(_))) {
                    self.shown_lost.insert(entry);
                }
                if matches!(fill, Fill::Committed | Fill::JustCommitted)
                    || matches!(state, Some(EntryState::Committed(_)))
                {
                    self.shown_committed.insert(entry);
                }
                if fill == Fill::Differs {
                    self.shown_differing.insert(entry);
                }
            }
        }
    }

    /// Returns this run as it would be if every entry that differs from the leader's were struck out.
    fn with_differing_as_lost(mut self) -> Run {
        self.shown_lost.append(&mut self.shown_differing);
        self
    }

    fn untruths(&self) -> Vec<String> {
        let terms_at = |entry: &EntryId| self.committed.get(&entry.index).into_iter().flatten();
        let resurrected = self.shown_lost.iter().filter(|entry| terms_at(entry).any(|term| *term == entry.term));
        let outvoted = self.shown_committed.iter().filter(|entry| terms_at(entry).any(|term| *term != entry.term));
        let resurrected = resurrected.map(|entry| format!("{entry:?} was shown as lost, and committed"));
        let undone =
            outvoted.chain(&self.overwritten).map(|entry| format!("{entry:?} was shown as committed, and replaced"));
        resurrected.chain(undone).collect()
    }
}

/// Returns a run whose leaders change quickly, and often cannot pass on their entries.
fn random_faults(seed: u64) -> Scenario {
    let mut dice = Dice(seed);
    let nodes = if seed.is_multiple_of(2) { 3 } else { 5 };
    let mut text = format!("cluster {nodes} batch 1\nlead n1\nuntil equal\n");
    for _ in 0..8 {
        let one = dice.roll(1..=nodes);
        let other = one % nodes + 1;
        let rest = Vec::from_iter((1..=nodes).filter(|id| *id != one).map(|id| format!("n{id}"))).join(" ");
        let takeover = format!("timeout n{one} --no-pre-vote\nrun 20ms\ntimeout n{one} --no-pre-vote");
        let heal = if dice.roll(0..=2) == 0 { "" } else { "heal" };
        let fault = match dice.roll(0..=5) {
            0 | 1 => format!("{heal}\ncut n{one} -> {rest} entries\n{takeover}"),
            2 => format!("{heal}\n{takeover}"),
            3 => format!("{heal}\n{takeover}\nrun 20ms\ncut n{one}\nsubmit n{one}\ntimeout n{other} --no-pre-vote"),
            4 => format!("cut n{one} -> n{other}"),
            _ => format!("kill n{one}\nrun {}ms\nrestart n{one}", dice.roll(1..=100)),
        };
        text += &format!("{fault}\nrun 20ms\nsubmit n{one}\nrun {}ms\n", dice.roll(1..=60));
    }
    Scenario::parse(&(text + "heal\nrun 300ms\n")).unwrap()
}

#[test]
fn in_no_lesson_does_a_lost_entry_commit_or_a_committed_one_vanish() {
    let mut lost = 0;
    for entry in library::lessons().unwrap().into_iter().filter(|entry| !entry.needs_real_nodes()) {
        let run = Run::play(entry.scenario, 1);
        assert_eq!(run.untruths(), [""; 0], "{}", entry.name);
        assert!(!run.shown_committed.is_empty(), "{}", entry.name);
        lost += run.shown_lost.len();
    }
    assert!(lost > 0);
}

#[test]
fn under_random_faults_no_lost_entry_commits_and_no_committed_one_vanishes() {
    let [mut lost, mut caught] = [0; 2];
    for seed in 1..=200 {
        let run = Run::play(random_faults(seed), seed);
        assert_eq!(run.untruths(), [""; 0], "seed {seed}");
        lost += run.shown_lost.len();
        caught += usize::from(!run.with_differing_as_lost().untruths().is_empty());
    }
    assert!(lost > 100, "only {lost} entries were lost");
    assert!(caught > 5, "only {caught} runs would catch a rule that strikes out every differing entry");
}

#[test]
fn striking_out_every_differing_entry_is_wrong_in_figure_8() {
    let run = Run::play(library::find("figure-8").unwrap().scenario, 1);
    let entry = EntryId { term: Term(3), index: Index(4) };
    assert_eq!(run.with_differing_as_lost().untruths(), [format!("{entry:?} was shown as lost, and committed")]);
}
