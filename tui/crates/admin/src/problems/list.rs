//! `problems`: lists the problems (findings) that the diagnosis detects in the cluster. With `--since`, it lists
//! incidents instead, which also include problems that have ended.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::diagnosis::{Finding, Severity, diagnose, incidents::Incident, serialize_findings};
use raftdeck_text::{duration, ms, now_ms, tone::Tone};
use serde::Serialize;

use super::incidents::Incidents;
use crate::{
    command::{ANYBODY, Roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, Value, column, table},
};

#[derive(Debug, Args)]
pub struct Problems {
    /// Also list the problems that have ended within this time, each with its start and end
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    since: Option<Duration>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Report {
    Current(#[serde(serialize_with = "serialize_findings")] Vec<Finding>),
    Since(Vec<Incident>),
}

impl Resource for Problems {
    const ROLES: Roles = ANYBODY;
    const COLUMNS: Columns =
        &[column("object", 0), column("severity", 2), column("for", 0), column("cause", 1), column("problem", 0)];
    const JSON_FIELD: Option<&str> = Some("problems");
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let Some(since) = self.since else {
            return Ok(Partial::complete(Report::Current(diagnose(reader.snapshot().await?))));
        };
        let from_ms = now_ms().saturating_sub(ms(since));
        let mut incidents = Incidents {}.read(reader).await?;
        incidents.found.retain(|incident| incident.until_ms().is_none_or(|until_ms| until_ms >= from_ms));
        Ok(incidents.map(Report::Since))
    }

    fn rows(report: &Report) -> Vec<Row> {
        match report {
            Report::Current(findings) => findings.iter().map(row).collect(),
            Report::Since(incidents) => Incidents::rows(incidents),
        }
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        let columns = if matches!(report, Report::Since(_)) { Incidents::COLUMNS } else { Self::COLUMNS };
        table(columns, width, &Self::rows(report))
    }
}

pub fn tone(finding: &Finding) -> Tone {
    match finding.severity() {
        Severity::Warning => Tone::Warn,
        Severity::Critical => Tone::Bad,
    }
}

pub fn row_id(finding: &Finding) -> String {
    format!("{} {} {}", finding.kind.name(), finding.object, finding.handler)
}

pub fn row(finding: &Finding) -> Row {
    with_fields(Row::new(&row_id(finding)), finding).field("for", finding.since_ms.map(Value::Age))
}

/// Adds the fields that the rows of findings and incidents have in common.
pub(crate) fn with_fields(row: Row, finding: &Finding) -> Row {
    let effects = Vec::from_iter(finding.effects.iter().map(|effect| format!("{}: {}", effect.object, effect.detail)));
    let groups = Vec::from_iter(finding.groups.iter().map(|group| format!("g{group}")));
    row.toned("object", finding.object.to_string(), tone(finding))
        .toned("severity", finding.severity().name(), tone(finding))
        .field("since", finding.since_ms.map(Value::Time))
        .field("cause", finding.kind.name())
        .field("problem", finding.summary())
        .toned("remedy", finding.remedy(), Tone::Key)
        .field("effects", effects.join("\n"))
        .field("groups", groups.join(" "))
        .field("seen from", finding.seen_from.join(" "))
}
