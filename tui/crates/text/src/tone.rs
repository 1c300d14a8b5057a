//! Tones say what a text means to its reader. The console's theme maps each tone to a colour.

use serde::{Deserialize, Serialize};

/// The role that a piece of text plays on screen, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tone {
    Plain,
    Dim,
    Title,
    /// The frame of the focused pane.
    Focus,
    Good,
    Warn,
    Bad,
    /// Something that the user of this console did.
    You,
    /// The row under the cursor.
    Cursor,
    /// A key that can be pressed.
    Key,
    /// Something that belongs to the given Raft term. Each term has its own colour.
    Term(u64),
}
