//! The two promises to users: a program that follows the last release's manual keeps working, and what any release has
//! stored opens whole.
//!
//! Each release has a folder with what it has stored, which never changes. The last one also lists what its manual
//! shows. docs/design/releases.md says how to record the next one. The tests that start nodes are in
//! `../real/released_data.rs`.

mod offers;
