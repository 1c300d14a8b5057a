//! `keys revoke`: ends a lease, which deletes its keys.

use clap::Args;
use raftdeck_control::{
    cluster::{CALL_WITHIN, InGroup, Target, View, one_node},
    commands::{ActionKind, Bound, Condition, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    failure::Failure,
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

    fn confirmation(&self) -> Confirmation {
        Confirmation::Bound
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = attached(&self.group.select(context.target()?).await?, self.lease).await?;
        let now = match &old {
            Attached::Counted { keys: 0, .. } => "no keys".into(),
            Attached::Counted { keys, first } => format!("{}; the first is {first}", count(*keys, "key")),
            Attached::Unknown => "its keys are not counted: there are too many leases to search".into(),
        };
        let preview = Preview {
            question: format!("Revoke lease {:x}?", self.lease),
            now,
            after: "the lease and its keys are gone; a lock that it held is free".into(),
            undo: "none".into(),
            ..Preview::default()
        };
        Ok(Bound { preview, command: Revoke { condition: Condition::Unchanged(old), ..self.clone() } })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = self.group.select(context.target()?).await?;
        let lease = format!("{:x}", self.lease);
        self.condition.check(&format!("the keys of lease {lease}"), attached(&target, self.lease)).await?;
        target.keys()?.revoke(self.lease).await?;
        Ok(Outcome::new(&json!({ "lease": lease }), format!("lease {lease} revoked")))
    }
}

async fn attached(target: &Target, lease: i64) -> Result<Attached, Failure> {
    let view = View::gather(target).await.reached()?;
    let leader = view
        .leader_id()
        .and_then(|id| view.rows.iter().find(|row| row.id() == Some(id)))
        .ok_or("there is no leader")?;
    let message =
        FindKeysRequest { words: vec![format!("{lease:x}")], without_keys: true, ..FindKeysRequest::default() };
    let request = one_node::for_group(tonic::Request::new(message), target.group);
    let mut admin = one_node::admin(&target.credentials, &leader.member.api)?;
    let reply =
        tokio::time::timeout(CALL_WITHIN, admin.find_keys(request)).await.map_err(|_| "the leader does not answer")?;
    let found = reply.map_err(|status| one_node::why(&status))?.into_inner();
    match found.leases.into_iter().find(|row| row.lease == lease) {
        Some(row) => Ok(Attached::Counted { keys: usize::try_from(row.key_count)?, first: row.first_key }),
        None if found.more_leases > 0 => Ok(Attached::Unknown),
        None => Err(format!("there is no lease {lease:x}").into()),
    }
}
