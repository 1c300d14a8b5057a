//! The tokens of all users. The cluster keeps only their ids and hashes.

use std::sync::Arc;

use raftdeck_shared::{operations::roles::ADMINS, wire::TokenInfo};

use super::{
    call::Call,
    declaration::{Does, FormSpec, List, Word, on},
    row::{Row, Value},
    source::{Answer, Api, CALL_MAX, Request},
};

pub(crate) const LIST: List = List {
    name: "tokens",
    about: "tokens of users",
    columns: &[("user", 0), ("token", 0), ("ends", 0), ("expires", 1)],
    read: Some(|api, request| Box::pin(read(api, request))),
    roles: ADMINS,
    empty: "none (A creates one)",
    actions: &[
        on(&["A"], "add-token", "create a token", Does::Form(&CREATE)),
        on(
            &["D"],
            "revoke-token",
            "revoke the marked tokens, or the one under the cursor",
            Does::Each("token revoke", |row| {
                Some(Call::new("token revoke").value(row.given("user")?).value(row.given("token")?))
            }),
        ),
    ],
    ..List::PLAIN
};

pub(super) const CREATE: FormSpec = FormSpec::new("Create a token", "token create _", &[("user", Word::Name)]);

async fn read(api: Arc<Api>, _: Request) -> Answer {
    let users = api.client.users(CALL_MAX).await?.users;
    Ok(users.iter().flat_map(|user| user.tokens.iter().map(|token| row(&user.name, token))).collect())
}

fn row(user: &str, token: &TokenInfo) -> Row {
    let row = Row::new(&format!("{user} {}", token.id)).name("user", user).name("token", &token.id);
    row.field("ends", Value::Age(token.expires_ms)).field("expires", Value::Time(token.expires_ms))
}
