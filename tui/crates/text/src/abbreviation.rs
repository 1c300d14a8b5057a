//! Shortens a name for display, while keeping it distinct from the names next to it.

use std::collections::BTreeSet;

use super::cells::{fit, width};

/// Shortens a name to at most `cells` cells, replacing omitted characters with `mark`.
///
/// We normally cut off the end. If the end is what distinguishes the name from `others`, we cut elsewhere:
/// `queue-node-1b` next to `queue-node-1` becomes `que~e-1b`.
pub fn abbreviate(name: &str, others: &[impl AsRef<str>], cells: usize, mark: char) -> String {
    if width(name) <= cells {
        return name.to_owned();
    }
    let cut = fit(name, cells, false, mark).trim_end().to_owned();
    let others = others.iter().map(AsRef::as_ref).filter(|other| *other != name);
    // Find the position at which each other name first differs from this one.
    let differences = others
        .map(|other| name.chars().zip(other.chars()).take_while(|(a, b)| a == b).count())
        .collect::<BTreeSet<_>>();
    // Cutting off the end is enough if all those positions come before the mark.
    if differences.last().is_none_or(|last| last + 1 < cut.chars().count()) {
        return cut;
    }
    let characters = Vec::from_iter(name.chars());
    let last = characters.len() - 1;
    // Keep characters by priority: where other names diverge, then the context around those, then the beginning.
    let around = |offset: isize| differences.iter().rev().map(move |index| index.saturating_add_signed(offset));
    let wanted = [0, -1, 1, -2, 2, -3].into_iter().flat_map(around).chain(0..cells);
    let mut kept = BTreeSet::new();
    for index in wanted.map(|index| index.min(last)) {
        let is_new = kept.insert(index);
        if is_new && width(&with_marks(&characters, &kept, mark)) > cells {
            kept.remove(&index);
        }
    }
    if kept.is_empty() { cut } else { with_marks(&characters, &kept, mark) }
}

/// Joins the characters at the `kept` positions, replacing each omitted range with one `mark`.
fn with_marks(characters: &[char], kept: &BTreeSet<usize>, mark: char) -> String {
    let mut text = String::new();
    let mut next = 0;
    for index in kept {
        if *index > next {
            text.push(mark);
        }
        text.push(characters[*index]);
        next = index + 1;
    }
    if next < characters.len() {
        text.push(mark);
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn a_name_keeps_what_tells_it_from_the_others() {
        assert_eq!(abbreviate("queue-node-1b", &["mail"], 8, '~'), "queue-n~");
        assert_eq!(abbreviate("queue-node-1b", &["queue-node-1"], 8, '~'), "que~e-1b");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(65), ..ProptestConfig::default() })]

        #[test]
        fn similar_names_stay_distinct(
            names in prop::collection::btree_set("raftdeck-(eu|us|日本)-production-1[0-2]?b?(\\.example\\.org)?", 2..9),
            cells in 12..30_usize,
        ) {
            let names = Vec::from_iter(names);
            let shown = BTreeSet::from_iter(names.iter().map(|name| abbreviate(name, &names, cells, '~')));
            prop_assert_eq!(shown.len(), names.len(), "{:?}", shown);
            prop_assert!(shown.iter().all(|name| width(name) <= cells));
        }
    }
}
