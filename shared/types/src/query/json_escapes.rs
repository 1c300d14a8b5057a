//! Decodes JSON string escapes, so that a search finds text regardless of how the submitter encoded it.
//!
//! Python, for example, writes `Müller` as `M\u00fcller`. The payload need not be valid JSON.

/// Returns the bytes with their escapes decoded, or `None` if there is no backslash. Invalid escapes are kept.
pub(super) fn decoded(mut rest: &[u8]) -> Option<Vec<u8>> {
    memchr::memchr(b'\\', rest)?;
    let mut plain = Vec::with_capacity(rest.len());
    while let Some(start) = memchr::memchr(b'\\', rest) {
        plain.extend_from_slice(&rest[..start]);
        let (character, length) = escape_at(&rest[start..]).unwrap_or(('\\', 1));
        plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[start + length..];
    }
    plain.extend_from_slice(rest);
    Some(plain)
}

/// Decodes the escape at the start of `bytes`. Returns the character and the length of the escape.
fn escape_at(bytes: &[u8]) -> Option<(char, usize)> {
    let character = match *bytes.get(1)? {
        literal @ (b'"' | b'\\' | b'/') => char::from(literal),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            // A character beyond U+FFFF takes two escapes.
            let units = bytes.chunks_exact(UNIT_ESCAPE_BYTES).map_while(utf16_unit);
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, character.len_utf16() * UNIT_ESCAPE_BYTES));
        }
    };
    Some((character, 2))
}

/// The length of an escape such as `\u00fc`.
const UNIT_ESCAPE_BYTES: usize = 6;

/// Parses one `\uXXXX` escape into a UTF-16 code unit.
fn utf16_unit(escape: &[u8]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u").filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}
