//! The tokens of all users. The cluster keeps only their ids and hashes.

use raftdeck_admin::users::tokens::Tokens;

use super::{
    declaration::{Arity, Does, FormSpec, List, Operation, Word, on},
    source::read_resource,
};

pub(crate) const LIST: List = List {
    name: "tokens",
    about: "tokens of users",
    read: Some(|reader, _| Box::pin(read_resource(Tokens {}, reader))),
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
    ..List::of::<Tokens>()
};

pub(super) const CREATE: FormSpec = FormSpec::new("Create a token", "token create _", &[("user", Word::Name)]);
