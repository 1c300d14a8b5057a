//! The problems that the diagnosis has found.

use raftdeck_cluster::diagnosis::{Finding, Severity};
use raftdeck_text::tone::Tone;

use crate::list::{
    row::{Row, Value},
    table::Columns,
};

pub const COLUMNS: Columns = &[("object", 0), ("severity", 2), ("for", 0), ("cause", 1), ("problem", 0)];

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
