//! The tests of a replica that need neither the simulator nor a running node.

#![allow(clippy::disallowed_methods, reason = "tests write to the databases as a fault or another release would")]

mod home;
mod host;
mod retention_bytes;
mod rewinds;
mod scheduler;
mod storage;

use raftdeck_replica::{group::LogCompaction, storage::Directory};

use self::home::Home;

type Host = host::Host<Directory>;

fn host_in(home: &Home, uncommitted_bytes_max: usize, compaction: LogCompaction) -> Host {
    Host::on(Directory::open(&home.data()).unwrap(), uncommitted_bytes_max, compaction)
}
