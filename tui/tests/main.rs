//! The integration tests of the command line and a few of real clusters, in one executable. To run a part:
//! `cargo test --workspace --test tui cli::`.

mod cli;
mod released;
mod smoke;
