//! Builds the remedy for a problem: advice with the actual names filled in and, where possible, a command to run.

use std::{collections::BTreeSet, fmt};

use raftdeck_shared::{
    plain::plain,
    wire::{Problem, problem::Fix},
};

use crate::{capacity::Resource, kind::Kind, replica::FINISHED_BYTES};

/// The commands that a remedy can suggest. A node only supplies their arguments.
///
/// No command retries jobs, because a problem does not say which failed jobs are safe to run again. The advice points
/// to the error groups instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Resume { queue: String },
    Terminate { job: u64 },
    Quiet { worker: String },
    Unquiet { worker: String },
    SetRunning { queue: String, jobs: u32 },
    SetWaiting { queue: String, jobs: u32 },
    SetRate { queue: String, jobs: u32, period_ms: u64 },
    CreateToken { user: String },
    Reload { node: String },
    Restart { node: String },
    AddHost { node: String, host: String },
    RenewCertificates,
    Heal,
}

impl Command {
    fn of(problem: &Problem, node: &str) -> Option<Command> {
        let Problem { queue, worker, user, job, fix_jobs: jobs, fix_period_ms: period_ms, .. } = problem.clone();
        Some(match (problem.fix(), Kind::of(problem)) {
            (Fix::QuietWorker, _) => Command::Quiet { worker },
            (Fix::UnquietWorker, _) => Command::Unquiet { worker },
            (Fix::RaiseRunning, _) => Command::SetRunning { queue, jobs },
            (Fix::RaiseWaiting, _) => Command::SetWaiting { queue, jobs },
            (Fix::RaiseRate, _) => Command::SetRate { queue, jobs, period_ms },
            (Fix::AddHost, _) => Command::AddHost { node: node.to_owned(), host: problem.fix_host.clone() },
            (_, Kind::Paused) => Command::Resume { queue },
            // In a journal of release 0.5.0, `last_ms` marks a job that has finished or may not be the culprit.
            (_, Kind::PoisonJob) if job > 0 && problem.last_ms == 0 => Command::Terminate { job },
            (_, Kind::TokenExpires) => Command::CreateToken { user },
            (_, Kind::ReloadFailed | Kind::HandlerUnavailable | Kind::HandlersDiffer | Kind::SettingsDiffer) => {
                Command::Reload { node: node.to_owned() }
            }
            (_, Kind::CertificateExpires) => Command::RenewCertificates,
            (_, Kind::FaultInjected) => Command::Heal,
            _ => return None,
        })
    }

    /// Returns the arguments to pass to `raftdeck`.
    pub fn words(&self) -> Vec<String> {
        match self {
            Command::Resume { queue } => with_name(&["resume"], queue),
            Command::Terminate { job } => with_name(&["terminate"], &job.to_string()),
            Command::Quiet { worker } => with_name(&["quiet"], worker),
            Command::Unquiet { worker } => with_name(&["quiet", "--off"], worker),
            Command::SetRunning { queue, jobs } => {
                with_name(&["limit", "--merge", "--running", &jobs.to_string()], queue)
            }
            Command::SetWaiting { queue, jobs } => {
                with_name(&["limit", "--merge", "--waiting", &jobs.to_string()], queue)
            }
            Command::SetRate { queue, jobs, period_ms } => {
                with_name(&["limit", "--merge", "--rate", &format!("{jobs}/{}s", *period_ms as f64 / 1000.0)], queue)
            }
            Command::CreateToken { user } => with_name(&["token", "create"], user),
            Command::Reload { node } => with_name(&["reload"], node),
            Command::Restart { node } => with_name(&["restart"], node),
            Command::AddHost { node, host } => words(&["cert", "node", node, host]),
            Command::RenewCertificates => words(&["cert", "renew"]),
            Command::Heal => words(&["heal"]),
        }
    }

    /// Describes what the command does, as a phrase that follows the command in the remedy's text.
    fn effect(&self) -> &'static str {
        match self {
            Command::Resume { .. } => "lets its jobs start",
            Command::Terminate { .. } => "gives up the job",
            Command::Quiet { .. } => "keeps jobs away from it",
            Command::Unquiet { .. } => "gives the quiet one jobs again",
            Command::SetRunning { .. } | Command::SetWaiting { .. } | Command::SetRate { .. } => "doubles the limit",
            Command::CreateToken { .. } | Command::AddHost { .. } => "makes one",
            Command::Restart { .. } => "starts it",
            Command::Reload { .. } => "then makes the node read its files",
            Command::RenewCertificates => "makes them",
            Command::Heal => "ends them",
        }
    }
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// Appends a name to a command, after `--` if the name could be mistaken for an option or a subcommand.
fn with_name(verb: &[&str], name: &str) -> Vec<String> {
    let separator = if raftdeck_types::command_words::needs_separator(name) { &["--"][..] } else { &[] };
    words(&[verb, separator, &[name]].concat())
}

/// Returns a flag and its value, joined by `=` if the value could be mistaken for an option.
fn option(flag: &str, name: &str) -> Vec<String> {
    if name.starts_with('-') { vec![format!("{flag}={name}")] } else { words(&[flag, name]) }
}

fn shell_quote(words: &[String]) -> String {
    shlex::try_join(words.iter().map(String::as_str)).unwrap_or_default()
}

/// Replaces placeholders by quoted words. The words are never searched, because a name may look like a placeholder.
fn fill(template: &str, placeholders: &[(&str, Vec<String>)]) -> String {
    let [(placeholder, words), others @ ..] = placeholders else { return template.to_owned() };
    Vec::from_iter(template.split(placeholder).map(|part| fill(part, others))).join(&shell_quote(words))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remedy {
    advice: String,
    pub command: Option<Command>,
}

impl Remedy {
    /// Builds the remedy for a problem. `node` is the name of the node that the problem concerns.
    pub fn of(problem: &Problem, node: &str) -> Remedy {
        let queue = &problem.queue;
        let handler_filter = [option("--queue", queue), option("--handler", &problem.handler)].concat();
        let advice = match Kind::of(problem) {
            Kind::Backlog if !problem.schedule.is_empty() => {
                "run the schedule less often; if it may skip runs, run `raftdeck {allow}`"
            }
            Kind::NearLimit if problem.resource == Resource::IdempotencyKeys.name() => {
                "give the user a larger share with `raftdeck share set`, or give the nodes more memory"
            }
            Kind::NearLimit if problem.resource == FINISHED_BYTES => {
                "raise jobs.keep_finished_mb, or remove it so that queues with their own retention are spared"
            }
            Kind::LimitReached | Kind::NearLimit if problem.resource == Resource::KeyStore.name() => {
                "delete keys with `raftdeck keys delete --prefix`, or raise keys.store_mb with `raftdeck config apply`"
            }
            _ if problem.fix() == Fix::AddHost => {
                "copy a certificate with that name to the node, which needs no restart"
            }
            _ if problem.fix() == Fix::SpeedUpSnapshot => {
                "its snapshot takes too long: check the bandwidth of its link to the leader, or write less meanwhile"
            }
            _ if problem.fix() == Fix::ClearFailedJobs => {
                "fix what `raftdeck errors` shows and run `raftdeck retry --state failed`, give those jobs up with `raftdeck purge --state failed`, or enlarge the disk"
            }
            kind => kind.advice(),
        };
        let placeholders = [
            ("NODE", words(&[node])),
            ("{errors}", [words(&["errors"]), handler_filter].concat()),
            ("{run}", with_name(&["schedule", "run"], &problem.schedule)),
            ("{allow}", with_name(&["limit", "--merge", "--max-wait", "unlimited"], queue)),
        ];
        let advice = fill(advice, &placeholders);
        Remedy { advice, command: Command::of(problem, node) }
    }

    /// Builds the remedy for a node that is down, and that runs on this machine.
    pub fn restart(node: &str) -> Remedy {
        Remedy { advice: "its process has ended".to_owned(), command: Some(Command::Restart { node: node.to_owned() }) }
    }

    /// Builds the remedy for an empty voter of a group that has no quorum, and thus no leader to resync it.
    pub fn when_empty() -> Remedy {
        Remedy { advice: "if its volume is not mounted, stop the node and mount it".to_owned(), command: None }
    }

    /// Builds the remedy for groups whose voters all run, but have no quorum because too many have lost data.
    pub fn after_data_loss(groups: &BTreeSet<u64>) -> Remedy {
        let groups = Vec::from_iter(groups.iter().map(u64::to_string)).join(",");
        let advice = format!(
            "run `raftdeck recover --group {groups} --accept-data-loss` to continue from the newest data that any node \
             has, unless you can give the nodes their data back; too many are empty, or have gone back in time"
        );
        Remedy { advice, command: None }
    }
}

/// The text is safe to print.
impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&plain(&self.advice))?;
        match &self.command {
            Some(command) => write!(f, "; `raftdeck {}` {}", plain(&shell_quote(&command.words())), command.effect()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_looks_like_a_placeholder_stays_a_name() {
        let placeholders = [("{errors}", words(&["errors", "{run}.mail"])), ("{run}", words(&["run", "NODE"]))];
        assert_eq!(fill("{errors}, then {run}", &placeholders), "errors '{run}.mail', then run NODE");
    }
}
