//! Tones say what a text means to its reader. The console's theme maps each tone to a colour.

use serde::{Deserialize, Serialize};

/// The meaning of a text.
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
    /// Done by the operator of this console.
    You,
    /// The row under the cursor.
    Cursor,
    /// A key that can be pressed.
    Key,
    /// Belongs to this Raft term.
    Term(u64),
}
