//! The integration tests of the command line and of real clusters, in one executable. To run a part:
//! `cargo test --workspace --test tui cli::`.

mod cli;
mod real;
mod released;
