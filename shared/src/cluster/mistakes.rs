//! Finds all the errors in a cluster file, instead of stopping at the first.

use std::path::Path;

use serde::Deserialize as _;
use toml::de::{DeArray, DeTable, DeValue, Deserializer};

use super::{ClusterFile, ClusterFileError, drop_retired_settings, read};

/// The tables whose entries are independent, so that removing a bad entry does not affect the others.
const INDEPENDENT_TABLES: [&str; 2] = ["nodes", "handlers"];

impl ClusterFile {
    /// Reads a cluster file and checks all of it.
    ///
    /// # Errors
    /// All errors, in line order. An unreadable file gives a single error without a line.
    pub fn check_all(path: &Path) -> Result<ClusterFile, Vec<ClusterFileError>> {
        let text = read(path).map_err(|error| vec![error])?;
        let (mut table, errors) = DeTable::parse_recoverable(&text);
        let mut mistakes: Vec<_> = errors.iter().map(|error| ClusterFileError::of_toml(path, &text, error)).collect();
        mistakes.dedup(); // One invisible character can cause several errors.
        if !mistakes.is_empty() {
            return Err(mistakes); // After a syntax error, the unparsed settings would be reported as missing.
        }
        drop_retired_settings(table.get_mut());
        // Serde stops at the first error, so keep removing the offending setting until the rest deserializes.
        let mut has_all_settings = true;
        while let Err(error) = ClusterFile::deserialize(Deserializer::from(table.clone())) {
            mistakes.push(ClusterFileError::of_toml(path, &text, &error));
            // An error that spans the whole file points to no setting that we could remove.
            let offset = error.span().filter(|span| *span != table.span()).map(|span| span.start);
            let removed = offset.and_then(|offset| remove(table.get_mut(), offset));
            has_all_settings &= removed.as_deref().is_some_and(|name| INDEPENDENT_TABLES.contains(&name));
            if removed.is_none() {
                break;
            }
        }
        // Skip the remaining checks if we removed a cluster-wide setting, since they would report spurious errors.
        if has_all_settings
            && let Ok(file) = ClusterFile::deserialize(Deserializer::from(table.clone()))
            && (mistakes.is_empty() || !file.nodes.is_empty())
        {
            mistakes.extend(file.mistakes(path, &text, table.get_ref(), &[]));
            if mistakes.is_empty() {
                return Ok(file);
            }
        }
        mistakes.sort_by_key(|mistake| mistake.line);
        Err(mistakes)
    }
}

/// Removes the value, setting or table at byte offset `offset`. Returns the key in `table` that contained it.
fn remove(table: &mut DeTable<'_>, offset: usize) -> Option<String> {
    let mut entries = table.iter_mut();
    let (name, is_inside) = entries.find_map(|(name, value)| {
        let is_inside = match value.get_mut() {
            DeValue::Table(table) => remove(table, offset).is_some(),
            DeValue::Array(values) => remove_from_list(values, offset),
            _ => false,
        };
        let is_here = name.span().contains(&offset) || value.span().contains(&offset);
        (is_inside || is_here).then(|| (name.get_ref().to_string(), is_inside))
    })?;
    if !is_inside {
        table.remove(&*name);
    }
    Some(name)
}

/// Like `remove`, for a list. Returns true if something was removed.
fn remove_from_list(values: &mut DeArray<'_>, offset: usize) -> bool {
    let mut tables = values.iter_mut().filter_map(|value| match value.get_mut() {
        DeValue::Table(table) => Some(table),
        _ => None,
    });
    if tables.any(|table| remove(table, offset).is_some()) {
        return true;
    }
    let before = values.len();
    *values =
        std::mem::replace(values, DeArray::new()).into_iter().filter(|value| !value.span().contains(&offset)).collect();
    values.len() < before
}
