//! Applies a plan, or prints it as a dry run.

use futures_util::future::LocalBoxFuture;
use raftdeck_shared::plain::plain;
use serde::Serialize;

use super::{context::Context, execute::Outcome, preview::Preview};
use crate::{failure::Failure, jobs::filter};

/// The boxed future of one step of a command.
pub(crate) type Step<'a, T> = LocalBoxFuture<'a, Result<T, Failure>>;

/// A type-erased plan.
pub(crate) struct ErasedPlan<'a> {
    pub(crate) preview: Preview,
    pub(crate) apply: Box<dyn FnOnce(Context) -> Step<'a, Outcome> + 'a>,
}

#[derive(Serialize)]
struct DryRun<'a, S> {
    /// The jobs that match, for a command that selects jobs by a filter.
    #[serde(flatten)]
    summary: Option<S>,
    cluster: Option<String>,
    preview: &'a Preview,
}

impl ErasedPlan<'_> {
    /// Fails if the plan does more than its command names. Call this if nobody has confirmed the plan.
    pub(crate) fn refuse_unnamed(&self) -> Result<(), Failure> {
        if self.preview.unnamed.is_empty() {
            return Ok(());
        }
        Err(format!("{}. Nothing was changed; --yes confirms this", self.preview.unnamed.join(". Also, ")).into())
    }

    /// Applies the plan. Prints the old and new values, the outcome, and any warnings that haven't been confirmed.
    pub(crate) async fn apply_and_reply(self, context: &Context) -> Result<(), Failure> {
        let ErasedPlan { preview, apply } = self;
        let mut warnings = Vec::new();
        if !context.is_confirmed() {
            warnings.extend(preview.all_warnings().cloned());
        }
        // We normally warn after the change, so that a failure prints only one line. An outage is announced up front.
        if preview.loses_quorum {
            for warning in std::mem::take(&mut warnings) {
                context.out.warn(&warning);
            }
        }
        let outcome = apply(context.clone()).await?;
        for change in &preview.changes {
            context.out.note(&plain(&change.to_string()))?;
        }
        // Drop the warnings if nothing was done. After a partial failure they still apply.
        if outcome.failed.is_some() && outcome.text.is_empty() {
            warnings.clear();
        }
        let printed = outcome.print(&context.out);
        for warning in &warnings {
            context.out.warn(warning);
        }
        printed
    }

    pub(crate) fn print_dry_run(self, context: &Context) -> Result<(), Failure> {
        let preview = self.preview;
        let cluster = context.cluster_name();
        let mut lines = preview.lines(cluster.as_deref(), "now");
        lines.insert(0, format!("dry run: {}", plain(&preview.prompt)));
        let report = DryRun { summary: preview.summary.as_ref().map(filter::Summary::of), cluster, preview: &preview };
        if let Some(summary) = &preview.summary {
            // Scripts read the count of jobs from stdout.
            context.out.print(&report, || filter::describe_summary(summary))?;
            if !context.out.json {
                lines.iter().for_each(|line| context.out.caller.notify(line));
            }
            if summary.incomplete {
                return Err(format!("the count is incomplete: {}", preview.now).into());
            }
        } else {
            context.out.print(&report, || lines.join("\n"))?;
        }
        preview.partial_failure.map_or(Ok(()), |why| Err(why.into()))
    }
}
