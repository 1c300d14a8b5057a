//! Confines the program of a handler: resource limits, and a user of its own.
//!
//! Limits must be set between fork and exec, which safe Rust cannot do. So the program is started through `prlimit` of util-linux.
//! macOS has no such program; there, a node does not start if a handler has limits.
//!
//! Invariant: a program that cannot be confined as its handler says does not run.

use std::{collections::BTreeMap, fs};

use raftdeck_shared::{
    cluster::{Handler, HandlerLimits},
    wire::MB,
};

/// A user of the operating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Account {
    /// Parses `UID:GID`, or looks a name up in `/etc/passwd`.
    pub(super) fn find(user: &str) -> Result<Account, String> {
        let found = Account::parse(user).or_else(|| Account::in_passwd(user, &fs::read_to_string("/etc/passwd").ok()?));
        found.ok_or_else(|| format!("user {user:?}: expected a name of /etc/passwd, or UID:GID"))
    }

    fn parse(fields: &str) -> Option<Account> {
        let mut numbers = fields.split(':').map(|field| field.parse().ok());
        Some(Account { uid: numbers.next()??, gid: numbers.next()?? })
    }

    /// A line is `NAME:PASSWORD:UID:GID:...`. macOS writes the ids of `nobody` as -2.
    fn in_passwd(user: &str, passwd: &str) -> Option<Account> {
        let mut ids = passwd.lines().filter_map(|line| line.strip_prefix(user)?.strip_prefix(':')?.split_once(':'));
        ids.find_map(|(_, ids)| Account::parse(&ids.replace("-2:", "4294967294:")))
    }
}

/// The name of a handler whose limits cannot be set on this system.
pub fn unenforceable(handlers: &BTreeMap<String, Handler>, has_prlimit: bool) -> Option<&str> {
    let mut limited = handlers.iter().filter(|(_, handler)| handler.limits != HandlerLimits::default());
    limited.next().filter(|_| !has_prlimit).map(|(name, _)| name.as_str())
}

/// The program and the arguments that run a handler within its limits.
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
    fn nobody_of_macos_has_negative_ids() {
        let passwd = "# comment\nnobody:*:-2:-2:Unprivileged User:/var/empty:/usr/bin/false\n_www:*:70:71:Web:/:\n";
        assert_eq!(Account::in_passwd("nobody", passwd), Some(Account { uid: u32::MAX - 1, gid: u32::MAX - 1 }));
        assert_eq!(Account::in_passwd("_www", passwd), Some(Account { uid: 70, gid: 71 }));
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
