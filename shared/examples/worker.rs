//! A complete worker.
//!
//! Start it with `cargo run --example worker HOST:PORT`, an API address from `raftdeck status`. Then try
//! `raftdeck submit shout hello --wait`.

use raftdeck_shared::{
    client::{Client, ClientError},
    worker::{Job, Options, Worker},
};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    tracing_subscriber::fmt::init();
    let client = Client::new(std::env::args().skip(1))?;
    Worker::new("example", client, Options::default())
        .handle("shout", async |job: Job| Ok(job.payload.to_ascii_uppercase().into()))
        .run(tokio::signal::ctrl_c())
        .await
}
