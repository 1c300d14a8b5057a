//! `backups`: lists the backup requests that are still in the audit logs.

use clap::Args;
use raftdeck_text::values::date_time;
use serde::Serialize;

use super::rows::{self, Entry};
use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, table},
};

#[derive(Debug, Args)]
pub struct Backups {}

#[derive(Debug, Serialize)]
pub struct Report {
    backups: Vec<Entry>,
    last_complete_ms: Option<u64>,
}

impl Resource for Backups {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = rows::COLUMNS;
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let requests = rows::latest(reader, rows::BACKUP_TEXT).await?;
        // A requested backup may still fail on the caller's machine, so the nodes also record the last complete one.
        let snapshot = reader.target.query_nodes().await.snapshot();
        let last_complete_ms = snapshot.statuses().map(|status| status.last_backup_ms).max().filter(|ms| *ms > 0);
        Ok(requests.map(|backups| Report { backups, last_complete_ms }))
    }

    fn rows(report: &Report) -> Vec<Row> {
        report.backups.iter().map(Entry::row).collect()
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        let last = report.last_complete_ms.map_or_else(|| "none".to_owned(), date_time);
        format!("{}\nlast complete backup: {last}", table(Self::COLUMNS, width, &Self::rows(report)))
    }
}
