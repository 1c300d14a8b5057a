//! Parses and formats durations, times, sizes, names and payloads for people, and measures text for the terminal.

pub mod abbreviation;
pub mod cells;
pub mod excerpt;
pub mod nearest;
mod shell_quoting;
pub mod tone;
pub mod values;
pub mod zone;

pub use self::{
    excerpt::{BytesField, excerpt},
    shell_quoting::{shell_line, shell_path},
    values::{
        clock, count, day, duration, format_duration, format_span_ms, host, is_day, ms, now_ms, offset_ms,
        parse_delay_ms, percent_ppm,
    },
};
