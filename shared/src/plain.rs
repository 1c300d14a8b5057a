//! Makes text from jobs, workers and other nodes safe to print.
//!
//! An escape sequence in an error, label or name could take control of the operator's terminal, and a bidirectional
//! control character could change the meaning of the rest of the line. Accents, joiners and other characters that
//! writing systems need are kept.

/// Returns the text as one line, without characters that control a terminal.
#[must_use]
pub fn plain(text: &str) -> String {
    let uncoloured = without_colours(text.as_bytes());
    let text = String::from_utf8_lossy(&uncoloured);
    text.chars().map(|c| if c.is_whitespace() { ' ' } else { c }).filter(|c| !is_unsafe(*c)).collect()
}

/// Removes whole colour sequences (SGR), such as `ESC [31m`. The result is not yet safe to print.
#[doc(hidden)]
#[must_use]
pub fn without_colours(mut bytes: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(bytes.len());
    while let Some((first, rest)) = bytes.split_first() {
        if let Some(after) = after_colour(bytes) {
            bytes = after;
        } else {
            kept.push(*first);
            bytes = rest;
        }
    }
    kept
}

/// Skips a leading colour sequence, or returns `None` if there is none.
fn after_colour(bytes: &[u8]) -> Option<&[u8]> {
    let parameters = bytes.strip_prefix(b"\x1b[")?;
    let length = parameters.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b';' | b':')).count();
    parameters[length..].strip_prefix(b"m")
}

/// Formats bytes as one line, escaping control characters and invalid UTF-8. Backslashes are not escaped, since the
/// result is meant for reading and not for parsing.
#[must_use]
pub fn escaped(bytes: &[u8]) -> String {
    let mut line = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_unsafe(c) {
                line.extend(c.escape_default());
            } else {
                line.push(c);
            }
        }
        line.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    line
}

/// Returns true if a character controls the terminal or changes the writing direction.
fn is_unsafe(c: char) -> bool {
    let changes_direction =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    changes_direction || c.is_control()
}

/// Truncates and escapes an unvalidated name for use in an error message.
#[must_use]
pub fn shown(name: &str) -> String {
    escaped(&name.as_bytes()[..name.floor_char_boundary(raftdeck_types::limits::NAME_BYTES_MAX)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_removed_or_escaped() {
        assert_eq!(plain("ok\u{1b}[2J\u{7}\u{9b}31m\u{202e}evil\r\nnext\tcol\u{2028}"), "ok[2J31mevil  next col ");
        assert_eq!(escaped(b"a\x1b[2J\t\xe2\x80\xae\xff\\\xc3\xa9"), r"a\u{1b}[2J\t\u{202e}\xff\é");
        assert_eq!(plain("e\u{301} \u{915}\u{94d}\u{200d}\u{937}"), "e\u{301} \u{915}\u{94d}\u{200d}\u{937}");
    }
}
