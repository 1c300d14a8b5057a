//! The context in which a command runs: its cluster, its output, and which optional facts its caller needs. A *fact* is
//! something that a command reads from the cluster before it plans a change.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use raftdeck_shared::cluster_time;

use super::shell;
use crate::{
    caller::Caller,
    connect::{ClusterArgs, Target},
    failure::Failure,
    out::Out,
};

/// How long a script waits for a fact that may lead to a warning.
const WARNING_TIMEOUT: Duration = Duration::from_secs(5);

/// How long any command waits for a fact that only serves as a hint.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// How much the caller needs an optional fact, i.e. one that the change itself doesn't depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Unused,
    /// Try to read the fact, but carry on without it after an error or this timeout.
    Optional(Duration),
    Required,
}

/// How much the caller needs the facts for warnings, and the facts for the preview.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Needs {
    pub(crate) warning: Need,
    pub(crate) preview: Need,
}

impl Needs {
    pub(crate) const SCRIPT: Needs = Needs { warning: Need::Optional(WARNING_TIMEOUT), preview: Need::Unused };

    /// Dry runs and the console's confirmations require all facts, since their purpose is to show them.
    pub(crate) const ALL: Needs = Needs { warning: Need::Required, preview: Need::Required };
}

#[derive(Clone, Debug)]
pub struct Context {
    /// The command-line options that select the cluster, for commands that work on its files.
    pub cluster_args: ClusterArgs,
    pub out: Out,
    /// The target cluster. It is resolved lazily, because some commands don't need one.
    resolved_target: Arc<OnceLock<Target>>,
    /// Whether the command line is about to change the cluster.
    is_change: bool,
    needs: Needs,
    is_confirmed: bool,
}

impl Context {
    pub fn of_command_line(cluster_args: ClusterArgs, json: bool, is_change: bool) -> Context {
        Context {
            cluster_args,
            out: Out::new(Caller::CommandLine, json),
            resolved_target: Arc::default(),
            is_change,
            needs: Needs::SCRIPT,
            is_confirmed: false,
        }
    }

    /// Creates a context for an already resolved target. Output goes to the target's caller.
    pub fn of_target(target: &Target, json: bool) -> Context {
        Context {
            cluster_args: target.location.clone(),
            out: Out::new(target.caller.clone(), json),
            resolved_target: Arc::new(target.clone().into()),
            is_change: false,
            needs: Needs::SCRIPT,
            is_confirmed: false,
        }
    }

    pub(crate) fn with_needs(&self, needs: Needs) -> Context {
        Context { needs, ..self.clone() }
    }

    pub(crate) fn confirmed(&self) -> Context {
        Context { is_confirmed: true, ..self.clone() }
    }

    /// Returns true if a person has seen and confirmed the plan. Only then must a change fail if its facts are stale.
    /// Concurrent scripts have confirmed nothing, and shouldn't fail because of each other.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Reads a fact that may lead to a warning. If the read fails in a script, the command goes ahead. A fact that could
    /// reveal an [unnamed effect](super::Preview::warn_of_unnamed) is therefore never optional.
    pub async fn for_warning<T>(
        &self,
        read: impl Future<Output = Result<T, impl Into<Failure>>>,
    ) -> Result<Option<T>, Failure> {
        match read_fact(self.needs.warning, read).await {
            Err(_) if self.needs.warning != Need::Required => Ok(None),
            read => read,
        }
    }

    /// Reads a fact that only serves to describe the change. Skips the read if no preview will be shown.
    pub async fn for_preview<T>(
        &self,
        read: impl Future<Output = Result<T, impl Into<Failure>>>,
    ) -> Result<Option<T>, Failure> {
        match read_fact(self.needs.preview, read).await {
            Err(_) if self.needs.preview != Need::Required => Ok(None),
            read => read,
        }
    }

    /// Reads a fact that is merely nice to have, such as names to suggest for a typo. Ignores errors.
    pub async fn for_hint<T>(&self, read: impl Future<Output = Result<T, impl Into<Failure>>>) -> Option<T> {
        read_fact(Need::Optional(HINT_TIMEOUT), read).await.unwrap_or_default()
    }

    pub fn target(&self) -> Result<Target, Failure> {
        let target = match self.resolved_target.get() {
            Some(target) => target,
            None => {
                let target = self.find()?;
                // This must precede the first request, whose timeouts would otherwise be in real time.
                if target.file.as_ref().is_some_and(|file| file.timing.is_slow_motion()) && shell::waits_for_clock() {
                    cluster_time::allow_control();
                }
                self.resolved_target.get_or_init(|| target)
            }
        };
        Ok(Target { caller: self.out.caller.clone(), ..target.clone() })
    }

    /// Returns the target, but never falls back to the installed cluster, which an experiment must not break.
    pub fn named_target(&self) -> Result<Target, Failure> {
        if self.resolved_target.get().is_none() {
            let named = Target::find_named(&self.cluster_args)?;
            self.resolved_target.get_or_init(|| named);
        }
        self.target()
    }

    fn find(&self) -> Result<Target, Failure> {
        let target = Target::find(&self.cluster_args)?;
        if self.is_change {
            target.check_changeable()?;
        }
        if target.fallback.is_some() {
            Caller::CommandLine.notify(&format!("using the installed cluster {}", target.name()));
        }
        Ok(target)
    }

    /// Returns the target, if the command has resolved it.
    pub(crate) fn resolved_target(&self) -> Option<&Target> {
        self.resolved_target.get()
    }

    /// Returns the cluster's name, if the command has resolved its target.
    pub fn cluster_name(&self) -> Option<String> {
        self.resolved_target.get().map(Target::name)
    }
}

async fn read_fact<T>(
    need: Need,
    read: impl Future<Output = Result<T, impl Into<Failure>>>,
) -> Result<Option<T>, Failure> {
    let answer = match need {
        Need::Unused => return Ok(None),
        Need::Optional(limit) => cluster_time::timeout(limit, Box::pin(read))
            .await
            .ok_or_else(|| format!("no answer within {} s", limit.as_secs()))?,
        Need::Required => Box::pin(read).await,
    };
    answer.map(Some).map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn only_a_preview_fails_for_an_optional_fact() {
        let denied = || ready(Err::<(), _>("denied"));
        let hanging = pending::<Result<(), Failure>>;
        let script = Context::of_command_line(ClusterArgs::default(), false, true);
        assert_eq!(script.for_preview(hanging()).await, Ok(None));
        assert_eq!(script.for_hint(denied()).await, None);
        assert_eq!(script.for_warning(denied()).await, Ok(None));

        let impatient = script.with_needs(Needs { warning: Need::Optional(Duration::ZERO), ..Needs::SCRIPT });
        assert_eq!(impatient.for_warning(hanging()).await, Ok(None));

        let dry_run = script.with_needs(Needs::ALL);
        assert_eq!(dry_run.for_warning(denied()).await, Err("denied".into()));
        assert_eq!(dry_run.for_preview(denied()).await, Err("denied".into()));
    }
}
