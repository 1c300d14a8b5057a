//! `user` and `token`: manage the users of a cluster with TLS.

use std::time::Duration;

use clap::Args;
use raftdeck_control::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        ActionKind, Bound, Condition, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles, Shown, roles,
    },
    failure::Failure,
    text::{
        Table, count, day, duration, ms,
        row::Row,
        users::{describe_grant, role_list, user_row},
    },
};
use raftdeck_shared::{
    identity::Role,
    plain::plain,
    wire::{self, change_user_request::Change},
};
use serde_json::{Value, json};

use crate::Out;

#[derive(Clone, Debug, Args)]
pub struct Set {
    /// Name of the user
    name: String,
    /// Roles of the user: viewer, submitter, worker, operator or admin
    #[arg(long, value_name = "ROLE,..", value_delimiter = ',', required = true)]
    role: Vec<Role>,
    /// Limit the user to these queues [default: all]
    #[arg(long, value_name = "QUEUE,..", value_delimiter = ',')]
    queue: Vec<String>,
    /// Limit the user to the keys with these prefixes [default: all keys; with --queue, only Celery's keys of those queues]
    #[arg(long, value_name = "PREFIX,..", value_delimiter = ',')]
    key_prefix: Vec<String>,
    #[arg(skip)]
    condition: Condition<Option<wire::User>>,
}

impl Set {
    fn grant(&self) -> wire::Grant {
        let mut grant =
            wire::Grant { queues: self.queue.clone(), key_prefixes: self.key_prefix.clone(), ..Default::default() };
        match &self.role[..] {
            [role] if self.key_prefix.is_empty() => grant.role = role.to_string(),
            // An older leader refuses a grant without `role`. With it, that leader would ignore the prefixes.
            roles => grant.roles = roles.iter().map(Role::to_string).collect(),
        }
        grant
    }
}

impl Execute for Set {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn confirmation(&self) -> Confirmation {
        Confirmation::Bound
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = find(&context.target()?, &self.name).await?;
        let preview = Preview {
            question: format!("Set the role and the queues of user {}?", self.name),
            now: summary(old.as_ref()),
            after: format!("{}; also on open connections", describe_grant(&self.grant())),
            ..Preview::default()
        };
        Ok(Bound { preview, command: Self { condition: Condition::Unchanged(old), ..self.clone() } })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let grant = self.grant();
        let done = format!("has the {}", describe_grant(&grant));
        change_user(context, &self.name, &self.condition, Change::Set(grant), &done).await
    }
}

#[derive(Debug, Args)]
pub struct List {}

impl Execute for List {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        list(&context.target()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

#[derive(Clone, Debug, Args)]
pub struct Disable {
    /// Name of the user or the certificate
    name: String,
    #[arg(skip)]
    condition: Condition<Option<wire::User>>,
}

impl Execute for Disable {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn confirmation(&self) -> Confirmation {
        Confirmation::Bound
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = find(&context.target()?, &self.name).await?;
        let preview = Preview {
            question: format!("Disable user {}?", self.name),
            now: summary(old.as_ref()),
            after: "its tokens are revoked, and its certificates are refused".into(),
            ..Preview::default()
        };
        Ok(Bound { preview, command: Self { condition: Condition::Unchanged(old), ..self.clone() } })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        change_user(context, &self.name, &self.condition, Change::Disable(true), "is disabled").await
    }
}

#[derive(Clone, Debug, Args)]
pub struct Remove {
    /// Name of the user
    name: String,
    #[arg(skip)]
    condition: Condition<Option<wire::User>>,
}

impl Execute for Remove {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn confirmation(&self) -> Confirmation {
        Confirmation::Bound
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = find(&context.target()?, &self.name).await?;
        let preview = Preview {
            question: format!("Remove user {}?", self.name),
            now: summary(old.as_ref()),
            after: "its tokens are revoked, and its certificates have their own role".into(),
            ..Preview::default()
        };
        Ok(Bound { preview, command: Self { condition: Condition::Unchanged(old), ..self.clone() } })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let done = "is removed; `user disable` would also refuse its certificates";
        change_user(context, &self.name, &self.condition, Change::Remove(true), done).await
    }
}

#[derive(Debug, Args)]
pub struct CreateToken {
    /// Name of the user
    user: String,
    /// How long the token is valid
    #[arg(long = "for", value_name = "DURATION", default_value = "365d", value_parser = duration)]
    valid_for: Duration,
}

impl Execute for CreateToken {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const SHOWN: Shown = Shown::Page;

    fn confirmation(&self) -> Confirmation {
        Confirmation::None
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let reply = change(&context.target()?, &self.user, Change::CreateTokenMs(ms(self.valid_for))).await?;
        let wire::TokenInfo { id, expires_ms } = reply.created.unwrap_or_default();
        let json = json!({ "user": self.user, "id": id, "token": reply.token, "expires_ms": expires_ms });
        Ok(Outcome::new(&json, plain(&reply.token)))
    }
}

#[derive(Clone, Debug, Args)]
pub struct RevokeToken {
    /// Name of the user
    user: String,
    /// Id of the token, as `user list` shows it
    id: String,
}

impl Execute for RevokeToken {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn confirmation(&self) -> Confirmation {
        Confirmation::Bound
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let RevokeToken { user, id } = self;
        let tokens = find(&context.target()?, user).await?.unwrap_or_default().tokens;
        let token =
            tokens.iter().find(|token| token.id == *id).ok_or_else(|| format!("user {user} has no token {id}"))?;
        let preview = Preview {
            question: format!("Revoke token {id} of user {user}?"),
            now: format!("it is valid until {}", day(token.expires_ms)),
            after: "calls with this token are refused".into(),
            ..Preview::default()
        };
        // A token never changes, so its id is all the condition that is needed.
        Ok(Bound { preview, command: self.clone() })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let RevokeToken { user, id } = self;
        change(&context.target()?, user, Change::RevokeToken(id.clone())).await?;
        Ok(Outcome::new(&json!({ "user": user, "id": id }), format!("token {id} of user {user} is revoked")))
    }
}

const TABLE: Table<6> = Table {
    columns: [
        ("USER", "user"),
        ("ROLE", "role"),
        ("DISABLED", "disabled"),
        ("QUEUES", "queues"),
        ("KEYS", "keys"),
        ("TOKENS", "tokens"),
    ],
    short: None,
    optional: &[],
};

async fn find(target: &Target, name: &str) -> Result<Option<wire::User>, Failure> {
    let users = target.client_of_caller()?.users(CALL_WITHIN).await?.users;
    Ok(users.into_iter().find(|user| user.name == name))
}

/// Describes a user for a question.
fn summary(user: Option<&wire::User>) -> String {
    let Some(user) = user else { return "there is no such user".into() };
    if user.disabled {
        return "disabled".into();
    }
    let grant = user.grant.clone().unwrap_or_default();
    format!("{}; {}", describe_grant(&grant), count(user.tokens.len(), "token"))
}

async fn change_user(
    context: &Context,
    name: &str,
    condition: &Condition<Option<wire::User>>,
    asked: Change,
    done: &str,
) -> Result<Outcome, Failure> {
    let target = context.target()?;
    condition.check(&format!("user {name}"), find(&target, name)).await?;
    let reply = change(&target, name, asked).await?;
    Ok(Outcome::new(&json!({ "user": name, "index": reply.index }), format!("user {name} {done}")))
}

async fn change(target: &Target, name: &str, change: Change) -> Result<wire::ChangeUserReply, Failure> {
    let request = wire::ChangeUserRequest { name: name.to_owned(), change: Some(change) };
    Ok(target.client_of_caller()?.change_user(request, CALL_WITHIN).await?)
}

async fn list(target: &Target, out: &Out) -> Result<(), Failure> {
    let users = target.client_of_caller()?.users(CALL_WITHIN).await?.users;
    let (values, rows): (Vec<_>, Vec<_>) = users.into_iter().map(describe).unzip();
    out.print(&json!({ "users": values }), || TABLE.text(out.columns, &rows))
}

/// A user as JSON and as a row of the table.
fn describe(user: wire::User) -> (Value, Row) {
    let mut row = user_row(&user);
    let grant = user.grant.unwrap_or_default();
    let tokens: Vec<_> =
        user.tokens.iter().map(|token| json!({ "id": token.id, "expires_ms": token.expires_ms })).collect();
    let value = json!({
        "name": user.name, "role": grant.role, "roles": grant.all_roles(), "disabled": user.disabled,
        "queues": grant.queues, "key_prefixes": grant.key_prefixes, "tokens": tokens,
    });
    let tokens: Vec<_> =
        user.tokens.iter().map(|token| format!("{} until {}", token.id, day(token.expires_ms))).collect();
    if user.disabled {
        row = row.field("disabled", "yes").field("role", role_list(grant.all_roles()));
    }
    // The console counts the tokens, because it has a list of its own for them.
    row.set("tokens", if tokens.is_empty() { "-".into() } else { tokens.join(", ") });
    (value, row)
}
