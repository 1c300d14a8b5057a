//! `tokens`: the tokens of all users.

use clap::Args;
use raftdeck_shared::wire::{TokenInfo, User};
use serde::Serialize;

use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, ObjectId, Partial, Reader, Resource, Row, Value, column},
};

#[derive(Debug, Args)]
pub struct Tokens {}

impl Resource for Tokens {
    const ROLES: Roles = roles::ADMINS;
    const COLUMNS: Columns =
        &[column("user", 0), column("token", 0), column("ends", 0), column("last used", 0), column("expires", 1)];
    const JSON_FIELD: Option<&str> = Some("tokens");
    type Report = Vec<Token>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Token>>, Failure> {
        let mut tokens = Token::of_all(&reader.client.users(reader.timeout).await?.users);
        // Each node knows only of the calls that it has served. The statuses of a stream do not have them.
        let snapshot = reader.target.snapshot().await?;
        for token in &mut tokens {
            token.last_used_ms =
                snapshot.statuses().filter_map(|status| status.token_uses_ms.get(&token.id)).max().copied();
        }
        Ok(Partial::complete(tokens))
    }

    fn rows(tokens: &Self::Report) -> Vec<Row> {
        tokens.iter().map(Token::row).collect()
    }
}

#[derive(Debug, Serialize)]
pub struct Token {
    user: String,
    id: String,
    expires_ms: u64,
    last_used_ms: Option<u64>,
}

impl Token {
    pub fn of_all(users: &[User]) -> Vec<Token> {
        let token = |user: &User, token: &TokenInfo| Token {
            user: user.name.clone(),
            id: token.id.clone(),
            expires_ms: token.expires_ms,
            last_used_ms: None,
        };
        users.iter().flat_map(|user| user.tokens.iter().map(move |one| token(user, one))).collect()
    }

    pub fn row(&self) -> Row {
        let Token { user, id, expires_ms, last_used_ms } = self;
        Row::new(&format!("{user} {id}"))
            .with_object(ObjectId::Token { user: user.clone(), id: id.clone() })
            .name("user", user)
            .name("token", id)
            .field("ends", Value::Age(*expires_ms))
            .field("last used", last_used_ms.map(Value::Age))
            .field("expires", Value::Time(*expires_ms))
    }
}
