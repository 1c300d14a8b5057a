//! Formats users and their rights.

use raftdeck_shared::wire::{Grant, User};
use raftdeck_text::tone::Tone;

use crate::list::{ObjectId, Row, row::Values};

pub fn user_row(user: &User) -> Row {
    let grant = user.grant.clone().unwrap_or_default();
    let (state, tone) = if user.disabled { ("disabled", Tone::Bad) } else { ("enabled", Tone::Good) };
    Row::new(&user.name)
        .with_object(ObjectId::User(user.name.clone()))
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

/// Formats a user's rights, such as `role worker; queues: mail; keys: shop/*`.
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

/// Describes the keys that a user may access. A user who is limited to some queues and has no key prefixes may only
/// access the keys that Celery uses for those queues.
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
