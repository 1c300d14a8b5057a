//! `heal`: ends injected faults early.
//!
//! Each node numbers its own faults, so a fault's id has the form `NODE:NUMBER`.

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::snapshot::{Node, Snapshot};
use serde::Serialize;

use crate::{
    command::{
        Adjustable, ForRows, SelectedRows,
        change::{Change, Risk, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
        words,
    },
    connect::one_node,
    failure::Failure,
    list::object::ObjectId,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Heal {
    /// Names of nodes, or fault ids as `faults` lists them
    #[arg(value_name = "NODE|ID")]
    what: Vec<String>,
}

impl Heal {
    /// Resolves the arguments to nodes, each with the ids of the faults to end. An empty list of ids means all faults.
    fn faults_by_node<'a>(&self, cluster: &'a Snapshot) -> Result<Vec<(&'a Node, Vec<u64>)>, String> {
        if self.what.is_empty() {
            return Ok(cluster.nodes.iter().map(|node| (node, Vec::new())).collect());
        }
        let mut named = Vec::new();
        for word in &self.what {
            // An unnamed node goes by its address, which also contains a colon, so prefer reading the word as a node.
            let id = word.rsplit_once(':').and_then(|(node, id)| Some((cluster.node(node).ok()?, id.parse().ok()?)));
            named.push(match (cluster.node(word), id) {
                (Ok(node), _) => (node, None),
                (Err(_), Some((node, id))) => (node, Some(id)),
                (Err(why), None) => return Err(why),
            });
        }
        // Group the arguments by node, so that we send each node a single request.
        let mut by_node = Vec::new();
        for node in &cluster.nodes {
            let ids = Vec::from_iter(named.iter().filter(|(other, _)| other.api == node.api).map(|(_, id)| *id));
            if ids.contains(&None) {
                // A node that is named without an id has all its faults healed.
                by_node.push((node, Vec::new()));
            } else if !ids.is_empty() {
                by_node.push((node, ids.into_iter().flatten().collect()));
            }
        }
        Ok(by_node)
    }
}

#[derive(Serialize)]
struct HealReport<'a> {
    healed: Vec<HealedNode<'a>>,
    unreachable: Vec<&'a str>,
}

impl HealReport<'_> {
    /// Names the nodes instead of counting their faults, because a single cut is a fault at each end of each link.
    fn sentence(&self) -> String {
        let nodes = Vec::from_iter(self.healed.iter().filter(|node| node.faults > 0).map(|node| node.node));
        let done =
            if nodes.is_empty() { "no fault to heal".to_owned() } else { format!("healed {}", nodes.join(", ")) };
        if self.unreachable.is_empty() { done } else { format!("{done}; cannot reach {}", self.unreachable.join(", ")) }
    }
}

#[derive(Serialize)]
struct HealedNode<'a> {
    node: &'a str,
    faults: usize,
}

impl Change for Heal {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Repair);
    const STATUSES: Statuses = Statuses::Required;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = ();
    /// The nodes, each with the ids of the faults to end. An empty list means all faults.
    type Plan = Vec<(Node, Vec<u64>)>;

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    async fn read(&self, _: &Context) -> Result<(), Failure> {
        Ok(())
    }

    fn plan(&self, cluster: &Snapshot, (): &()) -> Result<(Self::Plan, Preview), Failure> {
        let faults_by_node = self.faults_by_node(cluster)?;
        let unreachable = Vec::from_iter(faults_by_node.iter().filter_map(|(node, _)| node.check_reachable().err()));
        if let Some(first) = unreachable.first()
            && unreachable.len() == faults_by_node.len()
        {
            return Err(first.clone().into());
        }
        let what = if self.what.is_empty() { "all nodes".to_owned() } else { self.what.join(", ") };
        let after = "these injected faults have ended; killed nodes stay down";
        let mut preview = Preview::new(format!("Heal {what}?"), cluster.quorum(), after);
        // When healing all nodes, it is not a failure if some are unreachable.
        if !self.what.is_empty() {
            preview.partial_failure = unreachable.into_iter().next();
        }
        Ok((faults_by_node.into_iter().map(|(node, ids)| (node.clone(), ids)).collect(), preview))
    }

    async fn apply(&self, faults_by_node: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let answers = join_all(
            faults_by_node.iter().map(|(node, ids)| one_node::heal(&target.credentials, &node.api, ids.clone())),
        )
        .await;
        let mut healed = Vec::new();
        let mut unreachable = Vec::new();
        let mut failures = Vec::new();
        for ((node, _), answer) in faults_by_node.iter().zip(answers) {
            let name = &node.name;
            match answer {
                Ok(reply) => healed.push(HealedNode { node: name, faults: reply.healed.len() }),
                Err(status) if one_node::refused(&status) => {
                    failures.push(format!("{name}: {}", one_node::describe_status(&status)));
                }
                Err(status) if !self.what.is_empty() => {
                    failures.push(format!("{name} is not reachable: {}", one_node::describe_status(&status)));
                }
                Err(_) => unreachable.push(name.as_str()),
            }
        }
        if healed.is_empty() && !failures.is_empty() {
            return Err(failures.swap_remove(0).into());
        }
        let report = HealReport { healed, unreachable };
        let failed = (!failures.is_empty()).then(|| format!("only some nodes were healed; {}", failures.join("; ")));
        Ok(Outcome { failed, ..Outcome::new(&report, report.sentence()) })
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { nodes: self.what.iter_mut().collect(), ..Adjustable::default() }
    }
}

impl ForRows for Heal {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let id = |object: &ObjectId| match object {
            ObjectId::Fault { node, number } => Ok(format!("{}:{number}", selected_rows.name_of(*node)?)),
            _ => Err(selected_rows.expected("faults")),
        };
        Ok(Heal { what: selected_rows.objects.iter().map(id).collect::<Result<_, _>>()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&self.what, &[])
    }
}
