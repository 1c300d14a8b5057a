//! What each verb does to a cluster, and the roles that may run it.

use raftdeck_shared::{
    identity::Role,
    operations::roles::{ADMINS, OPERATORS, READERS, READERS_OF_JOBS, SUBMITTERS, USERS_OF_JOBS},
};

use self::Kind::{Adds, Asks, Command, Elsewhere, Reads, Reports, TakesQuorum};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It changes nothing in the cluster.
    Reads,
    /// It changes the cluster, and takes nothing away.
    Adds,
    /// Likewise, and its output is what it is run for.
    Reports,
    /// It takes something away. The text is how things are after it.
    Asks(&'static str),
    /// It may take the quorum away.
    TakesQuorum(&'static str),
    /// It has a preview of its own.
    Command,
    /// It does not run in the console, for this reason.
    Elsewhere(&'static str),
}

#[derive(Debug, PartialEq, Eq)]
pub struct Verb {
    /// One word, or two.
    pub name: &'static str,
    pub kind: Kind,
    pub roles: &'static [Role],
}

const ANYBODY: &[Role] = &Role::ALL;

/// Each row has the verbs of one kind, separated by commas.
const ROWS: &[(&str, Kind, &[Role])] = &[
    ("status, groups, members, queues, faults, logs, services, keys, keys get, keys watch", Reads, ANYBODY),
    ("cert list, cert check, placement, sim, bindings, doctor", Reads, ANYBODY),
    ("jobs, job, limits, workers, schedule list, schedule history", Reads, READERS_OF_JOBS),
    ("watch, audit, record", Reads, READERS),
    ("backup", Reads, OPERATORS),
    ("user list", Reads, ADMINS),
    ("submit", Adds, SUBMITTERS),
    ("load", Reports, SUBMITTERS),
    ("up", Reports, OPERATORS),
    ("schedule resume", Adds, OPERATORS),
    ("token create", Reports, ADMINS),
    ("event", Command, SUBMITTERS),
    ("cancel, retry, terminate, suspend, unsuspend, quiet, pause, resume, limit, purge", Command, OPERATORS),
    ("restart, transfer, drain, move, snapshot, heal", Command, OPERATORS),
    ("add, remove, kill, cut, link, disk, freeze, clock, timeout", Command, ADMINS),
    ("schedule add", Asks("the schedule submits a job at each of its times"), OPERATORS),
    ("schedule pause", Asks("its times are left out until it is resumed"), OPERATORS),
    ("schedule remove", Asks("the schedule and its history are gone; its jobs stay"), OPERATORS),
    ("schedule backfill", Asks("each of these times has a job"), OPERATORS),
    ("keys put", Asks("the key has this value, and no lease"), USERS_OF_JOBS),
    ("keys delete", Asks("the keys are gone; a client that held a lock with one of them has lost it"), USERS_OF_JOBS),
    ("keys revoke", Asks("the lease and its keys are gone; a lock that it held is free"), USERS_OF_JOBS),
    ("user set", Asks("the user has this role and these queues, also on open connections"), ADMINS),
    ("user disable", Asks("its tokens are revoked, and its certificates are refused"), ADMINS),
    ("user remove", Asks("its tokens are revoked, and its certificates have their own role"), ADMINS),
    ("token revoke", Asks("calls with this token are refused"), ADMINS),
    ("cert node, cert client, cert all, cert renew", Asks("new certificates replace those of the same name"), ADMINS),
    ("cert ca", TakesQuorum("nodes refuse each other if an authority of their certificates is missing"), ADMINS),
    ("down", TakesQuorum("all local nodes are stopped, until `up`"), OPERATORS),
    ("scenario, chaos", TakesQuorum("nodes are killed and cut off until it ends"), ADMINS),
    ("demo, learn, replay", Elsewhere("it opens a console of its own"), ANYBODY),
    ("init, restore", Elsewhere("it prepares another cluster"), ANYBODY),
    ("recover", Elsewhere("it gives up data for good, and is run beside the files of a node"), ANYBODY),
    ("lock, elect", Elsewhere("it runs a program, which needs the terminal"), ANYBODY),
    ("bench", Elsewhere("the console would distort its figures"), ANYBODY),
    ("completions, man", Elsewhere("its output is for another program"), ANYBODY),
];

impl Verb {
    pub fn all() -> &'static [Verb] {
        static ALL: std::sync::LazyLock<Vec<Verb>> = std::sync::LazyLock::new(|| {
            let verbs =
                ROWS.iter().flat_map(|&(names, kind, roles)| names.split(", ").map(move |name| (name, kind, roles)));
            verbs.map(|(name, kind, roles)| Verb { name, kind, roles }).collect()
        });
        &ALL
    }

    pub fn named(name: &str) -> Option<&'static Verb> {
        Verb::all().iter().find(|verb| verb.name == name)
    }

    /// The verb with which a line begins.
    pub fn of_line(line: &str) -> Option<&'static Verb> {
        let begins =
            |verb: &&Verb| line.strip_prefix(verb.name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
        Verb::all().iter().filter(begins).max_by_key(|verb| verb.name.len())
    }

    pub fn changes_cluster(&self) -> bool {
        self.kind != Reads
    }

    pub(super) fn check_offered(&self) -> Result<(), String> {
        match self.kind {
            Elsewhere(why) => Err(format!("{} does not run in the console: {why}", self.name)),
            _ => Ok(()),
        }
    }
}
