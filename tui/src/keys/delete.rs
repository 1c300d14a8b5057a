//! `keys delete`: deletes one key, or all keys with a prefix.

use clap::Args;
use raftdeck_control::{
    cluster::InGroup,
    commands::{
        ActionKind, Bound, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles,
        condition::changed_meanwhile, roles,
    },
    failure::Failure,
    text::{count, excerpt::one_line},
};
use raftdeck_shared::{
    client::{KeyRange, Keys},
    etcd::etcdserverpb::{
        self as pb,
        compare::{CompareResult, CompareTarget, TargetUnion},
    },
};
use serde_json::json;

use super::range::Range;

#[derive(Clone, Debug, Args)]
pub struct Delete {
    #[command(flatten)]
    range: Range,
    #[command(flatten)]
    group: InGroup,
    /// The revision at which the question counted the keys.
    #[arg(skip)]
    counted_at: Option<i64>,
}

impl Execute for Delete {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn confirmation(&self) -> Confirmation {
        Confirmation::Bound
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        let Range { key, prefix } = &self.range;
        let found = keys.range(pb::RangeRequest { limit: 1, ..self.range.keys().read() }).await?;
        let mut preview = Preview {
            after: "gone".into(),
            note: "A client that holds a lock with a deleted key loses it.".into(),
            undo: "none".into(),
            deletes_all: *prefix && key.is_empty(),
            ..Preview::default()
        };
        if *prefix {
            let first = found.kvs.first().ok_or_else(|| format!("no key begins with {key:?}"))?;
            preview.question = if key.is_empty() {
                "Delete ALL keys?".into()
            } else {
                format!("Delete the keys that begin with {key}?")
            };
            preview.now =
                format!("{}; the first is {}", count(usize::try_from(found.count)?, "key"), one_line(&first.key));
        } else {
            let only = found.kvs.first().ok_or_else(|| format!("there is no key {key:?}"))?;
            preview.question = format!("Delete key {key}?");
            preview.now = one_line(&only.value);
        }
        let counted_at = Some(found.header.unwrap_or_default().revision);
        Ok(Bound { preview, command: Delete { counted_at, ..self.clone() } })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        let deleted = match self.counted_at {
            Some(revision) => self.delete_counted(&keys, revision).await?,
            None => keys.delete(self.range.keys()).await?,
        };
        Ok(Outcome::new(&json!({ "deleted": deleted }), format!("{deleted} deleted")))
    }
}

impl Delete {
    /// Deletes the keys in one transaction, unless the question at `revision` has not shown one of them.
    async fn delete_counted(&self, keys: &Keys, revision: i64) -> Result<i64, Failure> {
        let KeyRange { key, end } = self.range.keys();
        // The question shows the value of a single key, but only the count of a prefix. So a new value below a prefix is no obstacle.
        let (target, limit) = if self.range.prefix {
            (CompareTarget::Create, TargetUnion::CreateRevision(revision + 1))
        } else {
            (CompareTarget::Mod, TargetUnion::ModRevision(revision + 1))
        };
        let is_older = pb::Compare {
            key: key.clone(),
            range_end: end.clone(),
            result: CompareResult::Less.into(),
            target: target.into(),
            target_union: Some(limit),
        };
        let delete = pb::DeleteRangeRequest { key, range_end: end, prev_kv: false };
        let delete = pb::RequestOp { request: Some(pb::request_op::Request::RequestDeleteRange(delete)) };
        let mut reply =
            keys.txn(pb::TxnRequest { compare: vec![is_older], success: vec![delete], failure: Vec::new() }).await?;
        if !reply.succeeded {
            return Err(changed_meanwhile(if self.range.prefix { "the keys" } else { "the key" }));
        }
        match reply.responses.pop().and_then(|op| op.response) {
            Some(pb::response_op::Response::ResponseDeleteRange(done)) => Ok(done.deleted),
            _ => Err("the keys are deleted, but the node did not count them".into()),
        }
    }
}
