//! `keys revoke`: ends a lease, which deletes its keys.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::wire::FindKeysRequest;
use raftdeck_text::count;
use serde::Serialize;

use super::rows;
use crate::{
    command::{
        ActionKind, Adjustable, Change, Condition, Context, ForRows, Impact, Outcome, Preview, Roles, SelectedRows,
        Statuses, roles,
    },
    connect::{InGroup, Target},
    failure::Failure,
    list::{Reader, object::ObjectId},
};

#[derive(Clone, Debug, Args)]
pub struct Revoke {
    /// Id of the lease, in hexadecimal
    #[arg(value_parser = lease_id)]
    lease: i64,
    #[command(flatten)]
    group: InGroup,
}

fn lease_id(text: &str) -> Result<i64, &'static str> {
    u64::from_str_radix(text, 16).map(u64::cast_signed).map_err(|_| "expected up to 16 hexadecimal digits")
}

/// The keys of a lease.
#[derive(Clone, Debug, PartialEq)]
pub enum LeaseKeys {
    Counted {
        keys: usize,
        first: String,
    },
    /// The leader searches a limited number of leases, and did not get to this one.
    Unknown,
}

#[derive(Serialize)]
struct Revoked<'a> {
    lease: &'a str,
}

impl Change for Revoke {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<LeaseKeys>;
    type Plan = Option<LeaseKeys>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context
            .for_preview(async { read_lease_keys(&self.group.select(context.target()?).await?, self.lease).await })
            .await
    }

    fn plan(&self, _: &Snapshot, old: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(old) = old else { return Ok((None, Preview::default())) };
        let now = match old {
            LeaseKeys::Counted { keys: 0, .. } => "no keys".into(),
            LeaseKeys::Counted { keys, first } => format!("{}; the first is {first}", count(*keys, "key")),
            LeaseKeys::Unknown => "its keys are not counted: there are too many leases to search".into(),
        };
        let after = "the lease and its keys are gone; a lock that it held is free";
        Ok((Some(old.clone()), Preview::new(format!("Revoke lease {:x}?", self.lease), now, after)))
    }

    async fn apply(&self, shown: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = self.group.select(context.target()?).await?;
        let lease = format!("{:x}", self.lease);
        let condition = Condition::if_confirmed(shown, context);
        condition.check(&format!("the keys of lease {lease}"), read_lease_keys(&target, self.lease)).await?;
        target.keys()?.revoke(self.lease).await?;
        Ok(Outcome::new(&Revoked { lease: &lease }, format!("lease {lease} revoked")))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { group: Some(&mut self.group), ..Adjustable::default() }
    }
}

impl ForRows for Revoke {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let [ObjectId::Lease(lease)] = selected_rows.objects[..] else {
            return Err(selected_rows.expected("one lease"));
        };
        Ok(Revoke { lease, group: InGroup::default() })
    }

    fn arguments(&self) -> Vec<String> {
        vec![format!("{:x}", self.lease)]
    }
}

/// Looks up the keys that are attached to a lease. Fails if the lease certainly does not exist.
async fn read_lease_keys(target: &Target, lease: i64) -> Result<LeaseKeys, Failure> {
    let message =
        FindKeysRequest { words: vec![format!("{lease:x}")], without_keys: true, ..FindKeysRequest::default() };
    let found = rows::find(&Reader::of(target)?, target.group, message).await?;
    match found.leases.into_iter().find(|row| row.lease == lease) {
        Some(row) => Ok(LeaseKeys::Counted { keys: usize::try_from(row.key_count)?, first: row.first_key }),
        None if found.more_leases > 0 => Ok(LeaseKeys::Unknown),
        None => Err(format!("there is no lease {lease:x}").into()),
    }
}
