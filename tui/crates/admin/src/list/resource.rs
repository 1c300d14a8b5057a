//! The [`Resource`] trait, which declares a list, and the generic command that prints any such list.

use std::collections::BTreeMap;

use clap::Args;
use raftdeck_shared::ids::GroupId;
use serde::Serialize;

use super::{Columns, Missing, Partial, Reader, Row, table};
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles},
    connect::{InGroup, Target},
    failure::Failure,
};

/// A list, implemented on its command's argument type. The table, the `--json` output and the console's rows are all
/// derived from its report.
pub trait Resource: Args + Send + Sync + 'static {
    /// The roles to which the console offers this list.
    const ROLES: Roles;

    const COLUMNS: Columns;

    /// If set, `--json` wraps the report in an object, under this field name.
    const JSON_FIELD: Option<&str> = None;

    type Report: Serialize;

    /// Reads the report from the cluster, noting any nodes or groups that did not answer.
    fn read(&self, reader: &Reader) -> impl Future<Output = Result<Partial<Self::Report>, Failure>>;

    fn rows(report: &Self::Report) -> Vec<Row>;

    /// Formats the report for a terminal of this width. Override it to print more than the table.
    fn text(report: &Self::Report, width: Option<usize>) -> String {
        table(Self::COLUMNS, width, &Self::rows(report))
    }
}

impl<R: Resource> Execute for R {
    const ROLES: Roles = <R as Resource>::ROLES;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        list(self, &context.target()?, context.out.columns).await
    }
}

/// Adds the option `--group` to a list that reads one Raft group. The list finds the group in the target of its reader.
#[derive(Clone, Debug, Args)]
pub struct PerGroup<R: Args> {
    #[command(flatten)]
    resource: R,
    #[command(flatten)]
    group: InGroup,
}

impl<R: Resource + Clone> Execute for PerGroup<R> {
    const ROLES: Roles = <R as Resource>::ROLES;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        list(&self.resource, &self.group.select(context.target()?).await?, context.out.columns).await
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(PerGroup { group: self.group.default_to(group)?, ..self.clone() })
    }
}

async fn list<R: Resource>(resource: &R, target: &Target, width: Option<usize>) -> Result<Outcome, Failure> {
    let Partial { found, missing } = resource.read(&Reader::of(target)?).await?;
    let text = R::text(&found, width);
    Ok(match R::JSON_FIELD {
        Some(field) => outcome(&BTreeMap::from([(field, found)]), &missing, text),
        None => outcome(&found, &missing, text),
    })
}

/// The JSON of a partial list: the report, plus the names of the nodes or groups whose rows are missing.
#[derive(Serialize)]
struct Incomplete<'a, T> {
    #[serde(flatten)]
    report: &'a T,
    unavailable: Vec<&'a str>,
}

/// Builds the command's outcome. If some rows are missing, the command prints the rest and then fails, so that scripts
/// cannot mistake a partial list for a complete one.
fn outcome(report: &impl Serialize, missing: &[Missing], text: String) -> Outcome {
    if missing.is_empty() {
        return Outcome::new(report, text);
    }
    let unavailable = missing.iter().map(|part| part.source.as_str()).collect();
    let reasons: Vec<String> = missing.iter().map(Missing::to_string).collect();
    Outcome { failed: Some(reasons.join("; ")), ..Outcome::new(&Incomplete { report, unavailable }, text) }
}
