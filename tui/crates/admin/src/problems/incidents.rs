//! Lists past and ongoing problems, reconstructed from the nodes' journals.

use clap::Args;
use raftdeck_cluster::diagnosis::{
    diagnose,
    incidents::{History, Incident},
};
use raftdeck_shared::wire::{JournalRequest, journal_client::JournalClient};

use super::list::{row_id, with_fields};
use crate::{
    command::{Roles, roles},
    connect::one_node,
    failure::Failure,
    list::{Columns, Missing, Partial, Reader, Resource, Row, Value, column},
};

#[derive(Debug, Args)]
pub struct Incidents {}

impl Resource for Incidents {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = &[
        column("since", 0),
        column("duration", 0),
        column("object", 0),
        column("severity", 2),
        column("cause", 1),
        column("problem", 0),
    ];
    const JSON_FIELD: Option<&str> = Some("incidents");
    type Report = Vec<Incident>;

    /// We do not report a down node as missing, because the other nodes' journals record its outage.
    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Incident>>, Failure> {
        let snapshot = reader.snapshot().await?;
        let mut history = History::default();
        let mut missing = Vec::new();
        for node in snapshot.nodes.iter().filter(|node| node.answers()) {
            if let Err(why) = add_journal(&mut history, reader, &node.api).await {
                missing.push(Missing::new(&node.name, why.message()));
            }
        }
        Ok(Partial { found: history.incidents(snapshot, &diagnose(snapshot)), missing })
    }

    fn rows(incidents: &Self::Report) -> Vec<Row> {
        incidents.iter().map(row).collect()
    }
}

/// Reads all pages of one node's journal into `history`.
async fn add_journal(history: &mut History, reader: &Reader, address: &str) -> Result<(), Failure> {
    let mut client = JournalClient::new(reader.channel(address)?);
    let mut next = Some(JournalRequest::default());
    while let Some(request) = next {
        let reply = tokio::time::timeout(reader.timeout, client.read_journal(request))
            .await
            .map_err(|_| "it does not answer")?;
        let page = reply.map_err(|status| one_node::describe_status(&status))?.into_inner();
        page.records.iter().for_each(|record| history.add(page.node, record));
        next = if page.more { page.next } else { None };
    }
    Ok(())
}

pub fn row(incident: &Incident) -> Row {
    let since_ms = incident.since_ms();
    let id = format!("{since_ms} {}", row_id(&incident.finding));
    with_fields(Row::new(&id), &incident.finding)
        .field("until", incident.until_ms().map(Value::Time))
        .field("duration", duration(incident.until_ms().map(|until_ms| until_ms.saturating_sub(since_ms))))
        .argument("at_ms", Some(since_ms))
}

/// Returns the value for an incident's duration. An incident without a duration has not ended yet.
pub fn duration(ms: Option<u64>) -> Value {
    ms.map_or("ongoing".into(), Value::Span)
}
