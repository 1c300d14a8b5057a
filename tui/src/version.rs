//! `version`: prints the program's version, like `--version`.

use clap::Args;
use raftdeck_admin::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    failure::Failure,
};
use serde::Serialize;

#[derive(Debug, Args)]
pub struct Version {}

#[derive(Serialize)]
struct VersionReport {
    version: &'static str,
}

impl Execute for Version {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, _: &Context) -> Result<Outcome, Failure> {
        let text = format!("raftdeck {}", raftdeck_shared::version::with_commit());
        Ok(Outcome::new(&VersionReport { version: env!("CARGO_PKG_VERSION") }, text))
    }
}
