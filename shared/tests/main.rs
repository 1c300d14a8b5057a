//! The integration tests of the client library, in one executable. To run a part:
//! `cargo test --workspace --test shared client::`.

mod client;
mod connection;
mod describe;
mod generated;
mod search;
mod steps;
