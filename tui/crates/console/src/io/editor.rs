//! Lets the operator edit a form field in their own editor (`$VISUAL` or `$EDITOR`).

use std::{env, fs, os::unix::fs::PermissionsExt as _, process::Command};

use anyhow::{Context as _, ensure};
use raftdeck_admin::{command::verbs, terminal_input};
use raftdeck_shared::text_file;

use crate::model::text_field::BYTES_MAX;

/// Opens `text` in the editor and blocks until the editor exits. The caller must restore the terminal first.
pub(super) fn edit(text: &str) -> anyhow::Result<String> {
    let named = ["VISUAL", "EDITOR"].into_iter().filter_map(|name| env::var(name).ok()).find(|line| !line.is_empty());
    let _input = terminal_input::lock();
    edit_with(named.as_deref().unwrap_or("vi"), text)
}

fn edit_with(editor: &str, text: &str) -> anyhow::Result<String> {
    let words = verbs::split(editor).map_err(anyhow::Error::msg).context("$EDITOR")?;
    let (program, arguments) = words.split_first().context("$EDITOR names no program")?;
    // Use a private directory: the text may be a secret, and editors leave backups next to the file.
    let directory =
        tempfile::Builder::new().prefix("raftdeck-").permissions(fs::Permissions::from_mode(0o700)).tempdir()?;
    let path = directory.path().join("value");
    fs::write(&path, text)?;
    let status = Command::new(program).args(arguments).arg(&path).status();
    let status = status.with_context(|| format!("cannot run the editor {program} (set $EDITOR)"))?;
    ensure!(status.success(), "{program} failed ({status})");
    let mut edited = text_file::read(&path)?;
    ensure!(edited.len() <= BYTES_MAX, "the text is longer than the limit of {BYTES_MAX} bytes");
    // Drop the final newline that most editors add.
    if edited.ends_with('\n') && !text.ends_with('\n') {
        edited.pop();
    }
    Ok(edited)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_taken_only_from_an_editor_that_succeeds() {
        assert_eq!(edit_with("true", "a\n\tb\n").unwrap(), "a\n\tb\n");
        assert!(edit_with("false", "a").unwrap_err().to_string().starts_with("false failed"));
        assert!(edit_with("/nowhere -w", "a").unwrap_err().to_string().contains("set $EDITOR"));
        assert!(edit_with("true", &"a".repeat(BYTES_MAX + 1)).unwrap_err().to_string().contains("limit"));
    }
}
