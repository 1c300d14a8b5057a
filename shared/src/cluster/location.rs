//! Finds the line of a setting in a TOML file by its keys, whichever way its tables are written.

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// The line of the setting with these keys, such as `["groups", "count"]`. In a list, a key is a position. `None` if the file does
/// not have the setting.
#[doc(hidden)]
#[must_use]
pub fn line_of_setting(text: &str, keys: &[&str]) -> Option<usize> {
    line_in(DeTable::parse(text).ok()?.get_ref(), text, keys)
}

/// As [`line_of_setting`], in a table that was parsed from the text.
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

pub(super) fn line_at(text: &str, offset: usize) -> usize {
    1 + text.as_bytes().iter().take(offset).filter(|byte| **byte == b'\n').count()
}
