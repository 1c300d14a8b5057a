//! `raftdeck placement`: compares three ways to place many groups on nodes. It needs no cluster.

use raftdeck_placement::{Change, Comparison, compare};
use serde_json::json;

use super::Out;
use crate::failure::Failure;

/// The length of the longest bar.
const BAR: usize = 16;

const LEGEND: &str = "\
imbalance: the replicas of the fullest node, divided by the mean
minimum: no fewer moves can give each node its new number of replicas
Ring and rendezvous show one draw: another hash function gives other figures.
This is a calculation. Clusters use the table: see `raftdeck groups`.";

#[derive(Debug, clap::Args)]
pub struct Placement {
    /// Number of nodes, 1 to 50
    #[arg(long, value_name = "N", default_value_t = 8, allow_negative_numbers = true)]
    nodes: usize,
    /// Number of Raft groups, 1 to 64
    #[arg(long, value_name = "G", default_value_t = 16, allow_negative_numbers = true)]
    groups: usize,
    /// Replicas of each group, 1 to 9
    #[arg(long, value_name = "R", default_value_t = 3, allow_negative_numbers = true)]
    replicas: usize,
    /// Number of zones; nodes are assigned to them in turn, and each group spreads over them
    #[arg(long, value_name = "Z", default_value_t = 1, allow_negative_numbers = true)]
    zones: usize,
}

pub fn run(args: &Placement, out: Out) -> Result<(), Failure> {
    let Placement { nodes, groups, replicas, zones } = *args;
    let schemes = compare(nodes, groups, replicas, zones).map_err(|refusal| Failure::Usage(refusal.to_string()))?;
    let change = |c: &Change| json!({"moves": c.moves, "minimum": c.minimum, "imbalance": c.load.imbalance()});
    let values = schemes.each_ref().map(|Comparison { scheme, load, join, leave }| {
        json!({
            "name": scheme, "replicas": load.0, "imbalance": load.imbalance(),
            "join": change(join), "leave": leave.as_ref().map(change),
        })
    });
    let value = json!({"nodes": nodes, "groups": groups, "replicas": replicas, "zones": zones, "schemes": values});
    out.print(&value, || text(args, &schemes))
}

fn text(args: &Placement, schemes: &[Comparison; 3]) -> String {
    let Placement { nodes, groups, replicas, zones } = *args;
    let row = |label: &str, cell: &dyn Fn(&Comparison) -> String| {
        let [ring, rendezvous, table] = schemes.each_ref().map(cell);
        format!("{label:<13}{ring:<22} {rendezvous:<22} {table}").trim_end().to_owned() + "\n"
    };
    let mut text = format!("nodes {nodes}, groups {groups}, replicas {replicas}, zones {zones}\n\n");
    text += &row("replicas on", &|s| s.scheme.to_owned());
    let most = schemes.iter().flat_map(|s| s.load.0.iter().copied()).fold(BAR, usize::max);
    let bar = |count: usize| format!("{count:>2} {}", "#".repeat((count * BAR).div_ceil(most)));
    for node in 0..nodes {
        let zone = if zones > 1 { format!("zone {}", node % zones + 1) } else { String::new() };
        text += &row(&format!("n{:<3}{zone}", node + 1), &|s| bar(s.load.0[node]));
    }
    text += &row("imbalance", &|s| format!("{:.2}", s.load.imbalance()));
    let change = |label: String, of: fn(&Comparison) -> Option<&Change>| {
        let moves = |c: &Change| format!("moves {}, minimum {}", c.moves, c.minimum);
        row(&label, &|s| of(s).map_or("no spare node".into(), moves))
            + &row("imbalance", &|s| of(s).map_or("-".into(), |c| format!("{:.2}", c.load.imbalance())))
    };
    let join = change(format!("n{} joins", nodes + 1), |s| Some(&s.join));
    let leave = change(format!("n{nodes} leaves"), |s| s.leave.as_ref());
    format!("{text}\n{join}\n{leave}\n{LEGEND}")
}
