//! The users of a cluster with TLS.

use std::sync::Arc;

use raftdeck_control::text::users::user_row;
use raftdeck_shared::operations::roles::ADMINS;

use super::{
    call::Call,
    declaration::{Does, FormSpec, List, Word, on},
    source::{Answer, Api, CALL_MAX, Request},
};

pub(crate) const LIST: List = List {
    name: "users",
    about: "users with their roles",
    columns: &[("user", 0), ("role", 0), ("state", 0), ("tokens", 1), ("queues", 0), ("keys", 2)],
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
        on(
            &["P"],
            "disable-user",
            "lock the user out",
            Does::Each("user disable", |row| Some(Call::new("user disable").value(row.given("user")?))),
        ),
        on(
            &["D"],
            "remove-user",
            "remove the user and its tokens",
            Does::Each("user remove", |row| Some(Call::new("user remove").value(row.given("user")?))),
        ),
    ],
    ..List::PLAIN
};

const SET: FormSpec = FormSpec::new("A user", "user set _", &[("user", Word::Text("its name"))]);

async fn read(api: Arc<Api>, _: Request) -> Answer {
    Ok(api.client.users(CALL_MAX).await?.users.iter().map(user_row).collect())
}
