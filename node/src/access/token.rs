//! Tokens in request headers. An access token has the form `USER.SECRET`, and the cluster only stores its hash.

use tonic::codegen::http::HeaderMap;
use uuid::Uuid;

/// Generates a token with 244 random bits.
pub(crate) fn generate(user: &str) -> String {
    format!("{user}.{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

/// A fast hash is enough, because the secret is random and not a password.
pub(crate) fn hash(token: &str) -> [u8; 32] {
    blake3::hash(token.as_bytes()).into()
}

/// Parses an `authorization: Bearer USER.SECRET` header. Returns the user name and the token's hash.
pub(super) fn parse(header: &str) -> Option<(&str, [u8; 32])> {
    let (_, token) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
    Some((token.rsplit_once('.')?.0, hash(token)))
}

/// Returns an etcd client's login token. Unlike an access token, it has no `Bearer` prefix.
pub(super) fn login_token(headers: &HeaderMap) -> Option<&str> {
    let header = ["token", "authorization"].into_iter().find_map(|name| headers.get(name)?.to_str().ok());
    header.filter(|token| !token.is_empty() && !token.contains(' '))
}
