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
    /// Describes each limit that is removed because its option was omitted.
    pub fn removed_limits(changes: &[Difference]) -> Vec<String> {
        let removed = changes.iter().filter(|change| change.new.is_none());
        removed
            .filter_map(|Difference { name, old, .. }| {
                Some(format!("leaving out --{name} removes the limit {}, which --merge keeps", old.as_ref()?))
            })
            .collect()
    }
}
