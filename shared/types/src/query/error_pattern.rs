//! Reduces an error to a pattern that similar errors share: `timeout, request 7f3a9c01` becomes `timeout, request *`.
//!
//! All variable parts use the same mask, `*`, because a random id may happen to look like a number. Status and exit
//! codes are kept, because they distinguish causes.

use std::net::{IpAddr, SocketAddr};

/// Maximum length of a pattern.
const PATTERN_CHARS: usize = 200;

/// Maximum number of digits in a status or exit code.
const CODE_DIGITS_MAX: usize = 5;

/// At this length or above, a token of only the letters a to f is treated as a hex id rather than a word.
const HEX_ID_CHARS: usize = 8;

/// A number is a code if the preceding word ends in one of these, as in `status`, `ExitCode` or `HTTPError`.
const BEFORE_CODES: [&str; 12] = [
    "http", "smtp", "status", "code", "exit", "exited", "errno", "error", "signal", "sqlstate", "returned", "answered",
];

/// A number from 400 to 599 after one of these words is an HTTP status.
const BEFORE_STATUSES: [&str; 8] = ["", "with", "got", "received", "response", "responded", "failed", "exception"];

/// Well-known names that contain digits and must not be masked.
const NAMES: [&str; 16] = [
    "s3", "ec2", "md5", "sha1", "sha256", "utf8", "utf-8", "base64", "ipv4", "ipv6", "x509", "oauth2", "python3",
    "sqlite3", "urllib3", "psycopg2",
];

/// Returns the line that says what went wrong: the first non-empty line, or the last line of a Python traceback.
#[must_use]
pub fn error_line(error: &str) -> &str {
    let mut lines = error.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();
    if first.ends_with("Traceback (most recent call last):") { lines.next_back().unwrap_or(first) } else { first }
}

/// Returns the [`error_line`] with its ids, addresses, times and numbers masked by `*`. Status and exit codes are kept.
#[must_use]
pub fn error_pattern(error: &str) -> String {
    let is_in_token = |c: char| c.is_ascii_alphanumeric() || ".:-_@+".contains(c);
    let mut pattern = Masker::default();
    let mut rest = error_line(error);
    // Copy the text between tokens unchanged. A token is a run of words joined by punctuation, such as an address.
    while let Some(start) = rest.find(|c: char| c.is_ascii_alphanumeric()) {
        pattern.text += &rest[..start];
        rest = &rest[start..];
        let end = rest.find(|c| !is_in_token(c)).unwrap_or(rest.len());
        let token = rest[..end].trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        rest = &rest[token.len()..];
        pattern.add_token(token, rest);
    }
    (pattern.text + rest).chars().take(PATTERN_CHARS).collect()
}

#[derive(Default)]
struct Masker {
    /// The pattern so far.
    text: String,
    /// The previous word, in lower case. Empty at the start and after a code, and `*` after a mask.
    last_word: String,
}

impl Masker {
    /// Adds words that are joined by punctuation, such as `db-3.example.com:5432`. `after` is the rest of the line.
    fn add_token(&mut self, token: &str, after: &str) {
        let is_http_version = self.text.ends_with("HTTP/");
        if is_http_version || is_name(token) {
            self.text += token;
            return;
        }
        if token.contains('@') || token.parse::<IpAddr>().is_ok() || token.parse::<SocketAddr>().is_ok() {
            return self.add_mask();
        }
        // Five or more hex parts suggest a UUID or a MAC address. We then mask every hex part, even one without a
        // digit.
        let hex_parts = token.split(['-', ':', '_', '.']).filter(|part| is_hex(part)).count();
        let is_hex_id = hex_parts >= 5;
        for part in token.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
            let word = part.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
            let is_last = word.len() == part.len();
            let has_digit = word.contains(|c: char| c.is_ascii_digit());
            if is_hex(word) && (is_hex_id || word.len() >= HEX_ID_CHARS) {
                self.add_mask();
            } else if !has_digit || is_name(word) || is_exception_class(word) {
                self.text += word;
                if !word.is_empty() {
                    self.last_word = word.to_ascii_lowercase();
                }
            } else if is_last && self.is_code(word, after) {
                self.text += word;
                self.last_word.clear();
            } else {
                self.add_mask();
            }
            self.text += &part[word.len()..];
        }
    }

    /// Returns whether `word` is a status or exit code, judging by the text around it. `after` is the rest of the line.
    fn is_code(&self, word: &str, after: &str) -> bool {
        let is_in_path = self.text.ends_with('/');
        if word.len() > CODE_DIGITS_MAX || is_in_path || word.contains(|c: char| c.is_ascii_lowercase()) {
            return false;
        }
        // The message of Python's KeyError is the key.
        if self.last_word == "keyerror" {
            return false;
        }
        // In `error: 17 rows are missing`, the number begins the message.
        let begins_message = self.last_word.ends_with("error") && self.text.ends_with(": ");
        if BEFORE_CODES.iter().any(|before| self.last_word.ends_with(before)) && !begins_message {
            return true;
        }
        // Otherwise, accept only an HTTP error status: one that is followed by a reason (`404 Not Found`), set off by
        // punctuation, or introduced by a word such as `got`.
        let has_reason = matches!(after.as_bytes(), [b' ', b'A'..=b'Z', b'a'..=b'z', ..]);
        let stands_apart = self.text.ends_with(": ") || self.text.ends_with(['(', '[']);
        let is_announced = BEFORE_STATUSES.contains(&self.last_word.as_str());
        matches!(word.parse(), Ok(400..=599_u32)) && (has_reason || stands_apart || is_announced)
    }

    /// Appends a `*`, merging it with an adjacent one so that a date, decimal or UUID becomes a single mask.
    fn add_mask(&mut self) {
        let joined = self.text.trim_end_matches(['.', ':', '-', '_', '+', ',']);
        if joined.ends_with('*') {
            self.text.truncate(joined.len());
        } else {
            self.text.push('*');
        }
        self.last_word = "*".into();
    }
}

fn is_name(word: &str) -> bool {
    NAMES.iter().any(|name| name.eq_ignore_ascii_case(word))
}

fn is_exception_class(word: &str) -> bool {
    word.ends_with("Error") || word.ends_with("Exception")
}

fn is_hex(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}
