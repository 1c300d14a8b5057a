//! Builds the initial placement table of a new cluster.

use std::collections::BTreeMap;

use raftdeck_raft::{NodeId, Term};

use crate::{Epoch, Group, Node, Observed, Refusal, State, Table, Zone, goal, table::check_range};

const MAX_GROUPS: usize = 64;
const MAX_REPLICAS: usize = 9;

impl Table {
    /// Places the groups of a new cluster.
    pub fn new(nodes: &BTreeMap<NodeId, Zone>, groups: usize, replicas: usize) -> Result<Table, Refusal> {
        check_range("groups", groups, MAX_GROUPS)?;
        if replicas > nodes.len() {
            return Err(Refusal::TooFewNodes { what: "replicas", value: replicas, nodes: nodes.len() });
        }
        check_range("replicas", replicas, MAX_REPLICAS.min(nodes.len()))?;
        let nodes =
            nodes.iter().map(|(&id, &zone)| (id, Node { zone, state: State::Active })).collect::<BTreeMap<_, _>>();
        let mut table =
            Table { nodes, groups: BTreeMap::new(), founders: BTreeMap::new(), epoch: Epoch(0), term: Term(0) };
        table.founders = goal::initial(&table, groups, replicas);
        // Give each group a provisional leader, because `goal::leaders::balanced` needs complete rows to balance the leaders.
        for (id, replicas) in table.founders.clone() {
            let leader = *replicas.first().expect("a group has a replica");
            table.groups.insert(id, Group { replicas, leader, moving: None, is_pinned: false, epoch: table.epoch });
        }
        let leaders = goal::leaders::balanced(&table, &Observed::default());
        table.groups.iter_mut().for_each(|(id, group)| group.leader = leaders[id]);
        Ok(table)
    }
}
