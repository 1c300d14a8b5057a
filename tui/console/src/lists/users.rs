//! The users of a cluster with TLS.

use std::sync::Arc;

use raftdeck_shared::{operations::roles::ADMINS, wire::User};

use super::{
    declaration::{Does, FormSpec, List, Word, on},
    row::Row,
    source::{Answer, Api, CALL_MAX, Request},
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "users",
    about: "users with their roles",
    columns: &[("user", 0), ("role", 0), ("state", 0), ("tokens", 1), ("queues", 0)],
    read: Some(|api, request| Box::pin(read(api, request))),
    roles: ADMINS,
    empty: "none (A adds one)",
    actions: &[
        on(
            &["e"],
            "edit-user",
            "change the role and the queues of the user, and enable it",
            Does::Form(&FormSpec { edits: true, ..SET }),
        ),
        on(&["A"], "add-user", "add a user", Does::Form(&SET)),
        on(
            &["T"],
            "token-for-user",
            "create a token for the user",
            Does::Form(&FormSpec { edits: true, ..super::tokens::CREATE }),
        ),
        on(&["P"], "disable-user", "lock the user out", Does::Each("user disable {user}")),
        on(&["D"], "remove-user", "remove the user and its tokens", Does::Each("user remove {user}")),
    ],
    ..List::PLAIN
};

const SET: FormSpec = FormSpec::new("A user", "user set _", &[("user", Word::Text("its name"))]);

async fn read(api: Arc<Api>, _: Request) -> Answer {
    Ok(api.client.users(CALL_MAX).await?.users.iter().map(row).collect())
}

fn row(user: &User) -> Row {
    let grant = user.grant.clone().unwrap_or_default();
    let (state, tone) = if user.disabled { ("disabled", Tone::Bad) } else { ("enabled", Tone::Good) };
    Row::new(&user.name)
        .name("user", &user.name)
        .field("role", (!user.disabled).then_some(&*grant.role))
        .toned("state", state, tone)
        .field("tokens", user.tokens.len() as u64)
        .field("queues", if grant.queues.is_empty() { "all".into() } else { grant.queues.join(" ") })
        .argument("role", Some(grant.role))
        .argument("queue", Some(grant.queues.join(",")))
}
