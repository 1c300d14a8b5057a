//! `user set`: adds a user, or replaces its rights.

use std::collections::BTreeSet;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    identity::Role,
    wire::{self, change_user_request::Change as UserChange},
};
use raftdeck_users::{ALL_KEYS, CELERY_KEYS, Grant};

use super::{
    access::{AccessList, Account},
    request::{Facts, Plan, check_user_name, no_user, read_list},
    rows::{describe_grant, grant_values},
    similar_name,
};
use crate::{
    command::{ActionKind, Change, Context, Difference, Impact, Merge, Outcome, Preview, Roles, Statuses, roles},
    failure::Failure,
};

#[derive(Clone, Debug, Args)]
pub struct Set {
    /// Name of the user
    name: String,
    /// Roles of the user: viewer, submitter, worker, operator or admin
    #[arg(long, value_name = "ROLE,..", value_delimiter = ',', required_unless_present = "merge")]
    role: Vec<Role>,
    /// Limit the user to these queues [default: all]
    #[arg(long, value_name = "QUEUE,..", value_delimiter = ',')]
    queue: Vec<String>,
    /// Give the user the keys with these prefixes [default: Celery's keys for a submitter or worker, or with --queue; otherwise all]
    #[arg(long, value_name = "PREFIX,..", value_delimiter = ',')]
    key_prefix: Vec<String>,
    #[command(flatten)]
    merge: Merge,
}

impl Change for Set {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = Facts;
    type Plan = Plan;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        check_user_name(&self.name)?;
        let list = read_list(context).await?;
        Facts::with_list(context, &self.name, UserChange::Set(self.request(&list)?), Some(list)).await
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let name = &self.name;
        let list = facts.list.as_ref().ok_or("the users were not read")?;
        let old = facts.user().filter(|user| !user.disabled).and_then(|user| user.grant.as_ref()).map(from_wire);
        let new = from_wire(&self.request(list)?).with_default_keys(old.as_ref());
        let after = format!("{}; also on open connections", describe_grant(&to_wire(&new)));
        let (plan, mut preview) = facts.plan(format!("Set the rights of user {name}?"), &after)?;
        if facts.account().is_some_and(Account::is_locked_out) {
            preview.warn_of_unnamed([format!("user {name} was locked out, and its certificates work again")]);
        }
        if self.key_prefix == [ALL_KEYS] && !old.as_ref().is_some_and(has_all_keys) {
            preview.warn_of_unnamed([format!("an empty prefix lets user {name} use all keys")]);
        }
        if let Some(old) = &old {
            preview.changes = Difference::between(grant_values(&to_wire(old)), grant_values(&to_wire(&new)));
            preview.warn_of_unnamed(self.gains_by_omission(old, &new));
            if self.merge.is_set {
                preview.warnings.extend(lost_rights_warnings(name, old, &new));
            }
            preview.warnings.extend(lost_celery_keys(name, old, &new));
        }
        preview.hints.extend(similar_name(name, list.names()));
        Ok((plan, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        plan.change_rights(context).await
    }
}

impl Set {
    /// Returns the grant to send. The leader adds the default keys.
    fn request(&self, list: &AccessList) -> Result<wire::Grant, Failure> {
        let mut kept = if self.merge.is_set { self.merge_base(list)? } else { wire::Grant::default() };
        // The default keys shrink with the queues.
        if !self.queue.is_empty() && kept.queues.is_empty() && kept.key_prefixes == [CELERY_KEYS] {
            kept.key_prefixes.clear();
        }
        // Each option that was given replaces its whole list. The other lists come from `kept`.
        let given_or = |given: &[String], kept: &[String]| if given.is_empty() { kept } else { given }.to_vec();
        let roles = given_or(&Vec::from_iter(self.role.iter().map(Role::to_string)), kept.all_roles());
        let mut grant = wire::Grant {
            queues: given_or(&self.queue, &kept.queues),
            key_prefixes: given_or(&self.key_prefix, &kept.key_prefixes),
            ..Default::default()
        };
        match &roles[..] {
            [role] if grant.key_prefixes.is_empty() => grant.role.clone_from(role),
            // Several roles, or any key prefixes, need the field `roles`.
            _ => grant.roles = roles,
        }
        Ok(grant)
    }

    /// Returns the rights that `--merge` starts from.
    fn merge_base(&self, list: &AccessList) -> Result<wire::Grant, Failure> {
        let name = &self.name;
        match list.user(name) {
            Some(user) if user.disabled => {
                Err(format!("user {name} is disabled; to enable it, name all its rights without --merge").into())
            }
            Some(user) => Ok(user.grant.clone().unwrap_or_default()),
            None if self.role.is_empty() => Err(no_user(list, name)),
            None => Ok(wire::Grant::default()),
        }
    }

    /// Describes the queues and keys that the user gains because an option was left out.
    fn gains_by_omission(&self, old: &Grant, new: &Grant) -> Vec<String> {
        let name = &self.name;
        let advice = if self.merge.is_set { "" } else { ", which --merge avoids" };
        let mut gains = Vec::new();
        if !old.queues.is_empty() && new.queues.is_empty() {
            gains.push(format!("leaving out --queue lets user {name} use all queues{advice}"));
        }
        // Without prefixes, the keys follow the queues, and the command has named those.
        let has_own_prefixes = old.key_prefixes.iter().any(|prefix| prefix != CELERY_KEYS || !old.queues.is_empty());
        let follows_queues = !has_own_prefixes && !new.queues.is_empty();
        if self.key_prefix.is_empty() && !has_all_keys(old) && !follows_queues {
            let gained = outside(&new.usable_prefixes(), &old.usable_prefixes());
            if has_all_keys(new) {
                gains.push(format!("leaving out --key-prefix lets user {name} use all keys{advice}"));
            } else if !gained.is_empty() {
                let gained = gained.join(", ");
                gains.push(format!("leaving out --key-prefix lets user {name} use the keys under {gained}{advice}"));
            }
        }
        gains
    }
}

fn has_all_keys(grant: &Grant) -> bool {
    !grant.is_limited()
}

/// Returns the `prefixes` that none of the `others` contains.
fn outside(prefixes: &BTreeSet<String>, others: &BTreeSet<String>) -> Vec<String> {
    prefixes.iter().filter(|prefix| !others.iter().any(|other| prefix.starts_with(other))).cloned().collect()
}

/// Returns warnings about rights that the user loses even with `--merge`, where each given option still replaces its
/// whole list.
fn lost_rights_warnings(name: &str, old: &Grant, new: &Grant) -> Vec<String> {
    let mut lists = vec![
        ("--queue", texts(old.queues.difference(&new.queues))),
        ("--key-prefix", texts(old.key_prefixes.difference(&new.key_prefixes))),
    ];
    // Do not warn about replacing a single role: that is the normal way to change it.
    if old.roles.len() > 1 {
        lists.push(("--role", texts(old.roles.difference(&new.roles))));
    }
    let mut warnings = Vec::new();
    for (option, lost) in lists {
        if !lost.is_empty() {
            let lost = lost.join(", ");
            warnings.push(format!("user {name} loses {lost}: {option} replaces the whole list, also with --merge"));
        }
    }
    if old.queues.is_empty() && !new.queues.is_empty() {
        warnings.push(format!("user {name} loses all other queues"));
    }
    if has_all_keys(old) && !has_all_keys(new) {
        warnings.push(format!("user {name} may no longer use all keys"));
    }
    warnings
}

/// Returns a warning if the user loses access to Celery's keys for its queues. That access is implicit, and ends once
/// the user has explicit key prefixes.
fn lost_celery_keys(name: &str, old: &Grant, new: &Grant) -> Option<String> {
    if !old.key_prefixes.is_empty() || new.key_prefixes.is_empty() {
        return None;
    }
    let lost = outside(&old.usable_prefixes(), &new.key_prefixes);
    if lost.is_empty() {
        return None;
    }
    Some(format!("user {name} loses Celery's keys; to keep them, add --key-prefix {}", lost.join(",")))
}

fn texts(items: impl IntoIterator<Item: ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn from_wire(grant: &wire::Grant) -> Grant {
    Grant {
        roles: grant.all_roles().iter().filter_map(|role| role.parse().ok()).collect(),
        queues: grant.queues.iter().map(Into::into).collect(),
        key_prefixes: grant.key_prefixes.iter().cloned().collect(),
    }
}

fn to_wire(grant: &Grant) -> wire::Grant {
    wire::Grant {
        roles: texts(&grant.roles),
        queues: texts(&grant.queues),
        key_prefixes: texts(&grant.key_prefixes),
        ..wire::Grant::default()
    }
}
