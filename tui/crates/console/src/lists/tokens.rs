//! The tokens of all users. The cluster keeps only their ids and hashes.

use raftdeck_admin::users::tokens::Tokens;

use super::{
    declaration::{Arity, FieldKind, FormSpec, List, ListAction, Operation, bind},
    source::read_resource,
};

pub(crate) const LIST: List = List {
    name: "tokens",
    about: "tokens of users",
    read: Some(|reader, _| Box::pin(read_resource(Tokens {}, reader))),
    empty: "none (A creates one)",
    actions: &[
        bind(&["A"], "add-token", "create a token", ListAction::Form(&CREATE)),
        bind(
            &["D"],
            "revoke-token",
            "revoke the marked tokens, or the one under the cursor",
            ListAction::Apply(Operation::new("token revoke", Arity::Each)),
        ),
    ],
    ..List::for_resource::<Tokens>()
};

pub(super) const CREATE: FormSpec = FormSpec::new("Create a token", "token create _", &[("user", FieldKind::Name)]);
