//! Conventions for coordination keys: ranges by prefix, and the values of a lock.

const LIMIT: &str = " limit=";

/// The end of the range of keys that begin with `prefix`. One zero byte stands for no end.
pub fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}

/// Returns the value of the key by which a client holds a lock, or waits for it. `limit` clients may hold it at a time.
pub fn lock_value(client: &str, limit: usize) -> String {
    if limit > 1 { format!("{client}{LIMIT}{limit}") } else { client.to_owned() }
}

/// Returns the number of holders that a value permits.
pub fn lock_limit(value: &[u8]) -> usize {
    let end = String::from_utf8_lossy(&value[value.len().saturating_sub(32)..]);
    end.rsplit_once(LIMIT).and_then(|(_, limit)| limit.parse().ok()).unwrap_or(1)
}
