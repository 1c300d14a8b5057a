//! The `--merge` option, for commands that otherwise replace a whole definition.

use clap::Args;

use super::preview::Difference;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct Merge {
    /// Change only what is named, and keep the rest
    #[arg(id = "merge", long)]
    pub is_set: bool,
}

impl Merge {
    /// Returns a warning for each limit that is removed because its option was omitted.
    pub fn removed_limit_warnings(changes: &[Difference]) -> Vec<String> {
        let removed = changes.iter().filter(|change| change.new.is_none());
        removed
            .filter_map(|Difference { name, old, .. }| {
                Some(format!("the limit --{name} {} is removed; --merge keeps it", old.as_ref()?))
            })
            .collect()
    }
}
