//! What Raftdeck's node and console must agree on, and nothing else.
//!
//! - [`ids`]: typed ids and the conversions from bare numbers of the wire;
//! - [`wire`]: the generated messages of `proto/`, the only contract between processes;
//! - [`legacy`]: the fields that an observation has in release 0.1.0;
//! - [`cluster`]: the cluster file that every binary reads;
//! - [`identity`], [`certificate`]: the identity of a caller, and the files that prove it;
//! - [`describe`]: the text of an observation;
//! - [`job_events`]: what log entries did to jobs, as messages and as text;
//! - [`etcd`]: the messages and services of etcd's protocol;
//! - [`faults`]: the limits of faults, and the words for them;
//! - [`mod@operations`]: the list of operations on jobs;
//! - [`states`]: job states and their numbers on the wire;
//! - [`summary`]: jobs counted by state, handler and error;
//! - [`calls`]: the limits of a stream of calls;
//! - [`client`]: connections to nodes, and the client that follows the leader;
//! - [`worker`]: claims jobs and runs them, in a node or in a program of your own;
//! - [`plain`]: makes text from jobs and other nodes safe to print;
//! - [`version`]: the version of the running program.

pub mod calls;
mod causes;
pub mod certificate;
pub mod client;
pub mod cluster;
mod codec;
pub mod describe;
pub mod etcd;
pub mod faults;
pub mod groups;
pub mod identity;
pub mod ids;
pub mod job_events;
pub mod legacy;
pub mod operations;
pub mod plain;
pub mod states;
pub mod summary;
#[doc(hidden)]
pub mod system;
pub mod version;
pub mod wire;
pub mod worker;
