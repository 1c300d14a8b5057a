//! Carries the settings of a backed-up cluster over to a new one, and detects important settings that would be lost.

use std::{collections::BTreeSet, fmt};

use raftdeck_admin::{certificates, launch::ports};
use raftdeck_shared::{
    cluster::{ClusterFile, Handler, JobSettings, RetentionScope, Text, Timing, TlsSettings, origin_of},
    plain::plain,
    wire::BackupHeader,
};
use raftdeck_text::count;

/// Returns the cluster file stored in a backup. Backups in format 1 have none.
pub(super) fn from_header(header: &BackupHeader) -> Result<Option<ClusterFile>, String> {
    if header.cluster_file.is_empty() {
        return Ok(None);
    }
    ClusterFile::from_toml_unchecked(&header.cluster_file).map(Some).map_err(|error: toml::de::Error| {
        let why = plain(error.message());
        format!("the settings in the backup cannot be read: {why}; --drop-settings restores without them")
    })
}

/// Copies the old cluster's settings to a new local cluster, except those already set by command-line options.
/// Addresses, certificates and the permission to inject faults are never copied.
pub(super) fn copy_settings(old: &ClusterFile, new: &mut ClusterFile, with_handlers: bool) {
    if old.tls.is_some() {
        new.tls = Some(TlsSettings { certificates: certificates::DIRECTORY.into(), ..TlsSettings::default() });
    }
    if new.timing == Timing::default() {
        new.timing = old.timing;
    }
    if with_handlers {
        new.handlers.clone_from(&old.handlers);
    }
    new.jobs = old.jobs.clone();
    new.keys = old.keys;
    new.log = old.log;
    new.disk = old.disk;
    new.executor = old.executor;
    let keeps_zones = new.nodes.len() == old.nodes.len() && new.nodes.iter().all(|node| node.zone.is_empty());
    for (node, before) in new.nodes.iter_mut().zip(&old.nodes) {
        node.labels.clone_from(&before.labels);
        if keeps_zones {
            node.zone.clone_from(&before.zone);
        }
    }
}

/// A setting or protection that the old cluster had and the new one lacks.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Tls,
    /// The backup has no settings, but contains this many users, which shows that the cluster used TLS.
    Users(usize),
    Retention {
        setting: String,
        old: u64,
        new: u64,
    },
    /// `keep_finished` applied per group in the old cluster, but would now apply to the whole cluster.
    RetentionScope,
    SizeBound(u64),
    /// The old cluster kept failed jobs, and the new one would delete them after this many days.
    FailedJobs {
        setting: String,
        days: u32,
    },
    Handler(String),
}

impl Loss {
    /// Returns true if this loss blocks a restore. A missing handler doesn't, since its jobs simply wait.
    pub(super) fn is_refused(&self) -> bool {
        !matches!(self, Loss::Handler(_))
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Tls => f.write_str("the old cluster had TLS, and the new one would check no caller"),
            Loss::Users(users) => {
                write!(f, "the backup has {}, and a cluster without TLS would check no caller", count(*users, "user"))
            }
            Loss::Retention { setting, old, new } => write!(f, "{} was {old} and would be {new}", plain(setting)),
            Loss::RetentionScope => f.write_str("keep_finished_per was \"group\" and would be \"cluster\""),
            Loss::SizeBound(mb) => write!(f, "keep_finished_mb was {mb}, and its default may be lower"),
            Loss::FailedJobs { setting, days } => write!(f, "{} was unset and would be {days}", plain(setting)),
            Loss::Handler(name) => write!(f, "the new cluster has no handler {}", plain(name)),
        }
    }
}

/// Compares two cluster files, and returns the protections and handlers that only `old` has.
pub(super) fn losses(old: &ClusterFile, new: &ClusterFile) -> Vec<Loss> {
    let mut losses = Vec::new();
    if old.tls.is_some() && new.tls.is_none() {
        losses.push(Loss::Tls);
    }
    let queues: BTreeSet<&String> = old.jobs.queues.keys().chain(new.jobs.queues.keys()).collect();
    // Compare the default retention first (`None`), and then that of each queue with its own settings.
    for queue in [None].into_iter().chain(queues.into_iter().map(Some)) {
        let setting = |name: &str| queue.map_or_else(|| name.to_owned(), |queue| format!("{name} of queue {queue}"));
        for ((name, old), (_, new)) in retention(&old.jobs, queue).into_iter().zip(retention(&new.jobs, queue)) {
            if new < old {
                losses.push(Loss::Retention { setting: setting(name), old, new });
            }
        }
        let failed_days = |jobs: &JobSettings| queue.map_or(jobs.keep_failed_days, |queue| jobs.failed_days_of(queue));
        match (failed_days(&old.jobs), failed_days(&new.jobs)) {
            (None, Some(days)) => losses.push(Loss::FailedJobs { setting: setting("keep_failed_days"), days }),
            (Some(old), Some(new)) if new < old => {
                losses.push(Loss::Retention { setting: setting("keep_failed_days"), old: old.into(), new: new.into() });
            }
            _ => {}
        }
    }
    match (old.jobs.keep_finished_mb, new.jobs.keep_finished_mb) {
        (Some(old), Some(new)) if new < old => {
            losses.push(Loss::Retention { setting: "keep_finished_mb".to_owned(), old, new });
        }
        (Some(old), None) => losses.push(Loss::SizeBound(old)),
        _ => {}
    }
    if counts_per_group(old) && !counts_per_group(new) {
        losses.push(Loss::RetentionScope);
    }
    let handlers = old.handlers.keys().filter(|name| !new.handlers.contains_key(*name));
    losses.extend(handlers.cloned().map(Loss::Handler));
    losses
}

fn counts_per_group(file: &ClusterFile) -> bool {
    file.jobs.keep_finished_per == Some(RetentionScope::Group)
}

fn retention(jobs: &JobSettings, queue: Option<&String>) -> [(&'static str, u64); 2] {
    let per_queue = queue.and_then(|queue| jobs.queues.get(queue)).copied().unwrap_or_default();
    [
        ("keep_finished", per_queue.keep_finished.unwrap_or(jobs.keep_finished)),
        ("keep_finished_days", per_queue.keep_finished_days.unwrap_or(jobs.keep_finished_days).into()),
    ]
}

/// Describes the new settings for the operator. Lists every handler, because nodes will run whatever the backup says.
pub(super) fn describe(old: Option<&ClusterFile>, new: &ClusterFile, has_users: bool) -> Vec<String> {
    let JobSettings { keep_finished, keep_finished_days, queues, .. } = &new.jobs;
    let scope = if counts_per_group(new) { " in each group" } else { "" };
    let per_queue =
        if queues.is_empty() { String::new() } else { format!("; other limits for {}", count(queues.len(), "queue")) };
    let size = new.jobs.keep_finished_mb.map(|mb| format!(", in {mb} MB")).unwrap_or_default();
    let failed = new.jobs.keep_failed_days.map(|days| format!("; failed jobs for {days} days")).unwrap_or_default();
    let tokens = if has_users { "tokens stay valid" } else { "new tokens" };
    let mut lines = vec![
        match new.tls {
            Some(_) => format!("TLS: on; callers need the certificates of the new cluster, and {tokens}"),
            None => "TLS: off".to_owned(),
        },
        format!(
            "retention: {keep_finished} finished jobs{scope}, for {keep_finished_days} days{size}{failed}{per_queue}"
        ),
    ];
    lines.extend(new.handlers.iter().map(|(name, handler)| plain(&format!("handler {name}: {}", action(handler)))));
    let Some(old) = old else {
        lines.push("the backup has no settings: check those above before the start, which deletes older jobs".into());
        return lines;
    };
    let had = labels(old);
    let has = labels(new);
    lines.extend(losses(old, new).iter().map(|loss| format!("dropped: {loss}")));
    lines.extend(had.difference(&has).map(|label| format!("dropped: no node has the label {}", plain(label))));
    if let (Some(mb), None) = (old.memory.budget_mb, new.memory.budget_mb) {
        lines.push(format!("dropped: the memory budget of {mb} MB, which was for the old machines"));
    }
    let kept = machine_settings(new);
    for setting in machine_settings(old).difference(&kept) {
        lines.push(format!("dropped: the setting {setting}; add it to the new cluster file if you still need it"));
    }
    for extra in [ports::ETCD, ports::HTTP] {
        let serves = |file: &ClusterFile| file.nodes.iter().find_map(extra.of).is_some();
        if serves(old) && !serves(new) {
            lines.push(format!("dropped: the port for {}; `raftdeck up {} P` adds one", extra.serves, extra.option));
        }
    }
    lines
}

/// Returns the names of the settings in `file` that are specific to its machines or clients. These are never copied.
fn machine_settings(file: &ClusterFile) -> BTreeSet<&'static str> {
    let tls = file.tls.as_ref();
    let settings = [
        ("allow_plaintext", file.allow_plaintext && tls.is_none()),
        ("cpu.threads", file.cpu.threads.is_some()),
        ("http_hosts", !file.http_hosts.is_empty()),
        ("tls.etcd_allow_1_2", tls.is_some_and(|tls| tls.etcd_allow_1_2)),
        ("tls.etcd_authorities", tls.is_some_and(|tls| tls.etcd_authorities.is_some())),
    ];
    settings.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
}

fn labels(file: &ClusterFile) -> BTreeSet<&String> {
    file.nodes.iter().flat_map(|node| node.labels.keys()).collect()
}

/// Describes what a handler does. Leaves out the arguments, values and parts of URLs that may be secrets.
fn action(handler: &Handler) -> String {
    let Handler { command, url, secret_file, proxy, user, working_directory, env, headers, .. } = handler;
    let mut text = match url {
        Some(url) => format!("posts to {}", origin_of(url)),
        None if handler.external => "external".to_owned(),
        None => match command.split_first() {
            Some((program, [])) => format!("runs {program}"),
            Some((program, arguments)) => {
                format!("runs {program} with {} (see the cluster file)", count(arguments.len(), "argument"))
            }
            None => "runs nothing".to_owned(),
        },
    };
    text.extend(user.iter().map(|user| format!(" as {user}")));
    text.extend(working_directory.iter().map(|directory| format!(" in {}", directory.display())));
    text.extend(proxy.iter().filter(|proxy| !proxy.is_empty()).map(|proxy| format!(", through {}", origin_of(proxy))));
    text.extend(secret_file.iter().map(|file| format!(", signed with {}", file.display())));
    text.extend(env.iter().chain(headers).map(|(name, value)| match value {
        Text::InFile { file } => format!(", with {name} from {}", file.display()),
        Text::Given(_) => format!(", with {name}"),
    }));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(settings: &str) -> ClusterFile {
        toml::from_str(&format!("cluster_id = \"c\"\nnodes = []\n{settings}")).unwrap()
    }

    #[test]
    fn a_limit_for_each_group_does_not_become_one_for_the_cluster() {
        let old = file("[jobs]\nkeep_finished_per = 'group'");
        assert_eq!(losses(&old, &file("")), [Loss::RetentionScope]);
        assert_eq!(losses(&file(""), &old), []);
    }

    #[test]
    fn failed_jobs_do_not_silently_get_a_shorter_retention() {
        let [unset, week, month] = ["", "[jobs]\nkeep_failed_days = 7", "[jobs]\nkeep_failed_days = 30"].map(file);
        let setting = || "keep_failed_days".to_owned();
        assert_eq!(losses(&unset, &week), [Loss::FailedJobs { setting: setting(), days: 7 }]);
        assert_eq!(losses(&month, &week), [Loss::Retention { setting: setting(), old: 30, new: 7 }]);
        assert_eq!(losses(&week, &unset), []);
    }

    #[test]
    fn a_size_bound_does_not_silently_return_to_its_default() {
        let mut old = file("");
        old.jobs.keep_finished_mb = Some(9_000);
        assert_eq!(losses(&old, &file("")), [Loss::SizeBound(9_000)]);
    }

    #[test]
    fn settings_that_clients_depend_on_are_named_when_they_are_dropped() {
        let old = file("http_hosts = ['jobs.example']\n[tls]\ncertificates = 'certs'\netcd_authorities = 'etcd.crt'");
        let mut new = file("");
        copy_settings(&old, &mut new, true);
        let text = describe(Some(&old), &new, true).join("\n");
        assert!(text.contains("the setting http_hosts") && text.contains("the setting tls.etcd_authorities"), "{text}");
        assert!(!describe(Some(&old), &old, true).join("\n").contains("dropped"));
    }

    #[test]
    fn what_protects_data_is_taken_over_or_named_as_lost() {
        let old = file(
            "[tls]\ncertificates = \"/etc/certs\"\n[jobs.queues.audit]\nkeep_finished_days = 365\n\
             [handlers.count]\ncommand = [\"wc\", \"\\u001b[2J\"]",
        );
        let mut new = file("[jobs]\nkeep_finished_days = 30");
        let lost: Vec<String> = losses(&old, &new).iter().map(Loss::to_string).collect();
        let expected = [
            "the old cluster had TLS, and the new one would check no caller",
            "keep_finished_days of queue audit was 365 and would be 30",
            "the new cluster has no handler count",
        ];
        assert_eq!(lost, expected);
        copy_settings(&old, &mut new, true);
        assert_eq!(losses(&old, &new), []);
        let lines = describe(Some(&old), &new, true);
        assert!(lines[2].starts_with("handler count: runs wc ") && !lines[2].contains('\u{1b}'), "{lines:?}");
        assert!(lines[0].ends_with("tokens stay valid") && describe(None, &new, false)[0].ends_with("and new tokens"));
    }
}
