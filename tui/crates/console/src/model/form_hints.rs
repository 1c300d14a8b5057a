//! The hints in the empty fields of a form. A command's help is written for the shell, and is too long for a field.

/// Rows of (command, option, hint). An empty command matches any command. The first matching row is used.
const HINTS: &[(&str, &str, &str)] = &[
    ("link", "delay", "added to each message, e.g. 200ms"),
    ("link", "jitter", "random extra delay, e.g. 50ms"),
    ("link", "loss", "share of messages, e.g. 10%"),
    ("link", "duplicate", "share of messages, e.g. 10%"),
    ("link", "reorder", "share of messages, e.g. 10%"),
    ("link", "flap", "down and up again this often, e.g. 2s"),
    ("link", "one-way", "only from the first node to the second"),
    ("disk", "stall", "added to each write, e.g. 500ms"),
    ("disk", "full", "the next write fails, and the node exits"),
    ("disk", "low", "the node reports a full disk"),
    ("disk", "fail-fsync", "the next fsync fails, and the node exits"),
    ("clock", "offset", "e.g. 5s ahead, or -5s behind"),
    ("add", "learner", "join without a vote"),
    ("add", "zone", "for a new local node, e.g. east"),
    ("add", "peer", "host:port for the other nodes"),
    ("add", "api", "host:port, if it already runs elsewhere"),
    ("submit", "delay", "start later, e.g. 30s"),
    ("submit", "node", "ask only this node, once"),
    ("limit", "running", "jobs at once, e.g. 10"),
    ("limit", "rate", "starts, e.g. 100/1m"),
    ("limit", "running-per-key", "jobs at once for each key, e.g. 1"),
    ("limit", "rate-per-key", "starts for each key, e.g. 5/1s"),
    ("limit", "waiting", "refuse submits beyond this, e.g. 10000"),
    ("limit", "max-wait", "warn if jobs wait longer, e.g. 5m"),
    ("limit", "max-discarded", "warn above this share, e.g. 2.5%"),
    ("limit", "none", "remove all limits"),
    ("schedule add", "cron", "e.g. 0 6 * * *, or @hourly"),
    ("schedule add", "time-zone", "e.g. Europe/Berlin"),
    ("schedule add", "overlap", "skip, allow or cancel"),
    ("schedule add", "replace", "replace a schedule of this name"),
    ("user set", "role", "viewer, submitter, worker, operator or admin"),
    ("user set", "queue", "e.g. mail,video; empty for all"),
    ("user set", "key-prefix", "e.g. app/; empty for the role's default"),
    ("token create", "for", "how long it is valid, e.g. 30d"),
    ("keys put", "if-revision", "only if last changed then; 0 if it is new"),
    ("cert client", "role", "viewer, submitter, worker, operator or admin"),
    ("cert client", "days", "until it expires, e.g. 365"),
    ("backup", "force", "replace the file if it exists"),
    ("backup", "accept-data-loss", "save even an incomplete copy"),
    ("backup", "require-complete", "fail if it is incomplete; the default"),
    ("backup", "keep", "dated files to keep in a folder, e.g. 7"),
    ("", "for", "how long it lasts, e.g. 30s"),
    ("", "within", "give up after this long, e.g. 60s"),
    ("", "queue", "e.g. mail"),
    ("", "priority", "0 runs first, 9 last"),
    ("", "max-attempts", "discard the job after this many"),
    ("", "group", "e.g. 1"),
    ("", "merge", "keep what is left empty here"),
];

/// Returns the hint for an option of the command `verb`, or an empty string if there is none.
pub(super) fn hint(verb: &str, option: &str) -> &'static str {
    let row = HINTS.iter().find(|(command, name, _)| (command.is_empty() || *command == verb) && *name == option);
    row.map_or("", |(.., hint)| hint)
}
