//! The two promises to users of a release: their programs keep working, and what they have stored opens whole.
//!
//! Each release has a folder with what it offers and what it has stored. Those files never change. CONTRIBUTING.md says how to
//! record the next one. The tests that start nodes are `../real/released_*.rs`.

mod offers;

/// Compiles only while the Rust library has all names of the releases, with their types.
#[allow(unused, elided_lifetimes_in_paths, irrefutable_let_patterns, clippy::all, clippy::pedantic)]
mod library {
    include!("0.2.0/library.rs");
    include!("0.3.0/library.rs");
    include!("0.4.0/library.rs");
    include!("0.5.0/library.rs");
    include!("0.6.0/library.rs");
}
