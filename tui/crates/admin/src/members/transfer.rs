//! `transfer`: transfers leadership to another node.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{LeaderMove, place_request},
};
use raftdeck_text::ms;
use serde::Serialize;

use crate::{
    command::{
        Adjustable, ForRows, SelectedRows,
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
        words,
    },
    connect::{CALL_TIMEOUT, InGroup, Target, poll::PollResult},
    failure::Failure,
    groups::placing,
};

/// Timeout for a transfer through the placement table. It is long because a group's leader pauses for a few seconds
/// between transfers.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

const NOTE: &str = "Submits wait for a moment, until the new leader is elected. Nothing is lost.";

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Transfer {
    /// Name of the new leader
    node: String,
    #[command(flatten)]
    group: InGroup,
}

/// A planned leadership transfer to the node `to`.
#[derive(Debug)]
pub struct Handover {
    to: NodeId,
    name: String,
    /// The name of the current leader.
    from: Option<String>,
    /// Whether we must change the placement table. If the cluster has one, a plain transfer would be reverted to the
    /// leader in the table.
    changes_table: bool,
}

#[derive(Serialize)]
struct Transferred<'a> {
    node: &'a str,
    from: Option<String>,
    term: u64,
    took_ms: u64,
}

impl Change for Transfer {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const STATUSES: Statuses = Statuses::Required;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = ();
    type Plan = Handover;

    async fn read(&self, _: &Context) -> Result<(), Failure> {
        Ok(())
    }

    fn plan(&self, cluster: &Snapshot, (): &()) -> Result<(Self::Plan, Preview), Failure> {
        let health = &cluster.health;
        let group = health.find_group(self.group.id())?;
        let to = cluster.id(&self.node)?;
        let name = cluster.name(to);
        let changes_table = health.has_several_groups();
        let group_suffix = self.group_suffix(changes_table);
        if group.leader == Some(to) {
            return Err(format!("{name} is already the leader{group_suffix}").into());
        }
        if !group.network.voters.current.contains(&to) {
            return Err(format!("{name} is not a voter{group_suffix}: only a voter can lead").into());
        }
        // The placement table is stored in the first group, so that group needs a quorum too.
        if !group.has_quorum() || !health.first().has_quorum() {
            return Err(format!("{name} cannot lead: {}", cluster.quorum()).into());
        }
        // If no fault is active, a running node without links may simply have just started. Allow it: the leader waits
        // for it.
        let may_be_connecting = health.is_up(to) && !health.has_faults() && !group.network.resyncing.contains(&to);
        let cannot_lead = !group.network.can_lead(to) && !may_be_connecting;
        if cannot_lead || (changes_table && group.missing.contains(&to)) {
            return Err(format!("{name} cannot lead: its replica{group_suffix} is down, cut off or damaged").into());
        }

        let from = group.leader.map(|leader| cluster.name(leader));
        let now = format!("{} leads", from.as_deref().unwrap_or("no node"));
        let prompt = format!("Make {name} the leader{group_suffix}?");
        let mut preview =
            Preview { note: NOTE.into(), hits_leader: true, ..Preview::new(prompt, now, format!("{name} leads")) };
        if changes_table {
            // Offer no undo: rebalancing also moves the leaders of other groups, and one transfer cannot restore them
            // all.
            preview.after += ", if other groups can restore the balance";
        } else if let Some(from) = &from {
            preview = preview.with_undo(&["transfer", from]);
        }
        Ok((Handover { to, name, from, changes_table }, preview))
    }

    async fn apply(&self, handover: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let Handover { to, name, from, changes_table } = handover;
        let target = context.target()?;
        let start = Instant::now();
        let term = if changes_table {
            place_leader(&target, self.group.id(), to, &name).await?
        } else {
            target.interactive_client()?.transfer_leadership(to.0, CALL_TIMEOUT).await?.term
        };
        let took_ms = ms(start.elapsed());
        let report = Transferred { node: &name, from, term, took_ms };
        let group_suffix = self.group_suffix(changes_table);
        Ok(Outcome::new(&report, format!("{name} is the leader{group_suffix} in term {term} ({took_ms} ms)")))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { group: Some(&mut self.group), ..Adjustable::default() }
    }
}

impl ForRows for Transfer {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Transfer { node: selected_rows.node()?, group: InGroup::default() })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.node], &[])
    }
}

impl Transfer {
    fn group_suffix(&self, has_several: bool) -> String {
        if has_several { format!(" of group {}", self.group.id().0) } else { String::new() }
    }
}

/// Sets the group's leader in the placement table, waits until that node leads, and returns the new term.
async fn place_leader(target: &Target, id: GroupId, to: NodeId, name: &str) -> Result<u64, Failure> {
    let group = id.0;
    let index = placing::change(target, place_request::Change::Leader(LeaderMove { group, to: to.0 })).await?;
    placing::until(target, index, PLACEMENT_TIMEOUT, |snapshot| match snapshot.health.find_group(id)? {
        row if row.wanted_leader != Some(to) => Err(format!(
            "the controller undid the transfer: with {name} leading group {group}, the leaders are not balanced"
        )
        .into()),
        row if row.leader == Some(to) => Ok(PollResult::Done(row.term)),
        _ => Ok(PollResult::NotYet(format!("{name} does not lead group {group} yet"))),
    })
    .await
}
