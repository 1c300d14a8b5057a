//! `keys revoke`: ends a lease, which deletes its keys.

use clap::Args;
use raftdeck_control::{
    cluster::{InGroup, Target},
    commands::{ActionKind, Bound, BoundPreview, Condition, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    failure::Failure,
    read::{Reader, keys},
    text::count,
};
use raftdeck_shared::wire::FindKeysRequest;
use serde_json::json;

#[derive(Clone, Debug, Args)]
pub struct Revoke {
    /// Id of the lease, in hexadecimal
    #[arg(value_parser = lease_id)]
    lease: i64,
    #[command(flatten)]
    group: InGroup,
    #[arg(skip)]
    condition: Condition<Attached>,
}

fn lease_id(text: &str) -> Result<i64, &'static str> {
    u64::from_str_radix(text, 16).map(u64::cast_signed).map_err(|_| "expected up to 16 hexadecimal digits")
}

/// The keys of a lease.
#[derive(Clone, Debug, PartialEq)]
enum Attached {
    Counted {
        keys: usize,
        first: String,
    },
    /// The leader searches only its first leases, and this one is not among them.
    Unknown,
}

impl Execute for Revoke {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = self.group.select(context.target()?).await?;
        let lease = format!("{:x}", self.lease);
        self.condition.check(&format!("the keys of lease {lease}"), attached(&target, self.lease)).await?;
        target.keys()?.revoke(self.lease).await?;
        Ok(Outcome::new(&json!({ "lease": lease }), format!("lease {lease} revoked")))
    }
}

impl BoundPreview for Revoke {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = attached(&self.group.select(context.target()?).await?, self.lease).await?;
        let now = match &old {
            Attached::Counted { keys: 0, .. } => "no keys".into(),
            Attached::Counted { keys, first } => format!("{}; the first is {first}", count(*keys, "key")),
            Attached::Unknown => "its keys are not counted: there are too many leases to search".into(),
        };
        let preview = Preview {
            undo: "none".into(),
            ..Preview::new(
                format!("Revoke lease {:x}?", self.lease),
                now,
                "the lease and its keys are gone; a lock that it held is free",
            )
        };
        Ok(Bound::to(preview, Revoke { condition: Condition::Unchanged(old), ..self.clone() }))
    }
}

async fn attached(target: &Target, lease: i64) -> Result<Attached, Failure> {
    let message =
        FindKeysRequest { words: vec![format!("{lease:x}")], without_keys: true, ..FindKeysRequest::default() };
    let found = keys::find(&Reader::of(target)?, target.group, message).await?;
    match found.leases.into_iter().find(|row| row.lease == lease) {
        Some(row) => Ok(Attached::Counted { keys: usize::try_from(row.key_count)?, first: row.first_key }),
        None if found.more_leases > 0 => Ok(Attached::Unknown),
        None => Err(format!("there is no lease {lease:x}").into()),
    }
}
