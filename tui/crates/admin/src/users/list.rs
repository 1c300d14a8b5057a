//! `user list`: the users, and the holders of certificates.

use clap::Args;
use raftdeck_text::day;

use super::access::{AccessList, Account};
use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, column},
};

#[derive(Debug, Args)]
pub struct List {}

impl Resource for List {
    const ROLES: Roles = roles::ADMINS;
    const COLUMNS: Columns = &[
        column("user", 0),
        column("role", 0),
        column("disabled", 0),
        column("queues", 0),
        column("keys", 0),
        column("tokens", 0),
        column("certificates", 1),
    ];
    type Report = AccessList;

    async fn read(&self, reader: &Reader) -> Result<Partial<AccessList>, Failure> {
        let list = AccessList::read(reader).await?;
        if let Some(warning) = list.warning() {
            reader.target.caller.notify(&format!("warning: {warning}"));
        }
        Ok(Partial::complete(list))
    }

    fn rows(list: &AccessList) -> Vec<Row> {
        list.accounts().map(table_row).collect()
    }
}

fn table_row(account: &Account) -> Row {
    let mut row = account.row();
    let mut tokens = Vec::new();
    if let Some(user) = &account.user {
        tokens.extend(user.tokens.iter().map(|token| format!("{} until {}", token.id, day(token.expires_ms))));
        if user.disabled {
            row = row.field("disabled", "yes");
        }
    }
    // List the tokens here. The console's row only counts them, because the console has a separate token list.
    row.set("tokens", if tokens.is_empty() { "-".into() } else { tokens.join(", ") });
    row
}
