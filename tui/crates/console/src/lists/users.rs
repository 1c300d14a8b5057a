//! The users and certificate holders that have access to a cluster with TLS.

use raftdeck_admin::users::{
    self,
    access::{AccessList, Account},
};
use raftdeck_text::tone::Tone;

use super::{
    declaration::{Arity, FieldKind, FormSpec, List, ListAction, Operation, bind, column},
    row::Table,
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "users",
    about: "users with their roles",
    columns: &[
        column("user", 0),
        column("role", 0),
        column("state", 0),
        column("tokens", 1),
        column("queues", 0),
        column("keys", 2),
        column("certificates", 1),
    ],
    read: Some(|reader, request| Box::pin(read(reader, request))),
    empty: "none (A adds one)",
    actions: &[
        bind(
            &["e"],
            "edit-user",
            "change the role and the queues of the user, and enable it",
            ListAction::Form(&FormSpec { edits: true, ..SET }),
        ),
        bind(&["A"], "add-user", "add a user", ListAction::Form(&SET)),
        bind(
            &["T"],
            "token-for-user",
            "create a token for the user",
            ListAction::Form(&FormSpec { edits: true, ..super::tokens::CREATE }),
        ),
        bind(
            &["P"],
            "disable-user",
            "lock the user out",
            ListAction::Apply(Operation::new("user disable", Arity::Each)),
        ),
        bind(
            &["D"],
            "remove-user",
            "remove the user and its tokens",
            ListAction::Apply(Operation::new("user remove", Arity::Each)),
        ),
    ],
    ..List::for_resource::<users::List>()
};

const SET: FormSpec = FormSpec::new("A user", "user set _", &[("user", FieldKind::Text("its name"))]);

async fn read(reader: Reader, _: Request) -> Answer {
    let list = AccessList::read(&reader).await?;
    let notes = Vec::from_iter(list.warning().map(|warning| (Tone::Warn, warning.to_owned())));
    Ok(Table { notes, ..list.accounts().map(Account::row).collect() })
}
