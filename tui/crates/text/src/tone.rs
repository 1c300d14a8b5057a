//! What a text means to its reader. A theme of the console gives each meaning a colour.

use serde::{Deserialize, Serialize};

/// The meaning of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tone {
    Plain,
    Dim,
    Title,
    /// The frame of the pane that has the keys.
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
    /// Part of this term.
    Term(u64),
}
