//! `keys put`: gives a key a value, for good or while a command runs.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use raftdeck_control::{
    cluster::InGroup,
    commands::{ActionKind, Bound, BoundPreview, Cluster, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    failure::Failure,
    text::{duration, excerpt::one_line},
};
use serde_json::json;

use super::held::{self, Hold};

#[derive(Clone, Debug, Args)]
pub struct Put {
    /// Name of the key
    key: String,
    /// Its new value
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
    fn not_at(&self, revision: i64) -> Failure {
        format!("{} was not written: it is not at revision {revision}", self.key).into()
    }
}

impl Execute for Put {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn subject(&self) -> Option<&str> {
        Some(&self.key)
    }

    fn check_in_console(&self, _: &Cluster) -> Result<(), Failure> {
        if !self.command.is_empty() {
            return Err("keys put runs no program from the console: use a shell".into());
        }
        Ok(())
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = self.group.select(context.target()?).await?;
        let key = &self.key;
        let value = self.value.clone();
        if !self.command.is_empty() {
            let hold = Hold { key, limit: None, value, ttl: self.ttl, what: format!("key {key}") };
            held::run(&target, &hold, &self.command).await?;
            return Ok(Outcome::PRINTED);
        }
        let keys = target.keys()?;
        let revision = match self.if_revision {
            None => keys.put(key.clone(), value).await?,
            Some(revision) => keys.replace(key.clone(), value, revision).await?.ok_or_else(|| self.not_at(revision))?,
        };
        Ok(Outcome::new(&json!({ "revision": revision }), format!("{key} written at revision {revision}")))
    }
}

impl BoundPreview for Put {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        let old = keys.get(self.key.clone()).await?;
        let revision = old.as_ref().map_or(0, |old| old.mod_revision);
        if let Some(wanted) = self.if_revision
            && wanted != revision
        {
            return Err(self.not_at(wanted));
        }
        let mut preview = Preview::new(
            format!("Write key {}?", self.key),
            old.as_ref().map_or_else(|| "there is no such key".into(), |old| one_line(&old.value)),
            one_line(self.value.as_bytes()),
        );
        if old.is_some_and(|old| old.lease != 0) {
            preview.note = "The key loses its lease, and no longer expires.".into();
        }
        Ok(Bound::to(preview, Put { if_revision: Some(revision), ..self.clone() }))
    }
}
