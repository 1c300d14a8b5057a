//! How text looks: colours, marks, and its width in cells.

pub(crate) mod text;
pub(crate) mod theme;
