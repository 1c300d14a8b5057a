//! Users as rows.

use raftdeck_shared::wire::User;

use super::{row::Row, tone::Tone};

pub fn user_row(user: &User) -> Row {
    let grant = user.grant.clone().unwrap_or_default();
    let (state, tone) = if user.disabled { ("disabled", Tone::Bad) } else { ("enabled", Tone::Good) };
    Row::new(&user.name)
        .name("user", &user.name)
        .field("role", (!user.disabled).then_some(&*grant.role))
        .toned("state", state, tone)
        .field("tokens", user.tokens.len() as u64)
        .field("queues", queue_list(&grant.queues))
        .argument("role", Some(grant.role))
        .argument("queue", Some(grant.queues.join(",")))
}

pub fn queue_list(queues: &[String]) -> String {
    if queues.is_empty() { "all".into() } else { queues.join(", ") }
}
