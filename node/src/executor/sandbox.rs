//! Confines the program of a handler: resource limits, and a user of its own.
//!
//! Limits must be set between fork and exec, which safe Rust cannot do. So the program is started through `prlimit` of util-linux.
//!
//! Law: a program that cannot be confined as its handler says does not run.

use std::fs;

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
        let parse = |fields: &str| {
            let mut numbers = fields.split(':').map(|field| field.parse().ok());
            Some(Account { uid: numbers.next()??, gid: numbers.next()?? })
        };
        // A line is `NAME:PASSWORD:UID:GID:...`.
        let of_line = |line: &str| parse(line.strip_prefix(user)?.strip_prefix(':')?.split_once(':')?.1);
        let found = parse(user).or_else(|| fs::read_to_string("/etc/passwd").ok()?.lines().find_map(of_line));
        found.ok_or_else(|| format!("user {user:?}: expected a name of /etc/passwd, or UID:GID"))
    }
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
