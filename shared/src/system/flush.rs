//! Flushes files to the drive, unless this process is a node of a demo.
//!
//! A flush only matters if the machine goes down, and a demo's data is never read after that. `demo_data` in the node
//! enforces this, and is the only caller of [`skip_from_now_on`].

use std::{
    fs::File,
    io,
    sync::atomic::{AtomicBool, Ordering},
};

static IS_SKIPPED: AtomicBool = AtomicBool::new(false);

/// Turns off all flushes of this process.
pub fn skip_from_now_on() {
    IS_SKIPPED.store(true, Ordering::Relaxed);
}

/// Returns whether this process skips flushes, because its data is thrown away.
#[must_use]
pub fn is_skipped() -> bool {
    IS_SKIPPED.load(Ordering::Relaxed)
}

/// Flushes the content and the metadata of a file or a directory.
///
/// # Errors
/// The disk failed, or is full.
pub fn all(file: &File) -> io::Result<()> {
    if is_skipped() { Ok(()) } else { file.sync_all() }
}

/// Flushes the content of a file.
///
/// # Errors
/// The disk failed, or is full.
pub fn data(file: &File) -> io::Result<()> {
    if is_skipped() { Ok(()) } else { file.sync_data() }
}
