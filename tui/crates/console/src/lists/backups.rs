//! The backup requests that are still in the audit logs.

use raftdeck_admin::audit::rows::BACKUP_TEXT;

use super::{
    audit,
    declaration::{FieldKind, FormSpec, List, ListAction, bind},
};

pub(crate) const LIST: List = List {
    name: "backups",
    about: "when backups were requested, and by whom",
    read: Some(|reader, _| Box::pin(audit::read(reader, BACKUP_TEXT))),
    empty: "none among the last requests (A takes one)",
    actions: &[bind(&["A"], "backup", "take a backup", ListAction::Form(&TAKE))],
    ..audit::LIST
};

pub(crate) const TAKE: FormSpec =
    FormSpec::new("Take a backup", "backup _", &[("file", FieldKind::Text("on this machine"))]);
