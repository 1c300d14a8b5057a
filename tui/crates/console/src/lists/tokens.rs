//! The tokens of all users. The cluster keeps only their ids and hashes.

use raftdeck_admin::users::{self, rows::Token};
use raftdeck_shared::operations::roles::ADMINS;

use super::{
    declaration::{Arity, Does, FormSpec, List, Operation, Word, on},
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "tokens",
    about: "tokens of users",
    columns: users::rows::TOKEN_COLUMNS,
    read: Some(|reader, request| Box::pin(read(reader, request))),
    roles: ADMINS,
    empty: "none (A creates one)",
    actions: &[
        on(&["A"], "add-token", "create a token", Does::Form(&CREATE)),
        on(
            &["D"],
            "revoke-token",
            "revoke the marked tokens, or the one under the cursor",
            Does::Apply(Operation::new("token revoke", Arity::Each)),
        ),
    ],
    ..List::PLAIN
};

pub(super) const CREATE: FormSpec = FormSpec::new("Create a token", "token create _", &[("user", Word::Name)]);

async fn read(reader: Reader, _: Request) -> Answer {
    Ok(Token::of_all(&users::rows::read(&reader).await?).iter().map(Token::row).collect())
}
