//! The problems of the past and the present, from the journals of the nodes.

use raftdeck_cluster::diagnosis::{
    diagnose,
    incidents::{History, Incident},
};
use raftdeck_shared::wire::{JournalRequest, journal_client::JournalClient};

use super::rows;
use crate::{
    connect::{Target, one_node},
    failure::Failure,
    list::{
        reader::{Missing, Partial, Reader},
        row::{Row, Value},
        table::Columns,
    },
};

pub const COLUMNS: Columns =
    &[("since", 0), ("duration", 0), ("object", 0), ("severity", 2), ("cause", 1), ("problem", 0)];

/// The journals of the others tell of a node that is down, so that one does not count as missing.
pub async fn read(target: &Target) -> Result<Partial<Vec<Incident>>, Failure> {
    let snapshot = target.snapshot().await?;
    let reader = Reader::of(target)?;
    let mut history = History::default();
    let mut missing = Vec::new();
    for row in snapshot.nodes.iter().filter(|row| row.answers()) {
        if let Err(why) = add_journal(&mut history, &reader, &row.api).await {
            missing.push(Missing { source: row.name.clone(), why: why.message().to_owned() });
        }
    }
    Ok(Partial { found: history.incidents(&snapshot, &diagnose(&snapshot)), missing })
}

async fn add_journal(history: &mut History, reader: &Reader, address: &str) -> Result<(), Failure> {
    let mut client = JournalClient::new(reader.channel(address)?);
    let mut next = Some(JournalRequest::default());
    while let Some(request) = next {
        let reply = tokio::time::timeout(reader.timeout, client.read_journal(request))
            .await
            .map_err(|_| "it does not answer")?;
        let page = reply.map_err(|status| one_node::why(&status))?.into_inner();
        page.records.iter().for_each(|record| history.add(page.node, record));
        next = if page.more { page.next } else { None };
    }
    Ok(())
}

pub fn row(incident: &Incident) -> Row {
    let since_ms = incident.since_ms();
    let id = format!("{since_ms} {}", rows::row_id(&incident.finding));
    rows::with_fields(Row::new(&id), &incident.finding)
        .field("until", incident.until_ms().map(Value::Time))
        .field("duration", duration(incident.until_ms().map(|until_ms| until_ms.saturating_sub(since_ms))))
        .argument("at_ms", Some(since_ms))
}

pub fn duration(ms: Option<u64>) -> Value {
    ms.map_or("ongoing".into(), Value::Span)
}
