//! `user` and `token`: manage the users of a cluster with TLS.
//!
//! A user's rights (a grant) consist of roles, and optionally of the queues and key prefixes that the user is limited
//! to. They override the role in any certificate with the user's name.

pub mod access;
mod list;
mod request;
pub mod rows;
mod set;
pub mod share;
pub mod tokens;

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    cluster::check_name,
    plain::plain,
    wire::{self, change_user_request::Change as UserChange},
};
use raftdeck_text::{
    day, duration, ms,
    nearest::{nearest, unknown_name},
    now_ms,
};
use serde::Serialize;

use self::request::{Facts, Plan};
pub use self::{list::List, set::Set};
use crate::{
    command::{
        ActionKind, Change, Context, ForRows, Impact, Outcome, Preview, Risk, Roles, SelectedRows, Shown, Statuses,
        roles, words,
    },
    failure::Failure,
    list::ObjectId,
};

const LOCKED_OUT: &str = "its tokens are revoked, and its certificates are refused";

/// Returns a warning if a new name resembles a known one, and so may be a typo.
pub(crate) fn similar_name<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    let similar = nearest(name, known)?;
    (similar != name).then(|| format!("the name {name:?} is new; did you mean {similar:?}?"))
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
        let (plan, mut preview) = facts.plan(format!("Disable user {name}?"), LOCKED_OUT)?;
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
        facts.plan(format!("Remove user {}?", self.name), LOCKED_OUT)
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
