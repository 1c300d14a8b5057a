//! `user` and `token`: manage the users of a cluster with TLS.
//!
//! A user's rights (a grant) consist of roles, and optionally of the queues and key prefixes that the user is limited
//! to. They override the role in any certificate with the user's name.

pub mod access;
mod list;
mod request;
pub mod rows;
pub mod share;
pub mod tokens;

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    cluster::check_name,
    identity::Role,
    plain::plain,
    wire::{self, change_user_request::Change as UserChange},
};
use raftdeck_text::{
    day, duration, ms,
    nearest::{nearest, unknown_name},
    now_ms,
};
use raftdeck_users::celery_prefix;
use serde::Serialize;

pub use self::list::List;
use self::{
    access::{AccessList, Account},
    request::{Facts, Plan, check_user_name, no_user, read_list},
    rows::{describe_grant, grant_values, role_list},
};
use crate::{
    command::{
        ActionKind, Change, Context, Difference, ForRows, Impact, Merge, Outcome, Preview, Risk, Roles, SelectedRows,
        Shown, Statuses, roles, words,
    },
    failure::Failure,
    list::ObjectId,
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
    /// Limit the user to the keys with these prefixes [default: all keys; with --queue, only Celery's keys of those queues]
    #[arg(long, value_name = "PREFIX,..", value_delimiter = ',')]
    key_prefix: Vec<String>,
    #[command(flatten)]
    merge: Merge,
}

impl Set {
    /// Returns the user's rights as they will be after this command.
    fn applied_to(&self, list: Option<&AccessList>) -> Result<wire::Grant, Failure> {
        let kept = match list {
            Some(list) if self.merge.is_set => self.merge_base(list)?,
            Some(_) | None => wire::Grant::default(),
        };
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
}

/// Returns a warning if a new name resembles a known one, and so may be a typo.
pub(crate) fn similar_name<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    let similar = nearest(name, known)?;
    (similar != name).then(|| format!("the name {name:?} is new; did you mean {similar:?}?"))
}

/// Returns warnings about rights that the user loses even with `--merge`, where each given option still replaces its
/// whole list.
fn lost_rights_warnings(name: &str, old: &wire::Grant, new: &wire::Grant) -> Vec<String> {
    let mut lists = vec![
        ("--queue", &old.queues[..], &new.queues[..]),
        ("--key-prefix", &old.key_prefixes[..], &new.key_prefixes[..]),
    ];
    // Do not warn about replacing a single role: that is the normal way to change it.
    if old.all_roles().len() > 1 {
        lists.push(("--role", old.all_roles(), new.all_roles()));
    }
    let mut warnings = Vec::new();
    for (option, before, after) in lists {
        let mut lost = before.to_vec();
        lost.retain(|item| !after.contains(item));
        if !lost.is_empty() {
            warnings.push(format!(
                "user {name} loses {}: {option} replaces the whole list, also with --merge",
                lost.join(", ")
            ));
        }
    }
    if old.queues.is_empty() && !new.queues.is_empty() {
        warnings.push(format!("user {name} loses all other queues"));
    }
    if !is_limited(old) && is_limited(new) {
        warnings.push(format!("user {name} may no longer use all keys"));
    }
    warnings
}

/// Returns warnings about rights that the user gains, by being re-enabled or because an option was omitted.
fn gained_rights_warnings(user: &wire::User, new: &wire::Grant) -> Vec<String> {
    let name = &user.name;
    if user.disabled {
        return vec![format!("user {name} was disabled, and its certificates work again")];
    }
    let old = user.grant.clone().unwrap_or_default();
    let mut warnings = Vec::new();
    if !old.queues.is_empty() && new.queues.is_empty() {
        warnings.push(format!("without --queue, user {name} may use all queues; --merge keeps its limits"));
    }
    if is_limited(&old) && !is_limited(new) {
        warnings.push(format!("without --key-prefix, user {name} may use all keys"));
    } else if !old.key_prefixes.is_empty() && new.key_prefixes.is_empty() {
        warnings.push(format!(
            "without --key-prefix, user {name} gets Celery's keys of its queues instead of its prefixes"
        ));
    }
    warnings
}

/// Returns a warning if the user loses access to Celery's keys for its queues. That access is implicit, and ends once
/// the user has explicit key prefixes.
fn lost_celery_keys(name: &str, old: &wire::Grant, new: &wire::Grant) -> Option<String> {
    if !old.key_prefixes.is_empty() || new.key_prefixes.is_empty() {
        return None;
    }
    let mut lost = Vec::from_iter(old.queues.iter().map(|queue| celery_prefix(queue)));
    lost.retain(|prefix| !new.key_prefixes.iter().any(|kept| prefix.starts_with(kept)));
    if lost.is_empty() {
        return None;
    }
    Some(format!("user {name} loses Celery's keys; to keep them, add --key-prefix {}", lost.join(",")))
}

/// Returns true if a grant is limited to certain queues or key prefixes.
fn is_limited(grant: &wire::Grant) -> bool {
    !grant.queues.is_empty() || !grant.key_prefixes.is_empty()
}

impl Change for Set {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = Facts;
    type Plan = Plan;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        check_user_name(&self.name)?;
        let list = if self.merge.is_set {
            Some(read_list(context).await?)
        } else {
            context.for_warning(read_list(context)).await?
        };
        let grant = self.applied_to(list.as_ref())?;
        Facts::with_list(context, &self.name, UserChange::Set(grant), list).await
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let name = &self.name;
        let new = self.applied_to(facts.list.as_ref())?;
        let after = format!("{}; also on open connections", describe_grant(&new));
        let (plan, mut preview) = facts.plan(format!("Set the rights of user {name}?"), &after)?;
        if let Some(user) = facts.user() {
            let old = user.grant.clone().unwrap_or_default();
            if !user.disabled {
                preview.changes = Difference::between(grant_values(&old), grant_values(&new));
            }
            preview.warnings = if self.merge.is_set {
                lost_rights_warnings(name, &old, &new)
            } else {
                gained_rights_warnings(user, &new)
            };
            if !user.disabled {
                preview.warnings.extend(lost_celery_keys(name, &old, &new));
            }
        }
        if let Some(list) = &facts.list {
            preview.hints.extend(similar_name(name, list.names()));
        }
        Ok((plan, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        plan.change_rights(context).await
    }
}

#[derive(Clone, Debug, Args)]
pub struct Disable {
    /// Name of the user or the certificate
    name: String,
}

impl Change for Disable {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = Facts;
    type Plan = Plan;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        Facts::read(context, &self.name, UserChange::Disable(true)).await
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let name = &self.name;
        let (plan, mut preview) =
            facts.plan(format!("Disable user {name}?"), "its tokens are revoked, and its certificates are refused")?;
        // Only warn about an unknown name. It may belong to a certificate from another CA that the cluster has not seen
        // yet.
        if let Some(list) = &facts.list {
            preview.hints.extend(unknown_name("user or certificate", name, list.names()));
        }
        // Disabling a misspelt name makes it known, so the hint above would not appear on a second attempt.
        if facts.user().is_some_and(|user| user.disabled) {
            preview.hints.push(format!("user {name} was disabled already"));
        }
        Ok((plan, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        plan.change_rights(context).await
    }
}

impl ForRows for Disable {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Disable { name: selected_rows.user()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.name], &[])
    }
}

#[derive(Clone, Debug, Args)]
pub struct Remove {
    /// Name of the user
    name: String,
}

impl Change for Remove {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = Facts;
    type Plan = Plan;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        Facts::read(context, &self.name, UserChange::Remove(true)).await
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        facts.require_user()?;
        let after = "its tokens are revoked, and its certificates have their own role";
        let (plan, mut preview) = facts.plan(format!("Remove user {}?", self.name), after)?;
        preview.warnings.extend(facts.account().and_then(regained_rights_warning));
        Ok((plan, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        plan.change_rights(context).await
    }
}

impl ForRows for Remove {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Remove { name: selected_rows.user()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.name], &[])
    }
}

/// Returns a warning about the rights that certificates regain when the user with their name is removed.
fn regained_rights_warning(account: &Account) -> Option<String> {
    let user = account.user.as_ref()?;
    let grant = user.grant.clone().unwrap_or_default();
    // An enabled admin without limits already has every right, so its certificates cannot gain any.
    if !user.disabled && !is_limited(&grant) && grant.all_roles().contains(&Role::Admin.to_string()) {
        return None;
    }
    // Warn even if no certificate is listed, since the cluster may not have seen it yet.
    let roles = Vec::from_iter(account.certified_roles());
    let role = if roles.is_empty() { "its own role".to_owned() } else { format!("the role {}", role_list(&roles)) };
    Some(format!(
        "a certificate named {} gets {role} for all queues and keys; `user disable` refuses it instead",
        account.name
    ))
}

#[derive(Clone, Debug, Args)]
pub struct CreateToken {
    /// Name of the user
    user: String,
    /// How long the token is valid
    #[arg(long = "for", value_name = "DURATION", default_value = "365d", value_parser = duration)]
    valid_for: Duration,
}

impl Change for CreateToken {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;
    const SHOWN: Shown = Shown::Page;
    type Facts = Facts;
    type Plan = Plan;

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        Facts::read(context, &self.user, UserChange::CreateTokenMs(ms(self.valid_for))).await
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        facts.require_user()?;
        let last_day = day(now_ms().saturating_add(ms(self.valid_for)));
        facts.plan(
            format!("Create a token for user {}?", self.user),
            &format!("a further token has these rights until {last_day}"),
        )
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let reply = plan.send(context).await?;
        let wire::TokenInfo { id, expires_ms } = reply.created.unwrap_or_default();
        Ok(Outcome::new(&Created { user: &self.user, id, token: &reply.token, expires_ms }, plain(&reply.token)))
    }
}

#[derive(Serialize)]
struct Created<'a> {
    user: &'a str,
    id: String,
    token: &'a str,
    expires_ms: u64,
}

#[derive(Clone, Debug, Args, Serialize)]
pub struct RevokeToken {
    /// Name of the user
    user: String,
    /// Id of the token, as `user list` shows it
    id: String,
}

impl Change for RevokeToken {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = Facts;
    type Plan = Plan;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        // Do not echo an invalid id: the user may have passed the secret token by mistake.
        check_name("token", &self.id).map_err(|_| "expected the id of a token, as `user list` shows it")?;
        Facts::read(context, &self.user, UserChange::RevokeToken(self.id.clone())).await
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        facts.require_user()?;
        let token = facts.user().map(|user| self.find_token(user)).transpose()?;
        let prompt = format!("Revoke token {} of user {}?", self.id, self.user);
        let (plan, mut preview) = facts.plan(prompt, "calls with this token are refused")?;
        if let Some(token) = token {
            preview.now = format!("it is valid until {}", day(token.expires_ms));
        }
        Ok((plan, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let RevokeToken { user, id } = self;
        // Tokens are immutable, so there is no need to check for changes since the confirmation.
        plan.send(context).await?;
        Ok(Outcome::new(self, format!("token {id} of user {user} is revoked")))
    }
}

impl ForRows for RevokeToken {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let [ObjectId::Token { user, id }] = &selected_rows.objects[..] else {
            return Err(selected_rows.expected("one token"));
        };
        Ok(RevokeToken { user: user.clone(), id: id.clone() })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.user, &self.id], &[])
    }
}

impl RevokeToken {
    fn find_token<'a>(&self, user: &'a wire::User) -> Result<&'a wire::TokenInfo, Failure> {
        if let Some(token) = user.tokens.iter().find(|token| token.id == self.id) {
            return Ok(token);
        }
        let similar = nearest(&self.id, user.tokens.iter().map(|token| &token.id));
        let advice = similar.map(|id| format!("; did you mean {id:?}?")).unwrap_or_default();
        Err(format!("user {} has no token {}{advice}", self.user, self.id).into())
    }
}
