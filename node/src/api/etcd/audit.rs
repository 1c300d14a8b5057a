//! Audit entries for key-value calls. We audit administrative calls and range deletions.

use bytes::Bytes;
use raftdeck_keys::{Action, AuthChange, Op, Span};
use raftdeck_shared::wire::{EtcdCall, operator_request::Request};

use super::{cluster::alarm_type, store::Store};
use crate::{access::Caller, api::call::AuditRecord};

/// Maximum number of ranges listed in an entry. Each key is truncated to `KEY_BYTES_MAX`.
const RANGES_MAX: usize = 16;
const KEY_BYTES_MAX: usize = 200;

impl Store {
    /// Creates the audit entry for a call. `keys` are only shown to readers who may see all keys.
    pub(super) fn record(
        &self,
        caller: &Caller,
        method: &str,
        arguments: Vec<String>,
        keys: Vec<String>,
    ) -> AuditRecord {
        let user = self.sender.name().unwrap_or_default().escape_debug().to_string();
        AuditRecord::for_request(
            &self.context,
            caller,
            Request::Etcd(EtcdCall { method: method.into(), arguments, user }),
            keys,
        )
    }

    /// Creates the audit entry for an operation, or returns `None` if it is not audited.
    pub(super) fn record_of(&self, op: &Op) -> Option<AuditRecord> {
        let caller = self.caller.as_ref()?;
        let mut keys = Vec::new();
        let (method, arguments) = match op.split().1 {
            Op::Do(action) | Op::Large(action) => {
                return self.record_of_deletion(caller, action);
            }
            Op::Compact { revision } => ("Compact", vec![revision.to_string()]),
            Op::Alarm { alarm, is_raised } => {
                let action = if *is_raised { "raise" } else { "clear" };
                ("Alarm", vec![action.into(), alarm_type(alarm.kind).as_str_name().into()])
            }
            Op::Auth(change) => {
                match change {
                    AuthChange::GrantPermission { span, access, .. } => {
                        keys = vec![range(span), format!("access={access:?}")];
                    }
                    AuthChange::RevokePermission { span, .. } => keys = vec![range(span)],
                    _ => {}
                }
                auth_call(change)
            }
            _ => return None,
        };
        Some(self.record(caller, method, arguments, keys))
    }

    /// Creates the audit entry for an action that deletes ranges. Returns `None` if it deletes at most single keys.
    fn record_of_deletion(&self, caller: &Caller, action: &Action) -> Option<AuditRecord> {
        let mut spans = Vec::new();
        add_deleted_ranges(action, &mut spans);
        if spans.is_empty() {
            return None;
        }
        let mut keys = Vec::from_iter(spans.iter().take(RANGES_MAX).map(|span| range(span)));
        if spans.len() > RANGES_MAX {
            keys.push(format!("more_ranges={}", spans.len() - RANGES_MAX));
        }
        let record = self.record(caller, "DeleteRange", Vec::new(), keys);
        // Deleting every key counts as an administrative call, unless the caller is restricted to part of the store.
        let deletes_all = spans.contains(&&Span::prefix("")) && !caller.principal.is_limited();
        Some(if deletes_all { record.into_administration() } else { record })
    }
}

/// Collects the ranges that an action deletes. Includes both transaction branches, since we do not know which will run.
fn add_deleted_ranges<'a>(action: &'a Action, spans: &mut Vec<&'a Span>) {
    match action {
        Action::Delete(delete) if delete.span.single().is_none() => spans.push(&delete.span),
        Action::Txn(txn) => {
            txn.success.iter().chain(&txn.failure).for_each(|action| add_deleted_ranges(action, spans));
        }
        _ => {}
    }
}

/// Formats a key range for the audit log.
fn range(span: &Span) -> String {
    let name = |key: &Bytes| key[..key.len().min(KEY_BYTES_MAX)].escape_ascii().to_string();
    match span.single() {
        Some(key) => format!("key={}", name(key)),
        None if *span == Span::prefix("") => "keys=all".into(),
        None if *span == Span::prefix(span.key.clone()) => format!("prefix={}", name(&span.key)),
        None => format!("keys={}..{}", name(&span.key), name(&span.end)),
    }
}

/// Returns the etcd method that makes a change, and the user and role names involved.
fn auth_call(change: &AuthChange) -> (&'static str, Vec<String>) {
    let (method, names) = match change {
        AuthChange::Enable => ("AuthEnable", vec![]),
        AuthChange::Disable => ("AuthDisable", vec![]),
        AuthChange::AddUser { user, .. } => ("UserAdd", vec![user]),
        AuthChange::DeleteUser { user } => ("UserDelete", vec![user]),
        AuthChange::SetPassword { user, .. } => ("UserChangePassword", vec![user]),
        AuthChange::GrantRole { user, role } => ("UserGrantRole", vec![user, role]),
        AuthChange::RevokeRole { user, role } => ("UserRevokeRole", vec![user, role]),
        AuthChange::AddRole { role } => ("RoleAdd", vec![role]),
        AuthChange::DeleteRole { role } => ("RoleDelete", vec![role]),
        AuthChange::GrantPermission { role, .. } => ("RoleGrantPermission", vec![role]),
        AuthChange::RevokePermission { role, .. } => ("RoleRevokePermission", vec![role]),
    };
    (method, names.into_iter().map(|name| name.escape_debug().take(200).collect()).collect())
}
