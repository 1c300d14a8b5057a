//! Confines a handler's program with resource limits and a separate user.
//!
//! Limits must be set between fork and exec, which safe Rust cannot do, so we start the program through util-linux's
//! `prlimit`. macOS has no equivalent, so there a node refuses to start if any handler has limits.
//!
//! Invariant: a program is never run if it cannot be confined as configured.

use std::collections::BTreeMap;

use raftdeck_shared::{
    cluster::{Handler, HandlerLimits},
    wire::MB,
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// An operating system user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Account {
    /// Parses `UID:GID`, or looks up a user by name.
    pub(super) fn find(user: &str) -> Result<Account, String> {
        let found = Account::parse(user).or_else(|| Account::named(user));
        found.ok_or_else(|| format!("user {user:?}: expected the name of a user, or UID:GID"))
    }

    fn parse(fields: &str) -> Option<Account> {
        let mut numbers = fields.split(':').map(|field| field.parse().ok());
        Some(Account { uid: numbers.next()??, gid: numbers.next()?? })
    }

    fn named(name: &str) -> Option<Account> {
        // The lookup may go to a directory server.
        let user = blocking(|| uzers::get_user_by_name(name));
        user.map(|user| Account { uid: user.uid(), gid: user.primary_group_id() })
    }
}

/// Does blocking work without holding up this thread's other tasks.
pub(super) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(work),
        _ => work(),
    }
}

/// Returns the name of a handler whose limits cannot be enforced on this system, if any.
pub fn unenforceable(handlers: &BTreeMap<String, Handler>, has_prlimit: bool) -> Option<&str> {
    if has_prlimit {
        return None;
    }
    let (name, _) = handlers.iter().find(|(_, handler)| handler.limits != HandlerLimits::default())?;
    Some(name)
}

/// Returns the command line that runs a handler with its limits applied.
pub(super) fn command_line(handler: &Handler) -> Vec<String> {
    let HandlerLimits { memory_mb, cpu_seconds, file_mb, open_files, processes } = handler.limits;
    let limits = [
        ("as", memory_mb, MB),
        ("cpu", cpu_seconds, 1),
        ("fsize", file_mb, MB),
        ("nofile", open_files, 1),
        ("nproc", processes, 1),
    ];
    let options = limits
        .into_iter()
        .filter_map(|(name, limit, unit)| Some(format!("--{name}={}", u64::from(limit?.get()) * unit)));
    let options: Vec<String> = options.collect();
    if options.is_empty() {
        return handler.command.clone();
    }
    [vec!["prlimit".into()], options, vec!["--".into()], handler.command.clone()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_a_name_or_two_ids() {
        assert_eq!(Account::find("root"), Ok(Account { uid: 0, gid: 0 }));
        assert_eq!(Account::find("70:71"), Ok(Account { uid: 70, gid: 71 }));
        assert!(Account::find("70").is_err());
        assert!(Account::find("-2:-2").is_err());
    }

    #[test]
    fn limits_are_refused_only_without_prlimit() {
        let free = "free = { command = ['true'] }\n";
        let both = format!("{free}tight = {{ command = ['true'], limits = {{ file_mb = 1 }} }}");
        let [free, both] = [free, &both].map(|text| toml::from_str(text).unwrap());
        assert_eq!(unenforceable(&free, false), None);
        assert_eq!(unenforceable(&both, false), Some("tight"));
        assert_eq!(unenforceable(&both, true), None);
    }
}
