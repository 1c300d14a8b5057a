//! Finds the line of a setting in a TOML file, regardless of the syntax used for its tables.

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// Returns the line of the setting at `keys`, such as `["groups", "count"]`, or `None` if it is not in the file. The
/// key of a list item is its index.
#[doc(hidden)]
#[must_use]
pub fn line_of_setting(text: &str, keys: &[&str]) -> Option<usize> {
    line_in(DeTable::parse(text).ok()?.get_ref(), text, keys)
}

/// Like [`line_of_setting`], but takes the table already parsed from `text`.
pub(super) fn line_in(table: &DeTable<'_>, text: &str, keys: &[&str]) -> Option<usize> {
    let (first, others) = keys.split_first()?;
    let mut value: &Spanned<DeValue<'_>> = table.get(*first)?;
    for key in others {
        value = match value.get_ref() {
            DeValue::Table(table) => table.get(*key)?,
            DeValue::Array(values) => values.get(key.parse::<usize>().ok()?)?,
            _ => return None,
        };
    }
    Some(line_at(text, value.span().start))
}

/// Returns the 1-based number of the line that contains a byte offset.
pub(super) fn line_at(text: &str, offset: usize) -> usize {
    1 + text.as_bytes().iter().take(offset).filter(|byte| **byte == b'\n').count()
}
