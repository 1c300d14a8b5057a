//! Submits each line of stdin as a job, and prints which of the four possible outcomes each call had.
//!
//! Try `echo hello | cargo run --example submit HOST:PORT`, with an API address from `raftdeck status`.
//! `TIMEOUT_SECONDS` sets the timeout of each call (default 10).

use std::{error::Error, io, time::Duration};

use raftdeck_shared::{
    client::{Client, ClientError},
    wire::NewJob,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::new(std::env::args().skip(1))?;
    let seconds = std::env::var("TIMEOUT_SECONDS").map_or(Ok(10), |seconds| seconds.parse())?;
    for line in io::stdin().lines() {
        let job = NewJob { handler: "echo".into(), payload: line?.into(), ..NewJob::default() };
        match client.submit(job, Duration::from_secs(seconds)).await {
            Ok(job) => println!("done: job {}", job.id),
            Err(error @ ClientError::Refused { .. }) => println!("refused: {error}"),
            Err(error @ ClientError::NotDone(_)) => println!("not done: {error}"),
            Err(error @ ClientError::Unknown(_)) => println!("unknown: {error}"),
        }
    }
    Ok(())
}
