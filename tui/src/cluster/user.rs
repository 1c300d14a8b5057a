//! `user` and `token`: manage the users of a cluster with TLS.

use std::time::Duration;

use clap::Args;
use raftdeck_control::{
    cluster::{CALL_TIMEOUT, Target},
    commands::{
        ActionKind, Bound, BoundPreview, Condition, Context, Difference, Execute, Impact, Merge, Outcome, Preview,
        Roles, Shown, roles,
    },
    failure::Failure,
    read::{
        Reader,
        users::{self, describe_grant, grant_values, role_list, user_json, user_row},
    },
    text::{Table, count, day, duration, ms, now_ms, row::Row},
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
    #[arg(skip)]
    condition: Condition<Option<wire::User>>,
}

impl Set {
    /// Returns the rights that the user has afterwards.
    fn applied_to(&self, old: Option<&wire::User>) -> Result<wire::Grant, Failure> {
        let name = &self.name;
        let kept = match old {
            _ if !self.merge.is_set => wire::Grant::default(),
            Some(user) if user.disabled => {
                return Err(
                    format!("user {name} is disabled; to enable it, name all its rights without --merge").into()
                );
            }
            Some(user) => user.grant.clone().unwrap_or_default(),
            None if self.role.is_empty() => {
                return Err(format!("there is no user {name}; to add it, name its --role").into());
            }
            None => wire::Grant::default(),
        };
        let named_or = |named: &[String], kept: &[String]| if named.is_empty() { kept } else { named }.to_vec();
        let roles = named_or(&Vec::from_iter(self.role.iter().map(Role::to_string)), kept.all_roles());
        let mut grant = wire::Grant {
            queues: named_or(&self.queue, &kept.queues),
            key_prefixes: named_or(&self.key_prefix, &kept.key_prefixes),
            ..Default::default()
        };
        match &roles[..] {
            [role] if grant.key_prefixes.is_empty() => grant.role.clone_from(role),
            // An older leader refuses a grant without `role`. With it, that leader would ignore the prefixes.
            _ => grant.roles = roles,
        }
        Ok(grant)
    }
}

/// Names the rights that a user gains because an option was left out.
fn widened(user: &wire::User, new: &wire::Grant) -> Vec<String> {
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

fn is_limited(grant: &wire::Grant) -> bool {
    !grant.queues.is_empty() || !grant.key_prefixes.is_empty()
}

impl Execute for Set {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let old = if self.merge.is_set { find(&context.target()?, &self.name).await? } else { None };
        let grant = self.applied_to(old.as_ref())?;
        let done = format!("has the {}", describe_grant(&grant));
        change_user(context, &self.name, &self.condition, Change::Set(grant), &done).await
    }
}

impl BoundPreview for Set {
    fn is_guarded(&self) -> bool {
        true
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = find(&context.target()?, &self.name).await?;
        let new = self.applied_to(old.as_ref())?;
        let mut preview = Preview::new(
            format!("Set the rights of user {}?", self.name),
            summary(old.as_ref()),
            format!("{}; also on open connections", describe_grant(&new)),
        );
        if let Some(user) = &old {
            if !user.disabled {
                preview.changes =
                    Difference::between(grant_values(&user.grant.clone().unwrap_or_default()), grant_values(&new));
            }
            preview.warnings = widened(user, &new);
        }
        Ok(Bound::to(preview, Self { condition: Condition::Unchanged(old), ..self.clone() }))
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

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        change_user(context, &self.name, &self.condition, Change::Disable(true), "is disabled").await
    }
}

impl BoundPreview for Disable {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = find(&context.target()?, &self.name).await?;
        let preview = Preview::new(
            format!("Disable user {}?", self.name),
            summary(old.as_ref()),
            "its tokens are revoked, and its certificates are refused",
        );
        Ok(Bound::to(preview, Self { condition: Condition::Unchanged(old), ..self.clone() }))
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

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let done = "is removed; `user disable` would also refuse its certificates";
        change_user(context, &self.name, &self.condition, Change::Remove(true), done).await
    }
}

impl BoundPreview for Remove {
    fn is_guarded(&self) -> bool {
        true
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = find(&context.target()?, &self.name).await?;
        let restricts = |user: &wire::User| {
            let grant = user.grant.clone().unwrap_or_default();
            user.disabled || is_limited(&grant) || !grant.all_roles().contains(&Role::Admin.to_string())
        };
        let warning = format!(
            "a certificate named {} gets its own role for all queues and keys; `user disable` refuses it instead",
            self.name
        );
        let preview = Preview {
            warnings: Vec::from_iter(old.as_ref().is_some_and(restricts).then_some(warning)),
            ..Preview::new(
                format!("Remove user {}?", self.name),
                summary(old.as_ref()),
                "its tokens are revoked, and its certificates have their own role",
            )
        };
        Ok(Bound::to(preview, Self { condition: Condition::Unchanged(old), ..self.clone() }))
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

    fn asks(&self) -> bool {
        false
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let reply = change(&context.target()?, &self.user, Change::CreateTokenMs(ms(self.valid_for))).await?;
        let wire::TokenInfo { id, expires_ms } = reply.created.unwrap_or_default();
        let json = json!({ "user": self.user, "id": id, "token": reply.token, "expires_ms": expires_ms });
        Ok(Outcome::new(&json, plain(&reply.token)))
    }
}

impl BoundPreview for CreateToken {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let user = find(&context.target()?, &self.user).await?;
        let after =
            format!("a further token has these rights until {}", day(now_ms().saturating_add(ms(self.valid_for))));
        Ok(Bound::as_given(Preview {
            undo: "token revoke".into(),
            ..Preview::new(format!("Create a token for user {}?", self.user), summary(user.as_ref()), after)
        }))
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

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let RevokeToken { user, id } = self;
        change(&context.target()?, user, Change::RevokeToken(id.clone())).await?;
        Ok(Outcome::new(&json!({ "user": user, "id": id }), format!("token {id} of user {user} is revoked")))
    }
}

impl BoundPreview for RevokeToken {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let RevokeToken { user, id } = self;
        let tokens = find(&context.target()?, user).await?.unwrap_or_default().tokens;
        let token =
            tokens.iter().find(|token| token.id == *id).ok_or_else(|| format!("user {user} has no token {id}"))?;
        let preview = Preview::new(
            format!("Revoke token {id} of user {user}?"),
            format!("it is valid until {}", day(token.expires_ms)),
            "calls with this token are refused",
        );
        // A token never changes, so its id is all the condition that is needed.
        Ok(Bound::as_given(preview))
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
    let users = users::read(&Reader::of(target)?).await?;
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
    let reply = target.client_of_caller()?.change_user(request, CALL_TIMEOUT).await?;
    if !reply.unconfirmed_nodes.is_empty() && reply.created.is_none() {
        let nodes = plain(&reply.unconfirmed_nodes.join(", "));
        target.caller.tell(&format!("not confirmed by {nodes}: the old rights apply there until it hears the leader"));
    }
    Ok(reply)
}

async fn list(target: &Target, out: &Out) -> Result<(), Failure> {
    let users = users::read(&Reader::of(target)?).await?;
    let json = json!({ "users": Value::from_iter(users.iter().map(user_json)) });
    out.print(&json, || TABLE.text(out.columns, &Vec::from_iter(users.iter().map(table_row))))
}

fn table_row(user: &wire::User) -> Row {
    let mut row = user_row(user);
    let grant = user.grant.clone().unwrap_or_default();
    let tokens: Vec<_> =
        user.tokens.iter().map(|token| format!("{} until {}", token.id, day(token.expires_ms))).collect();
    if user.disabled {
        row = row.field("disabled", "yes").field("role", role_list(grant.all_roles()));
    }
    // The console counts the tokens, because it has a list of its own for them.
    row.set("tokens", if tokens.is_empty() { "-".into() } else { tokens.join(", ") });
    row
}
