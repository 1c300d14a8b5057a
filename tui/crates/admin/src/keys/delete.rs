//! `keys delete`: deletes one key, or all keys with a prefix.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::{KeyRange, Keys},
    etcd::etcdserverpb::{
        self as pb,
        compare::{CompareResult, CompareTarget, TargetUnion},
    },
    plain::escaped,
};
use raftdeck_text::{count, excerpt::one_line};
use serde::Serialize;

use super::range::Range;
use crate::{
    command::{
        ActionKind, Adjustable, Change, Context, ForRows, Impact, Outcome, Preview, Roles, SelectedRows, Statuses,
        condition::stale_confirmation, roles, words,
    },
    connect::InGroup,
    failure::Failure,
    list::object::ObjectId,
};

#[derive(Clone, Debug, Args)]
pub struct Delete {
    #[command(flatten)]
    range: Range,
    #[command(flatten)]
    group: InGroup,
}

#[derive(Serialize)]
struct Deleted {
    deleted: i64,
}

impl Change for Delete {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<pb::RangeResponse>;
    /// The revision at which the keys were counted.
    type Plan = Option<i64>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let found = self.count(context);
        if self.deletes_all() { context.for_warning(found).await } else { context.for_preview(found).await }
    }

    fn plan(&self, _: &Snapshot, found: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let (counted_at, mut preview) = match found {
            Some(found) => (Some(found.header.unwrap_or_default().revision), self.preview(found)?),
            None => (None, Preview::default()),
        };
        preview.warn_of_unnamed(self.deletes_all().then(|| "an empty prefix deletes all keys".to_owned()));
        Ok((counted_at, preview))
    }

    async fn apply(&self, counted_at: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        let deleted = match counted_at {
            Some(revision) if context.is_confirmed() => self.delete_counted(&keys, revision).await?,
            _ => keys.delete(self.range.keys()).await?,
        };
        Ok(Outcome::new(&Deleted { deleted }, format!("{deleted} deleted")))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { group: Some(&mut self.group), ..Adjustable::default() }
    }
}

impl ForRows for Delete {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let [ObjectId::Key(key)] = &selected_rows.objects[..] else { return Err(selected_rows.expected("one key")) };
        let key = match str::from_utf8(key) {
            Ok(text) if !text.contains('\0') => text.to_owned(),
            _ => return Err(format!("key {} is binary, so no command can name it", escaped(key)).into()),
        };
        Ok(Delete { range: Range { key, prefix: false }, group: InGroup::default() })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.range.key], &[])
    }
}

impl Delete {
    fn deletes_all(&self) -> bool {
        self.range.prefix && self.range.key.is_empty()
    }

    fn preview(&self, found: &pb::RangeResponse) -> Result<Preview, Failure> {
        let deletes_all = self.deletes_all();
        let Range { key, prefix } = &self.range;
        let (prompt, now) = if *prefix {
            let prompt =
                if deletes_all { "Delete ALL keys?".into() } else { format!("Delete the keys that begin with {key}?") };
            let first = found.kvs.first().map(|first| format!("; the first is {}", one_line(&first.key)));
            (prompt, count(usize::try_from(found.count)?, "key") + &first.unwrap_or_default())
        } else {
            (
                format!("Delete key {key}?"),
                found.kvs.first().map_or_else(|| "there is no such key".into(), |only| one_line(&only.value)),
            )
        };
        Ok(Preview {
            note: "A client that holds a lock with a deleted key loses it.".into(),
            deletes_all,
            ..Preview::new(prompt, now, "gone")
        })
    }

    /// Counts the keys, and reads the first.
    async fn count(&self, context: &Context) -> Result<pb::RangeResponse, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        Ok(keys.range(pb::RangeRequest { limit: 1, ..self.range.keys().read() }).await?)
    }

    /// Deletes the keys in one transaction. Fails if they differ from what the user confirmed at `revision`.
    async fn delete_counted(&self, keys: &Keys, revision: i64) -> Result<i64, Failure> {
        let KeyRange { key, end } = self.range.keys();
        // For a single key the prompt showed the value, so any write is a conflict. For a prefix it showed a count, so
        // only new keys are.
        let (target, limit) = if self.range.prefix {
            (CompareTarget::Create, TargetUnion::CreateRevision(revision + 1))
        } else {
            (CompareTarget::Mod, TargetUnion::ModRevision(revision + 1))
        };
        // The transaction deletes only if every key in the range was created (or modified) at or before `revision`.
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
            return Err(stale_confirmation(if self.range.prefix { "the keys" } else { "the key" }));
        }
        match reply.responses.pop().and_then(|op| op.response) {
            Some(pb::response_op::Response::ResponseDeleteRange(done)) => Ok(done.deleted),
            _ => Err("the keys are deleted, but the node did not count them".into()),
        }
    }
}
