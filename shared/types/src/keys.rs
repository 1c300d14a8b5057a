//! Conventions for the key-value store: prefix ranges and lock values.

/// Separates the client's name from the maximum number of holders in a lock value.
const LIMIT: &str = " limit=";

/// Returns the exclusive end of the range of keys with this prefix. A single zero byte means that it is unbounded.
pub fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    // Increment the last byte that can be incremented, and drop the bytes after it.
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}

/// Returns the value that a client stores to hold or wait for a lock, which `limit` clients may hold at once.
pub fn lock_value(client: &str, limit: usize) -> String {
    if limit > 1 { format!("{client}{LIMIT}{limit}") } else { client.to_owned() }
}

/// Returns the maximum number of holders encoded in a lock value.
pub fn lock_limit(value: &[u8]) -> usize {
    // The limit is a short suffix, so we only need to look at the end of the value.
    let end = String::from_utf8_lossy(&value[value.len().saturating_sub(32)..]);
    end.rsplit_once(LIMIT).and_then(|(_, limit)| limit.parse().ok()).unwrap_or(1)
}
