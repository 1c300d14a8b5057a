//! Which calls on keys are in the audit log: those that administer the store, and deletions of ranges.

use bytes::Bytes;
use raftdeck_keys::{Action, AuthChange, Op, Span};
use raftdeck_shared::wire::{EtcdCall, operator_request::Request};

use super::{cluster::alarm_type, store::Store};
use crate::{access::Caller, api::call::Record};

/// Maximum of the ranges that an entry names, and of the bytes that it has of a key.
const RANGES_MAX: usize = 16;
const KEY_BYTES_MAX: usize = 200;

impl Store {
    /// Makes the entry for a call. `keys` are shown only to readers who may see all keys.
    pub(super) fn record(&self, caller: &Caller, method: &str, arguments: Vec<String>, keys: Vec<String>) -> Record {
        let user = self.sender.name().unwrap_or_default().escape_debug().to_string();
        Record::of(&self.context, caller, Request::Etcd(EtcdCall { method: method.into(), arguments, user }), keys)
    }

    /// Makes the entry for an operation, if it has one.
    pub(super) fn record_of(&self, op: &Op) -> Option<Record> {
        let caller = self.caller.as_ref()?;
        let mut keys = Vec::new();
        let (method, arguments) = match op.split().1 {
            Op::Do(action) | Op::Large(action) => {
                add_deleted_ranges(action, &mut keys);
                if keys.is_empty() {
                    return None;
                }
                ("DeleteRange", Vec::new())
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
}

fn add_deleted_ranges(action: &Action, ranges: &mut Vec<String>) {
    match action {
        Action::Delete(delete) if delete.span.single().is_none() && ranges.len() < RANGES_MAX => {
            ranges.push(range(&delete.span));
        }
        Action::Txn(txn) => {
            txn.success.iter().chain(&txn.failure).for_each(|action| add_deleted_ranges(action, ranges));
        }
        _ => {}
    }
}

fn range(span: &Span) -> String {
    let name = |key: &Bytes| key[..key.len().min(KEY_BYTES_MAX)].escape_ascii().to_string();
    match span.single() {
        Some(key) => format!("key={}", name(key)),
        None if *span == Span::prefix("") => "keys=all".into(),
        None if *span == Span::prefix(span.key.clone()) => format!("prefix={}", name(&span.key)),
        None => format!("keys={}..{}", name(&span.key), name(&span.end)),
    }
}

/// Returns the call that makes a change, and the names in it.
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
