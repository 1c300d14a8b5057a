//! Formats a table that compares three schemes for placing replicas on nodes: a hash ring, rendezvous hashing, and a
//! placement table.

use raftdeck_placement::{Change, Comparison};

const BAR_LENGTH_MAX: usize = 16;

const LEGEND: &str = "\
imbalance: the replicas of the fullest node, divided by the mean
minimum: no fewer moves can give each node its new number of replicas
Ring and rendezvous show one draw: another hash function gives other figures.";

/// Formats a row for each node, followed by the effect of one node joining and of one node leaving. `nodes` yields the
/// row labels.
pub(super) fn text(
    schemes: &[Comparison; 3],
    nodes: impl Iterator<Item = String>,
    [joining_node, leaving_node]: [&str; 2],
    column_width: usize,
) -> String {
    let row = |label: &str, cell: &dyn Fn(&Comparison) -> String| {
        let [ring, rendezvous, table] = schemes.each_ref().map(cell);
        format!("{label:<13}{ring:<column_width$} {rendezvous:<column_width$} {table}").trim_end().to_owned() + "\n"
    };
    let mut text = row("replicas on", &|comparison| comparison.scheme.to_owned());
    // Draw one `#` per replica. If any node has more than `BAR_LENGTH_MAX` replicas, scale all bars down to fit.
    let maximum =
        schemes.iter().flat_map(|comparison| comparison.load.0.iter().copied()).fold(BAR_LENGTH_MAX, usize::max);
    let bar = |count: usize| format!("{count:>2} {}", "#".repeat((count * BAR_LENGTH_MAX).div_ceil(maximum)));
    for (node, label) in nodes.enumerate() {
        text += &row(&label, &|comparison| bar(comparison.load.0[node]));
    }
    text += &row("imbalance", &|comparison| format!("{:.2}", comparison.load.imbalance()));
    let change = |label: String, effect_of: fn(&Comparison) -> Option<&Change>| {
        let moves = |effect: &Change| format!("moves {}, minimum {}", effect.moves, effect.minimum);
        row(&label, &|comparison| effect_of(comparison).map_or("no spare node".into(), moves))
            + &row("imbalance", &|comparison| {
                effect_of(comparison).map_or("-".into(), |effect| format!("{:.2}", effect.load.imbalance()))
            })
    };
    let join = change(format!("{joining_node} joins"), |comparison| Some(&comparison.join));
    let leave = change(format!("{leaving_node} leaves"), |comparison| comparison.leave.as_ref());
    format!("{text}\n{join}\n{leave}\n{LEGEND}")
}
