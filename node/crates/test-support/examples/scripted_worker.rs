//! The worker in Rust for `node/tests/test_job_outcomes.py`. Its arguments are a handler's name, the grace in
//! milliseconds, and the addresses.

use std::{fs::OpenOptions, io::Write as _, path::Path, time::Duration};

use raftdeck_shared::{
    client::{Client, ClientError},
    worker::{Job, JobError, Options, Outcome, Worker},
};
use tokio::signal::unix::{SignalKind, signal};

async fn work(job: Job) -> Outcome {
    match str::from_utf8(&job.payload)? {
        "large" => Ok(vec![b'x'; 100_000].into()),
        "unstorable" => Err(JobError::NoResult("it cannot be encoded".into())),
        folder => {
            let folder = Path::new(folder);
            writeln!(OpenOptions::new().create(true).append(true).open(folder.join("starts"))?)?;
            while !folder.join("go").exists() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok("done".into())
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().expect("the name of the handler is the first argument");
    let mut terminate = signal(SignalKind::terminate()).expect("signals are available");
    let drain =
        Duration::from_millis(arguments.next().and_then(|ms| ms.parse().ok()).expect("the grace is the second"));
    let options = Options { lease_ms: 600_000, drain, labels: [("gpu".into(), 1)].into(), ..Options::default() };
    Worker::new(&name, Client::new(arguments)?, options).handle(&name, work).run(terminate.recv()).await
}
