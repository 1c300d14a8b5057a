//! Parses and formats human-readable sizes.

use crate::duration::decimal;

const UNITS: [(&str, u64); 9] = [
    ("b", 1),
    ("kb", 1_000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
];

/// The largest size that we accept. Above this, an `f64` cannot represent every whole byte.
const BYTES_MAX: f64 = (1_u64 << 53) as f64;

/// Parses a size such as `512B`, `1.5 GB` or `16KiB` into bytes, ignoring case. Refuses the ambiguous `2G`.
pub fn parse(text: &str) -> Option<u64> {
    let (number, unit) = text.trim().split_at(text.trim().find(|c: char| c.is_ascii_alphabetic())?);
    let (_, unit_bytes) = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    let bytes = (decimal(number.trim_end())? * *unit_bytes as f64).round();
    (bytes <= BYTES_MAX).then_some(bytes as u64)
}

/// Formats a size like `12.5 kB` or `2048.0 MB`.
pub fn format(bytes: u64) -> String {
    if bytes < 1_000_000 { format!("{:.1} kB", bytes as f64 / 1e3) } else { format!("{:.1} MB", bytes as f64 / 1e6) }
}
