//! `raftdeck placement`: compares three ways to place many groups on nodes. It needs no cluster.

use raftdeck_placement::{Change, Comparison, compare};
use serde::Serialize;

use super::placement_text;
use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    failure::Failure,
};

/// The width of each scheme's column, in characters.
const COLUMN_WIDTH: usize = 22;

const NOTE: &str = "This is a calculation. Clusters use the table: see `raftdeck groups`.";

#[derive(Debug, clap::Args, Serialize)]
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

impl Execute for Placement {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, _: &Context) -> Result<Outcome, Failure> {
        let Placement { nodes, groups, replicas, zones } = *self;
        let schemes = compare(nodes, groups, replicas, zones).map_err(|refusal| Failure::Usage(refusal.to_string()))?;
        let moves = |change: &Change| Moves {
            moves: change.moves,
            minimum: change.minimum,
            imbalance: change.load.imbalance(),
        };
        let compared = schemes.each_ref().map(|Comparison { scheme, load, join, leave }| Scheme {
            name: scheme,
            replicas: &load.0,
            imbalance: load.imbalance(),
            join: moves(join),
            leave: leave.as_ref().map(moves),
        });
        Ok(Outcome::new(&Report { arguments: self, schemes: compared }, text(self, &schemes)))
    }
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    arguments: &'a Placement,
    schemes: [Scheme<'a>; 3],
}

#[derive(Serialize)]
struct Scheme<'a> {
    name: &'a str,
    replicas: &'a [usize],
    imbalance: f64,
    join: Moves,
    leave: Option<Moves>,
}

/// The effect of a node joining or leaving: how many replicas the scheme moves, the minimum number of moves that would
/// give the same distribution, and the resulting imbalance.
#[derive(Serialize)]
struct Moves {
    moves: usize,
    minimum: usize,
    imbalance: f64,
}

fn text(args: &Placement, schemes: &[Comparison; 3]) -> String {
    let Placement { nodes, groups, replicas, zones } = *args;
    let label = |node: usize| {
        let zone = if zones > 1 { format!("zone {}", node % zones + 1) } else { String::new() };
        format!("n{:<3}{zone}", node + 1)
    };
    let table = placement_text::text(
        schemes,
        (0..nodes).map(label),
        [&format!("n{}", nodes + 1), &format!("n{nodes}")],
        COLUMN_WIDTH,
    );
    format!("nodes {nodes}, groups {groups}, replicas {replicas}, zones {zones}\n\n{table}\n{NOTE}")
}
