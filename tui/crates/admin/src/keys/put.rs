//! `keys put`: writes a key, either permanently or for as long as a command runs.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{etcd::etcdserverpb::KeyValue, plain::escaped};
use raftdeck_text::{duration, excerpt::one_line};
use serde::Serialize;

use super::held::{self, LockSpec};
use crate::{
    command::{ActionKind, Adjustable, Change, Context, Impact, Outcome, Preview, Roles, Statuses, roles},
    connect::InGroup,
    failure::Failure,
};

#[derive(Clone, Debug, Args)]
pub struct Put {
    /// Name of the key
    key: String,
    /// New value of the key
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// Write only if the key was last changed at this revision; 0 means that it must not exist
    #[arg(long, value_name = "N", conflicts_with = "command", value_parser = clap::value_parser!(i64).range(0..))]
    if_revision: Option<i64>,
    /// If this machine fails while the command runs, the key expires after this time
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration, requires = "command")]
    ttl: Duration,
    /// Command to run while the key exists, such as the service that the key announces
    #[arg(last = true)]
    command: Vec<OsString>,
    #[command(flatten)]
    group: InGroup,
}

impl Put {
    /// Reads the key. As in etcd, a missing key has revision 0.
    async fn stored(&self, context: &Context) -> Result<KeyValue, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        Ok(keys.get(self.key.clone()).await?.unwrap_or_default())
    }

    fn revision_mismatch(&self, revision: i64) -> Failure {
        format!("{} was not written: it is not at revision {revision}", self.key).into()
    }
}

#[derive(Serialize)]
struct Written {
    revision: i64,
}

impl Change for Put {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<KeyValue>;
    /// The revision whose value the preview shows.
    type Plan = Option<i64>;

    fn subject(&self) -> Option<&str> {
        Some(&self.key)
    }

    fn check_in_console(&self, _: &Snapshot) -> Result<(), Failure> {
        if !self.command.is_empty() {
            return Err("keys put runs no program from the console: use a shell".into());
        }
        Ok(())
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(self.stored(context)).await
    }

    fn plan(&self, _: &Snapshot, old: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(old) = old else { return Ok((None, Preview::default())) };
        if let Some(wanted) = self.if_revision
            && wanted != old.mod_revision
        {
            return Err(self.revision_mismatch(wanted));
        }
        let exists = old.mod_revision > 0;
        if exists && !self.command.is_empty() {
            return Err(format!("key {} exists, so the command cannot hold it", self.key).into());
        }
        let now = if exists { one_line(&old.value) } else { "there is no such key".into() };
        let mut preview = Preview::new(format!("Write key {}?", self.key), now, one_line(self.value.as_bytes()));
        if old.lease != 0 {
            preview.note = "The key loses its lease, and no longer expires.".into();
        }
        Ok((Some(old.mod_revision), preview))
    }

    async fn apply(&self, previewed_revision: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = self.group.select(context.target()?).await?;
        let key = &self.key;
        let value = self.value.clone();
        if !self.command.is_empty() {
            let spec = LockSpec { key, limit: None, value, ttl: self.ttl, description: format!("key {key}") };
            return Outcome::after_handover(held::run(&target, &spec, &self.command).await);
        }
        let keys = target.keys()?;
        // If the user confirmed a preview, write only if the key is still at the revision that the preview showed.
        // `plan` has already checked that revision against `--if-revision`.
        let condition = if context.is_confirmed() { previewed_revision } else { self.if_revision };
        let revision = match condition {
            None => keys.put(key.clone(), value).await?,
            Some(revision) => {
                keys.replace(key.clone(), value, revision).await?.ok_or_else(|| self.revision_mismatch(revision))?
            }
        };
        Ok(Outcome::new(&Written { revision }, format!("{} written at revision {revision}", escaped(key.as_bytes()))))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { group: Some(&mut self.group), ..Adjustable::default() }
    }
}
