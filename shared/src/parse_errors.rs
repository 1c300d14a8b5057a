//! Rewords the errors of the TOML and JSON parsers for the person who wrote the text.

/// Describes a TOML error in one line.
#[must_use]
pub fn of_toml(text: &str, error: &toml::de::Error) -> String {
    let line = error.span().and_then(|span| {
        let start = text.get(..span.start)?.rfind('\n').map_or(0, |end| end + 1);
        text[start..].lines().next()
    });
    line.and_then(invisible_character).unwrap_or_else(|| {
        let message = without_rust_types(&error.message().trim().replace('\n', ", "), "a table");
        let syntax = error.span().filter(|_| text.parse::<toml::Table>().is_err());
        // A line that is only a word, such as a fence, is refused at its end.
        let start = syntax.map(|span| {
            if span.is_empty() && line.is_some_and(is_fence) {
                text[..span.start].rfind('\n').map_or(0, |end| end + 1)
            } else {
                span.start
            }
        });
        message + &start.map(|start| character_at(text, start)).unwrap_or_default()
    })
}

fn is_fence(line: &str) -> bool {
    line.starts_with("```") || line.starts_with("~~~")
}

/// Names the character at which a parser has failed, as the end of a message. A letter or digit may be part of a
/// secret, and is no surprise, so it gives an empty text.
#[must_use]
pub fn character_at(text: &str, offset: usize) -> String {
    let character = text[text.floor_char_boundary(offset)..].chars().next();
    match character.filter(|character| !character.is_alphanumeric() && *character != '\n') {
        Some(character) => {
            let shown = crate::plain::escaped(character.to_string().as_bytes());
            format!("; found {shown} (U+{:04X})", u32::from(character))
        }
        None => String::new(),
    }
}

/// Explains the error if a JSON body starts with a comment or code fence, as happens when copying from a web page.
#[must_use]
pub fn text_before_json(body: &[u8]) -> Option<String> {
    let start = body.trim_ascii_start();
    let comment = "a comment";
    let fence = "a Markdown code fence";
    let markers = [("//", comment), ("/*", comment), ("#", comment), ("<!--", comment), ("```", fence), ("~~~", fence)];
    let (marker, name) = markers.into_iter().find(|(marker, _)| start.starts_with(marker.as_bytes()))?;
    Some(format!("the body begins with {name} ({marker}), which JSON does not allow; expected a JSON object"))
}

/// Reports an invisible or space-like character outside quotes and comments. Text copied from web pages often has them.
#[must_use]
pub fn invisible_character(line: &str) -> Option<String> {
    let mut quote = None;
    let mut characters = line.chars().zip(1_usize..);
    while let Some((character, column)) = characters.next() {
        // Track whether we are inside quotes. In double quotes, a backslash escapes the next character.
        match (quote, character) {
            (None, '#') => break,
            (None, '"' | '\'') => quote = Some(character),
            (None, _) => {
                if let Some(name) = name_if_invisible(character) {
                    let code = u32::from(character);
                    return Some(format!("column {column} has {name} (U+{code:04X}), expected a plain space or none"));
                }
            }
            (Some('"'), '\\') => {
                characters.next();
            }
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => {}
        }
    }
    None
}

fn name_if_invisible(character: char) -> Option<&'static str> {
    match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("a no-break space"),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => Some("an invisible character"),
        _ if character.is_whitespace() && !character.is_ascii() => Some("a typographic space"),
        _ => None,
    }
}

/// Replaces the Rust type in a serde error with plain words. `map` is the format's term for a map, such as "a table".
#[must_use]
pub fn without_rust_types(message: &str, map: &str) -> String {
    let Some((found, rest)) = message.rsplit_once(", expected ") else { return message.to_owned() };
    let (expected, position) = rest.split_at(rest.find(" at line ").unwrap_or(rest.len()));
    let expected = match expected {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        "a nonzero u32" => "a whole number from 1 to 4294967295",
        "u64" | "usize" => "a whole number from 0 to 2^64 - 1",
        "i64" => "a whole number from -2^63 to 2^63 - 1",
        "f64" => "a number",
        "a sequence" => "a list",
        _ if expected == "a map" || expected.starts_with("struct ") => map,
        _ => expected,
    };
    format!("{found}, expected {expected}{position}")
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    use super::*;

    #[test]
    fn a_syntax_error_names_its_character_and_no_secret() {
        let message = |text: &str| of_toml(text, &text.parse::<toml::Table>().unwrap_err());
        for (text, code) in [("a = “hunter2”", "U+201C"), ("```toml\na = 1\n```", "U+0060"), ("a = 1\n```\n", "U+0060")]
        {
            assert!(message(text).contains(code) && !message(text).contains("hunter"), "{}", message(text));
        }
        assert!(!message("a = hunter2").contains("found"));
    }

    proptest! {
        #[test]
        fn only_a_character_outside_of_quotes_and_comments_is_blamed(value in "[a#'\"\\\\\u{a0}é]{0,12}") {
            let quoted = value.replace('\\', "\\\\").replace('"', "\\\"");
            assert_eq!(invisible_character(&format!("a = \"{quoted}\" # {value}")), None);
            assert!(invisible_character(&format!("a = \"{quoted}\"\u{200b}")).unwrap().contains("U+200B"));
        }
    }
}
