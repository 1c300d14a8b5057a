//! Formats a table that compares three schemes for placing replicas on nodes: a hash ring, rendezvous hashing, and a
//! placement table.

use raftdeck_placement::{Change, Comparison};

/// The length of the longest bar.
const BAR: usize = 16;

const LEGEND: &str = "\
imbalance: the replicas of the fullest node, divided by the mean
minimum: no fewer moves can give each node its new number of replicas
Ring and rendezvous show one draw: another hash function gives other figures.";

/// Formats a row for each node, followed by the effect of one node joining and of one node leaving. `nodes` yields the
/// row labels, `joins` and `leaves` name those two nodes, and `column` is the width of a scheme's column.
pub fn text(
    schemes: &[Comparison; 3],
    nodes: impl Iterator<Item = String>,
    [joins, leaves]: [&str; 2],
    column: usize,
) -> String {
    let row = |label: &str, cell: &dyn Fn(&Comparison) -> String| {
        let [ring, rendezvous, table] = schemes.each_ref().map(cell);
        format!("{label:<13}{ring:<column$} {rendezvous:<column$} {table}").trim_end().to_owned() + "\n"
    };
    let mut text = row("replicas on", &|s| s.scheme.to_owned());
    // Draw one `#` per replica. If any node has more than `BAR` replicas, scale all bars down to fit.
    let maximum = schemes.iter().flat_map(|s| s.load.0.iter().copied()).fold(BAR, usize::max);
    let bar = |count: usize| format!("{count:>2} {}", "#".repeat((count * BAR).div_ceil(maximum)));
    for (node, label) in nodes.enumerate() {
        text += &row(&label, &|s| bar(s.load.0[node]));
    }
    text += &row("imbalance", &|s| format!("{:.2}", s.load.imbalance()));
    let change = |label: String, of: fn(&Comparison) -> Option<&Change>| {
        let moves = |c: &Change| format!("moves {}, minimum {}", c.moves, c.minimum);
        row(&label, &|s| of(s).map_or("no spare node".into(), moves))
            + &row("imbalance", &|s| of(s).map_or("-".into(), |c| format!("{:.2}", c.load.imbalance())))
    };
    let join = change(format!("{joins} joins"), |s| Some(&s.join));
    let leave = change(format!("{leaves} leaves"), |s| s.leave.as_ref());
    format!("{text}\n{join}\n{leave}\n{LEGEND}")
}
