//! `keys delete`: deletes one key, or all keys with a prefix.

use clap::Args;
use raftdeck_control::{
    cluster::InGroup,
    commands::{
        ActionKind, Bound, BoundPreview, Context, Execute, Impact, Outcome, Preview, Roles,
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

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        let deleted = match self.counted_at {
            Some(revision) => self.delete_counted(&keys, revision).await?,
            None => keys.delete(self.range.keys()).await?,
        };
        Ok(Outcome::new(&json!({ "deleted": deleted }), format!("{deleted} deleted")))
    }
}

impl BoundPreview for Delete {
    fn is_guarded(&self) -> bool {
        self.range.prefix && self.range.key.is_empty()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        let Range { key, prefix } = &self.range;
        let found = keys.range(pb::RangeRequest { limit: 1, ..self.range.keys().read() }).await?;
        let deletes_all = self.is_guarded();
        let (question, now) = if *prefix {
            let question =
                if deletes_all { "Delete ALL keys?".into() } else { format!("Delete the keys that begin with {key}?") };
            let first = found.kvs.first().map(|first| format!("; the first is {}", one_line(&first.key)));
            (question, count(usize::try_from(found.count)?, "key") + &first.unwrap_or_default())
        } else {
            (
                format!("Delete key {key}?"),
                found.kvs.first().map_or_else(|| "there is no such key".into(), |only| one_line(&only.value)),
            )
        };
        let preview = Preview {
            note: "A client that holds a lock with a deleted key loses it.".into(),
            warnings: Vec::from_iter(deletes_all.then(|| "the prefix is empty, so all keys are deleted".to_owned())),
            undo: "none".into(),
            deletes_all,
            ..Preview::new(question, now, "gone")
        };
        let counted_at = Some(found.header.unwrap_or_default().revision);
        Ok(Bound::to(preview, Delete { counted_at, ..self.clone() }))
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
