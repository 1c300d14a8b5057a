//! The messages and services of `proto/etcd/`, in the packages that clients of etcd expect.
//!
//! `cargo proto` generates this code. The `.proto` files are the contract, so read those instead.
#![allow(missing_docs, unreachable_pub, rust_2018_idioms, clippy::all, clippy::pedantic)]

/// The key that a presenter writes and reads. Nodes in slow motion with faults enabled report its value.
pub const REGISTER_KEY: &str = "x";

pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}
