//! Reads the text files that users write, in the encodings that common editors and shells produce.
//!
//! A text is UTF-8, or UTF-16 with a byte order mark. The mark is not part of the text. Errors never quote the text,
//! because it may be a secret.

use std::{
    borrow::Cow,
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Maximum size of a file with settings, certificates, a token or a scenario.
pub const TEXT_FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads a text file.
///
/// # Errors
/// The file is unreadable, too large, or in another encoding. For another encoding, the error names the line.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = read_bytes(path, TEXT_FILE_BYTES_MAX)?;
    Ok(decode(&bytes)?.into_owned())
}

/// Like [`read`], but replaces what it cannot decode. Meant for PEM, whose blocks may have any bytes around them.
///
/// # Errors
/// The file is unreadable or too large.
pub fn read_lossy(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = read_bytes(path, TEXT_FILE_BYTES_MAX)?;
    let (text, _had_errors) = decode_lossy(&bytes);
    Ok(text.into_owned())
}

/// Reads a secret, without its final line break and the blank lines after it.
///
/// # Errors
/// As for [`read`], or the file is blank.
pub fn read_secret(path: impl AsRef<Path>) -> io::Result<String> {
    let mut text = read(path)?;
    let visible_end = text.trim_end().len();
    if visible_end == 0 {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is empty, expected a secret"));
    }
    // Spaces at the end of the last line may belong to a password, so cut at the line break.
    if let Some(spaces) = text[visible_end..].find(['\r', '\n']) {
        text.truncate(visible_end + spaces);
    }
    Ok(text)
}

/// Like [`read`], but also converts lone carriage returns to line feeds. Meant for settings and scripts.
#[doc(hidden)]
pub fn read_source(path: impl AsRef<Path>) -> io::Result<String> {
    let text = read(path)?;
    Ok(Vec::from_iter(text.split("\r\n").map(|part| part.replace('\r', "\n"))).join("\r\n"))
}

/// Reads a file without decoding it.
///
/// # Errors
/// The file cannot be read, or has more than `bytes_max` bytes.
pub fn read_bytes(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    let too_large = |size: String| {
        io::Error::new(io::ErrorKind::FileTooLarge, format!("the file has {size} bytes, the limit is {bytes_max}"))
    };
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    if size > bytes_max {
        return Err(too_large(size.to_string()));
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(size as usize)?;
    // Pipes and devices do not report a size, so limit the read as well.
    if file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(too_large(format!("more than {bytes_max}")));
    }
    Ok(bytes)
}

/// Turns the bytes of a text into a string.
///
/// # Errors
/// The bytes are in another encoding. The error names the line.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, had_errors) = decode_lossy(bytes);
    // UTF-32, and UTF-16 without a mark, decode without errors, but to a text with zeros.
    let wrong = if had_errors { char::REPLACEMENT_CHARACTER } else { '\0' };
    let Some(offset) = text.find(wrong) else { return Ok(text) };
    let line = text[..offset].split('\n').count();
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("line {line} is not valid text; save it as UTF-8")))
}

/// Returns the text, and whether any bytes were replaced by U+FFFD.
fn decode_lossy(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    // A byte order mark overrides the encoding that we name here.
    let (text, _encoding, had_errors) = encoding_rs::UTF_8.decode(bytes);
    (text, had_errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_refused_above_its_limit_also_if_it_has_no_end() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(9).unwrap();
        assert_eq!(read_bytes(&file, 9).unwrap().len(), 9);
        assert_eq!(read_bytes(&file, 8).unwrap_err().to_string(), "the file has 9 bytes, the limit is 8");
        assert_eq!(read_bytes("/dev/zero", 8).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn a_carriage_return_ends_a_line_of_a_source_but_stays_in_a_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a\rb\r\nc\n").unwrap();
        assert_eq!(read_source(&file).unwrap(), "a\nb\r\nc\n");
        assert_eq!(read(&file).unwrap(), "a\rb\r\nc\n");
    }

    #[test]
    fn a_byte_order_mark_names_the_encoding() {
        let text = "a = \"M\u{fc}ller\"\r\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(unit));
        for bytes in [text.into(), marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).unwrap(), text);
        }
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        let latin_1 = b"a = 1\nb = \"M\xFCller\"";
        let cut_utf_16 = b"\xFF\xFEa\0\n\0\n\0b";
        let unmarked_utf_16 = b"a\0b\0";
        let utf_32 = b"\xFF\xFE\0\0a\0\0\0";
        for (bytes, line) in [(&latin_1[..], 2), (cut_utf_16, 3), (unmarked_utf_16, 1), (utf_32, 1)] {
            let error = decode(bytes).unwrap_err();
            assert_eq!(error.to_string(), format!("line {line} is not valid text; save it as UTF-8"));
        }
        assert_eq!(decode("\u{fffd}".as_bytes()).unwrap(), "\u{fffd}");
    }

    #[test]
    fn a_lossy_read_keeps_the_text_around_foreign_bytes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"\xEF\xBB\xBFname: M\xFCller\n-----BEGIN").unwrap();
        assert_eq!(read_lossy(&file).unwrap(), "name: M\u{fffd}ller\n-----BEGIN");
    }

    #[test]
    fn a_secret_ends_with_its_last_line_that_is_not_blank() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (content, secret) in [("a", "a"), ("a\r\n \t\r\n\r\n", "a"), (" a \n", " a "), ("a\n\nb\n\n", "a\n\nb")] {
            std::fs::write(&file, content).unwrap();
            assert_eq!(read_secret(&file).unwrap(), secret);
        }
        for blank in ["", "\n", "\u{feff} \r\n"] {
            std::fs::write(&file, blank).unwrap();
            assert_eq!(read_secret(&file).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
