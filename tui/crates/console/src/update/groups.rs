//! Selects the Raft group that the views show.

use raftdeck_shared::ids::GroupId;

use super::rows;
use crate::{
    lists::{self, declaration::Scope},
    model::{Model, Source},
};
use raftdeck_cluster::world::{fact::Fact, groups::ONE_GROUP};

/// Moves the group selection by `by` rows.
pub(crate) fn step(model: &mut Model, by: isize) -> Result<(), String> {
    let groups = model.live.worst_groups_first();
    let index = groups.iter().position(|group| group.id == model.live.group()).ok_or_else(|| no_group_reason(model))?;
    select(model, groups[index.saturating_add_signed(by).min(groups.len() - 1)].id)
}

pub(crate) fn select_named(model: &mut Model, word: &str) -> Result<(), String> {
    let last = model.live.listed_groups().last().ok_or_else(|| no_group_reason(model))?.id;
    let id = word.strip_prefix('g').unwrap_or(word).parse().ok().filter(|id| (1..=last.0).contains(id));
    select(model, GroupId(id.ok_or_else(|| format!("no group {word:?}: the cluster has g1 to {last}"))?))
}

fn no_group_reason(model: &Model) -> &'static str {
    if model.live.live() == 0 { "no node is reachable" } else { ONE_GROUP }
}

/// Selects a group. Fails while the past is shown, because the history only has details of the group selected then.
pub(crate) fn select(model: &mut Model, group: GroupId) -> Result<(), String> {
    if model.playback.is_some() {
        let hint = if matches!(model.source, Source::Cluster) { "; press L first" } else { "" };
        return Err(format!("only {} was recorded in detail at this moment{hint}", model.shown().group()));
    }
    if group != model.live.group() {
        model.add_fact(Fact::Group(group));
        model.logs_pane_end = None;
        model.events_pane_end = None;
        // The same id means something else in another group, so reset the cursors and marks.
        for list in lists::ALL.iter().filter(|list| list.scope != Scope::Cluster) {
            rows::rewind(model, list);
            model.listing_mut(list).marks.clear();
        }
        // Move the cursor to a replica, so that the group's replicas are in view.
        model.cursor = model.order.of(&model.live, &model.live.overview()).first().map_or(0, |slot| slot.0);
    }
    Ok(())
}
