//! `cut`: partitions the network, so that no messages pass between the sides.
//!
//! `n1,n2 / n3,n4,n5` cuts every link between the two sides, and none within a side. A single side is cut off from all
//! other nodes. A node that is on no side keeps all its links. We cut each link at both ends, or at one end if only
//! that one is reachable. A one-way cut is injected at the sender.

use std::collections::BTreeSet;

use clap::Args;
use raftdeck_cluster::{health::Disruption, snapshot::Snapshot};
use raftdeck_shared::{
    faults,
    ids::NodeId,
    wire::{CutFault, OneWayCutFault, fault_spec::Fault},
};
use raftdeck_text::{count, ms};
use serde::Serialize;

use super::timed::{FaultArgs, Faults, InjectedFault, Lifetime, Timed};
use crate::{
    command::{ForRows, SelectedRows, execute::Outcome, words},
    failure::Failure,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Cut {
    /// Sides of the cut, separated by `/`; each side is a comma-separated list of nodes
    #[arg(required = true, value_name = "NODE,..[ / NODE,..]")]
    sides: Vec<String>,
    /// Block only first -> second; the other direction still works
    #[arg(long)]
    one_way: bool,
}

impl Cut {
    /// Parses the sides, and checks that a one-way cut has exactly two of them.
    fn sides(&self, cluster: &Snapshot) -> Result<Sides, Failure> {
        let sides = Sides::parse(&self.sides, cluster)?;
        match sides.0.len() {
            sides @ 3.. if self.one_way => {
                Err(Failure::Usage(format!("a one-way cut is from one side to another, not between {sides} sides")))
            }
            _ => Ok(sides),
        }
    }
}

#[derive(Serialize)]
struct CutReport {
    cut: Vec<[String; 2]>,
    one_way: bool,
    for_ms: u64,
    effect: Vec<String>,
}

impl FaultArgs for Cut {
    fn confirmation_prompt(&self, cluster: &Snapshot) -> Result<String, Failure> {
        let sides = self.sides(cluster)?.0;
        let names: Vec<String> = sides.iter().map(|side| cluster.names(side, " ")).collect();
        Ok(match (&names[..], self.one_way) {
            ([a, b], true) => format!("Block messages from {a} to {b}? The other direction still works."),
            ([a, b], false) => format!("Cut {a} from {b}?"),
            (sides, _) => format!("Cut these sides from each other: {}?", sides.join(" / ")),
        })
    }

    fn faults(&self, cluster: &Snapshot) -> Result<Faults, Failure> {
        let sides = self.sides(cluster)?;
        // If any node on either side has faults disabled, refuse the whole cut.
        for node in sides.0.iter().flatten().filter_map(|id| cluster.by_id(*id)) {
            if node.status().is_some_and(|status| !status.faults_enabled) {
                node.check_faults()?;
            }
        }
        let answers = |node: NodeId| cluster.by_id(node).is_some_and(|node| node.answers());
        let mut faults = Vec::new();
        for (a, b) in sides.links() {
            let cut = |peer: NodeId| Fault::Cut(CutFault { peer: peer.0 });
            let ends = if self.one_way {
                vec![(a, Fault::OneWayCut(OneWayCutFault { peer: b.0 }))]
            } else {
                vec![(a, cut(b)), (b, cut(a))]
            };
            // Inject the cut at every end that we can reach. A single end is enough to block the link, but if we can
            // reach no end of some link, we refuse the whole cut.
            let before = faults.len();
            faults.extend(ends.into_iter().filter(|(node, _)| answers(*node)));
            if faults.len() == before {
                let a = cluster.name(a);
                let b = cluster.name(b);
                let ends = if self.one_way { format!("{a} is not") } else { format!("neither {a} nor {b} is") };
                return Err(format!("{ends} reachable: nothing was cut").into());
            }
        }
        Ok(faults)
    }

    /// Reports what each side can still do, instead of listing every fault.
    fn outcome(&self, cluster: &Snapshot, done: Vec<InjectedFault>, lifetime: Lifetime) -> Result<Outcome, Failure> {
        let sides = self.sides(cluster)?;
        // Either end is enough to cut a link, so a link stays open only if both ends have failed.
        let is_cut_at = |node: NodeId, peer: NodeId| {
            done.iter().any(|injected| injected.node == node && faults::peer(&injected.fault) == Some(peer.0))
        };
        let links = Vec::from_iter(sides.links().into_iter().filter(|(a, b)| is_cut_at(*a, *b) || is_cut_at(*b, *a)));
        let cut = Vec::from_iter(links.iter().map(|(a, b)| [cluster.name(*a), cluster.name(*b)]));
        let direction = match &sides.0[..] {
            [from, to] if self.one_way => {
                format!(" one way, from {} to {},", cluster.names(from, ","), cluster.names(to, ","))
            }
            _ => String::new(),
        };
        let effect = sides.effect(cluster, &links);
        let headline = format!("{} cut{direction} {}", count(cut.len(), "link"), lifetime.describe("heal"));
        let text = format!("{headline}\n{}", effect.join("\n"));
        let report = CutReport { cut, one_way: self.one_way, for_ms: ms(lifetime.duration()), effect };
        Ok(Outcome::new(&report, text))
    }

    fn nodes_mut(&mut self) -> Vec<&mut String> {
        self.sides.iter_mut().collect()
    }
}

impl ForRows for Timed<Cut> {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Timed::with_default_duration(Cut { sides: vec![selected_rows.nodes()?.join(",")], one_way: false }))
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&self.fault.sides, &[])
    }
}

/// The sides of a cut. There are at least two, none is empty, and no node appears twice.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Sides(Vec<Vec<NodeId>>);

impl Sides {
    /// Parses the arguments of `cut`.
    fn parse(words: &[String], cluster: &Snapshot) -> Result<Sides, String> {
        let text = words.join(" ");
        let mut sides: Vec<Vec<NodeId>> = Vec::new();
        for side in text.split('/') {
            let names = side.split([',', ' ']).filter(|name| !name.is_empty());
            let nodes = names.map(|name| cluster.id(name)).collect::<Result<Vec<_>, _>>()?;
            if nodes.is_empty() {
                return Err(format!("a side of {text:?} is empty: expected NODE,.. / NODE,.. or one NODE"));
            }
            sides.push(nodes);
        }
        // A single side is cut off from all other nodes, so those nodes form the second side.
        if let [only] = sides.as_slice() {
            let rest: Vec<NodeId> =
                cluster.nodes.iter().filter_map(|node| node.id).filter(|node| !only.contains(node)).collect();
            if rest.is_empty() {
                return Err(format!("{text:?} names every node: there is none left to cut it from"));
            }
            sides.push(rest);
        }
        let mut seen = Vec::new();
        for node in sides.iter().flatten() {
            if seen.contains(node) {
                return Err(format!("a node is named twice in {text:?}"));
            }
            seen.push(*node);
        }
        Ok(Sides(sides))
    }

    /// Returns every link between different sides, once.
    fn links(&self) -> Vec<(NodeId, NodeId)> {
        let mut links = Vec::new();
        for (index, side) in self.0.iter().enumerate() {
            for other in &self.0[index + 1..] {
                links.extend(side.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))));
            }
        }
        links
    }

    /// Describes whether each side has a quorum once `links` are cut, taking existing cuts into account.
    fn effect(&self, cluster: &Snapshot, links: &[(NodeId, NodeId)]) -> Vec<String> {
        let cuts = links.iter().map(|(a, b)| Disruption::Fault(*a, Fault::Cut(CutFault { peer: b.0 })));
        let health = cluster.health.after(&Vec::from_iter(cuts));
        let after = &health.first().network;
        let describe_side = |side: &Vec<NodeId>| {
            if health.has_several_groups() {
                let groups = cluster.group_names(|group| {
                    let after = &health.groups()[group.id.position()].network;
                    side.iter().any(|node| after.voters.contains(*node) && after.can_lead(*node))
                });
                return format!("{}: quorum in {}", cluster.names(side, ","), groups.as_deref().unwrap_or("no group"));
            }
            // Judge the side by its best-connected node. `share` counts the voters that this node still reaches.
            let best = after.best_of(&side.iter().copied().collect::<BTreeSet<_>>());
            let share = best.map(|node| after.reachable_votes(node)).unwrap_or_default();
            let verdict = if share.is_majority() { "quorum" } else { "no quorum" };
            format!("{}: {} of {} voters, {verdict}", cluster.names(side, ","), share.have, share.of)
        };
        let cut = self.0.concat();
        // Voters that are on no side keep all their links, and get a line of their own.
        let unaffected: Vec<NodeId> = after.voters.all().into_iter().filter(|id| !cut.contains(id)).collect();
        let mut lines = Vec::from_iter(self.0.iter().map(describe_side));
        if !unaffected.is_empty() {
            let verb = if unaffected.len() == 1 { "reaches" } else { "reach" };
            lines.push(format!("{} still {verb} every side", cluster.names(&unaffected, ",")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_test_support::statuses::healthy;

    use super::*;

    /// Nodes n1, n2, .. that all run and are connected.
    fn cluster(nodes: u64) -> Snapshot {
        crate::tests::snapshot(nodes, &healthy(nodes))
    }

    fn parse(words: &[&str]) -> Result<Vec<Vec<u64>>, String> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let sides = Sides::parse(&words, &cluster(5))?.0;
        Ok(sides.into_iter().map(|side| side.into_iter().map(|id| id.0).collect()).collect())
    }

    #[test]
    fn sides_are_parsed_with_and_without_spaces() {
        let two = Ok(vec![vec![1, 2], vec![3, 4, 5]]);
        for words in [&["n1,n2", "/", "n3,n4,n5"][..], &["n1,n2/n3,n4,n5"], &["n1,", "n2", "/n3", "n4,n5"]] {
            assert_eq!(parse(words), two, "{words:?}");
        }
        assert_eq!(parse(&["n4"]), Ok(vec![vec![4], vec![1, 2, 3, 5]]));
        assert_eq!(parse(&["n1/n2/n3"]), Ok(vec![vec![1], vec![2], vec![3]]));
    }

    #[test]
    fn an_invalid_cut_is_refused_with_the_reason() {
        for (words, error) in [
            (&["n1", "/"][..], "a side of \"n1 /\" is empty: expected NODE,.. / NODE,.. or one NODE"),
            (&["/"], "a side of \"/\" is empty: expected NODE,.. / NODE,.. or one NODE"),
            (&["n9"], "no node \"n9\": the cluster has n1, n2, n3, n4, n5"),
            (&["n1", "/", "n1"], "a node is named twice in \"n1 / n1\""),
            (&["n1,n2,n3,n4,n5"], "\"n1,n2,n3,n4,n5\" names every node: there is none left to cut it from"),
        ] {
            assert_eq!(parse(words).unwrap_err(), error);
        }
    }

    #[test]
    fn each_crossing_link_is_cut_once() {
        let sides = Sides([vec![1, 2], vec![3], vec![4]].map(|side| side.into_iter().map(NodeId).collect()).into());
        let links: Vec<(u64, u64)> = sides.links().into_iter().map(|(a, b)| (a.0, b.0)).collect();
        assert_eq!(links, [(1, 3), (2, 3), (1, 4), (2, 4), (3, 4)]);
    }

    fn effect(words: &str, cluster: &Snapshot) -> Vec<String> {
        let sides = Sides::parse(&[words.to_owned()], cluster).unwrap();
        sides.effect(cluster, &sides.links())
    }

    #[test]
    fn the_effect_counts_running_voters_that_can_be_reached() {
        let mut five = cluster(5);
        assert_eq!(
            effect("n1,n2 / n3,n4,n5", &five),
            ["n1,n2: 2 of 5 voters, no quorum", "n3,n4,n5: 3 of 5 voters, quorum"]
        );
        assert_eq!(
            effect("n1,n2 / n3,n4", &five),
            ["n1,n2: 3 of 5 voters, quorum", "n3,n4: 3 of 5 voters, quorum", "n5 still reaches every side"]
        );
        five.health = five.health.after(&[Disruption::Stop(NodeId(5))]);
        assert_eq!(effect("n1,n2 / n3,n4,n5", &five)[1], "n3,n4,n5: 2 of 5 voters, no quorum");
    }

    /// After `cut n1`, the nodes of `cut n1 n2` cannot reach each other.
    #[test]
    fn the_effect_includes_earlier_cuts() {
        let mut three = cluster(3);
        assert_eq!(effect("n1 n2", &three)[0], "n1,n2: 2 of 3 voters, quorum");
        let cuts = [2, 3].map(|peer| Disruption::Fault(NodeId(1), Fault::Cut(CutFault { peer })));
        three.health = three.health.after(&cuts);
        assert_eq!(effect("n1 n2", &three), ["n1,n2: 1 of 3 voters, no quorum", "n3: 1 of 3 voters, no quorum"]);
    }
}
