//! Users and their tokens.

use raftdeck_shared::wire::{Grant, TokenInfo, User};
use raftdeck_text::tone::Tone;
use serde_json::json;

use crate::{
    failure::Failure,
    list::{
        object::ObjectId,
        reader::Reader,
        row::{Row, Value, Values},
        table::Columns,
    },
};

pub const TOKEN_COLUMNS: Columns = &[("user", 0), ("token", 0), ("ends", 0), ("expires", 1)];

pub async fn read(reader: &Reader) -> Result<Vec<User>, Failure> {
    Ok(reader.client.users(reader.timeout).await?.users)
}

pub fn user_json(user: &User) -> serde_json::Value {
    let grant = user.grant.clone().unwrap_or_default();
    let tokens =
        Vec::from_iter(user.tokens.iter().map(|token| json!({ "id": token.id, "expires_ms": token.expires_ms })));
    json!({
        "name": user.name, "role": grant.role, "roles": grant.all_roles(), "disabled": user.disabled,
        "queues": grant.queues, "key_prefixes": grant.key_prefixes, "tokens": tokens,
    })
}

#[derive(Debug, serde::Serialize)]
pub struct Token {
    user: String,
    id: String,
    expires_ms: u64,
}

impl Token {
    pub fn of_all(users: &[User]) -> Vec<Token> {
        let token = |user: &User, token: &TokenInfo| Token {
            user: user.name.clone(),
            id: token.id.clone(),
            expires_ms: token.expires_ms,
        };
        users.iter().flat_map(|user| user.tokens.iter().map(move |one| token(user, one))).collect()
    }

    pub fn row(&self) -> Row {
        let Token { user, id, expires_ms } = self;
        Row::new(&format!("{user} {id}"))
            .of(ObjectId::Token { user: user.clone(), id: id.clone() })
            .name("user", user)
            .name("token", id)
            .field("ends", Value::Age(*expires_ms))
            .field("expires", Value::Time(*expires_ms))
    }
}

pub fn user_row(user: &User) -> Row {
    let grant = user.grant.clone().unwrap_or_default();
    let (state, tone) = if user.disabled { ("disabled", Tone::Bad) } else { ("enabled", Tone::Good) };
    Row::new(&user.name)
        .of(ObjectId::User(user.name.clone()))
        .name("user", &user.name)
        .field("role", (!user.disabled).then(|| role_list(grant.all_roles())))
        .toned("state", state, tone)
        .field("tokens", user.tokens.len() as u64)
        .field("queues", (!user.disabled).then(|| queue_list(&grant.queues)))
        .field("keys", (!user.disabled).then(|| key_list(&grant)))
        .argument("role", Some(grant.all_roles().join(",")))
        .argument("key-prefix", Some(grant.key_prefixes.join(",")))
        .argument("queue", Some(grant.queues.join(",")))
}

/// Such as `role worker; queues: mail; keys: shop/*`.
pub fn describe_grant(grant: &Grant) -> String {
    format!("role {}; queues: {}; keys: {}", role_list(grant.all_roles()), queue_list(&grant.queues), key_list(grant))
}

pub fn grant_values(grant: &Grant) -> Values<3> {
    [
        ("role", Some(role_list(grant.all_roles()))),
        ("queues", Some(queue_list(&grant.queues))),
        ("keys", Some(key_list(grant))),
    ]
}

pub fn role_list(roles: &[impl ToString]) -> String {
    Vec::from_iter(roles.iter().map(ToString::to_string)).join(", ")
}

fn key_list(grant: &Grant) -> String {
    match &grant.key_prefixes[..] {
        [] if grant.queues.is_empty() => "all".into(),
        [] => "Celery's".into(),
        prefixes => Vec::from_iter(prefixes.iter().map(|prefix| format!("{prefix}*"))).join(", "),
    }
}

fn queue_list(queues: &[String]) -> String {
    if queues.is_empty() { "all".into() } else { queues.join(", ") }
}
