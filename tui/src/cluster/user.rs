//! `user` and `token`: manage the users of a cluster with TLS.

use std::time::Duration;

use clap::Subcommand;
use raftdeck_control::{
    cluster::{CALL_WITHIN, Target},
    failure::Failure,
    text::{Table, day, duration, ms},
};
use raftdeck_shared::{
    identity::Role,
    plain::plain,
    wire::{self, change_user_request::Change},
};
use serde_json::{Value, json};

use crate::out::Out;

#[derive(Debug, Subcommand)]
pub enum User {
    /// Add a user, or replace its role and queues; this also applies to certificates with its name
    #[command(visible_alias = "add")]
    Set {
        /// Name of the user
        name: String,
        /// Role of the user: viewer, submitter, worker, operator or admin
        #[arg(long)]
        role: Role,
        /// Limit the user to these queues [default: all]
        #[arg(long, value_name = "QUEUE,..", value_delimiter = ',')]
        queue: Vec<String>,
    },
    /// List users and the ids of their tokens
    List,
    /// Lock a user out: revoke its tokens, and refuse certificates with its name until the next `user set`
    Disable {
        /// Name of the user or the certificate
        name: String,
    },
    /// Remove a user and its tokens; certificates with its name get their own role back
    Remove {
        /// Name of the user
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum Token {
    /// Create a token and print it; it cannot be shown again
    Create {
        /// Name of the user
        user: String,
        /// How long the token is valid
        #[arg(long = "for", value_name = "DURATION", default_value = "365d", value_parser = duration)]
        valid_for: Duration,
    },
    /// Revoke a token
    Revoke {
        /// Name of the user
        user: String,
        /// Id of the token, as `user list` shows it
        id: String,
    },
}

const TABLE: Table<5> = Table {
    columns: [("USER", "name"), ("ROLE", "role"), ("DISABLED", "disabled"), ("QUEUES", "queues"), ("TOKENS", "tokens")],
    short: None,
    optional: &[],
};

pub async fn user(target: &Target, command: &User, out: Out) -> Result<(), Failure> {
    let (name, asked, done) = match command {
        User::List => return list(target, out).await,
        User::Set { name, role, queue } => {
            let grant = wire::Grant { role: role.to_string(), queues: queue.clone() };
            (name, Change::Set(grant), format!("has the role {role}; queues: {}", queue_list(queue)))
        }
        User::Disable { name } => (name, Change::Disable(true), "is disabled".into()),
        User::Remove { name } => {
            (name, Change::Remove(true), "is removed; `user disable` would also refuse its certificates".into())
        }
    };
    let reply = change(target, name, asked).await?;
    out.print(&json!({ "user": name, "index": reply.index }), || format!("user {name} {done}"))
}

pub async fn token(target: &Target, command: &Token, out: Out) -> Result<(), Failure> {
    match command {
        Token::Create { user, valid_for } => {
            let reply = change(target, user, Change::CreateTokenMs(ms(*valid_for))).await?;
            let wire::TokenInfo { id, expires_ms } = reply.created.unwrap_or_default();
            out.print(&json!({ "user": user, "id": id, "token": reply.token, "expires_ms": expires_ms }), || {
                plain(&reply.token)
            })
        }
        Token::Revoke { user, id } => {
            change(target, user, Change::RevokeToken(id.clone())).await?;
            out.print(&json!({ "user": user, "id": id }), || format!("token {id} of user {user} is revoked"))
        }
    }
}

async fn change(target: &Target, name: &str, change: Change) -> Result<wire::ChangeUserReply, Failure> {
    let request = wire::ChangeUserRequest { name: name.to_owned(), change: Some(change) };
    Ok(target.client_of_caller()?.change_user(request, CALL_WITHIN).await?)
}

async fn list(target: &Target, out: Out) -> Result<(), Failure> {
    let users = target.client_of_caller()?.users(CALL_WITHIN).await?.users;
    let (values, rows): (Vec<_>, Vec<_>) = users.into_iter().map(describe).unzip();
    out.print(&json!({ "users": values }), || TABLE.text(out.columns, &rows))
}

/// A user as JSON and as a row of the table.
fn describe(user: wire::User) -> (Value, [String; 5]) {
    let wire::Grant { role, queues } = user.grant.unwrap_or_default();
    let tokens: Vec<_> =
        user.tokens.iter().map(|token| json!({ "id": token.id, "expires_ms": token.expires_ms })).collect();
    let value =
        json!({ "name": user.name, "role": role, "disabled": user.disabled, "queues": queues, "tokens": tokens });
    let tokens: Vec<_> =
        user.tokens.iter().map(|token| format!("{} until {}", token.id, day(token.expires_ms))).collect();
    let mut texts = value.clone();
    texts["queues"] = queue_list(&queues).into();
    texts["tokens"] = tokens.join(", ").into();
    (value, TABLE.row(&texts))
}

fn queue_list(queues: &[String]) -> String {
    if queues.is_empty() { "all".into() } else { queues.join(", ") }
}
