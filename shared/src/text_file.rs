//! Reads text files in the encodings that common editors produce.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Maximum size of a file with settings, certificates, a token or a scenario.
pub const TEXT_FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads UTF-8, or UTF-16 with a byte order mark, and removes that mark.
///
/// # Errors
/// The file is unreadable, too large, or in another encoding. For invalid UTF-8, the error names the line.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read_bytes(path, TEXT_FILE_BYTES_MAX)?).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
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

fn decode(bytes: &[u8]) -> Result<String, String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, odd) = rest.as_chunks::<2>();
        let text = char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>().ok();
        text.filter(|text| odd.is_empty() && !text.contains('\0'))
            .ok_or("it is damaged UTF-16; save it as UTF-8".to_owned())
    };
    match bytes {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => {
            let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
            String::from_utf8(bytes.into()).map_err(|error| {
                let offset = error.utf8_error().valid_up_to();
                let line = bytes[..offset].split(|byte| *byte == b'\n').count();
                format!("line {line} has the byte 0x{:02X}, which is not UTF-8; save the file as UTF-8", bytes[offset])
            })
        }
    }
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
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        let error = decode(b"a = 1\nb = \"M\xFCller\"").unwrap_err();
        assert_eq!(error, "line 2 has the byte 0xFC, which is not UTF-8; save the file as UTF-8");
        assert!(decode(b"\xFF\xFEa").is_err());
    }
}
