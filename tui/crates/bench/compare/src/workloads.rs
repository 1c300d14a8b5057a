//! The job queue workloads, and the traits that a system's driver must implement for them.

use std::{
    rc::Rc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use prost::bytes::Bytes;
use tokio::sync::{Mutex, Semaphore, mpsc};

use crate::{
    Options,
    meter::{Clients, Meter},
};

/// Maximum number of jobs that a worker holds at a time.
pub const PREFETCH: u16 = 8;

/// At a fixed rate, due times are rounded up to this. Waking for every request would take CPU time from the nodes.
const TICK_US: u64 = 250;

pub trait Queue {
    type Producer: Producer;
    type Worker: Worker;

    async fn producer(&self, number: usize) -> Result<Self::Producer>;
    async fn worker(&self, number: usize) -> Result<Self::Worker>;

    /// Deletes the queue. Only needed for systems that keep running between rounds.
    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

pub trait Producer: 'static {
    /// Submits a job, and returns once a majority has flushed it to disk.
    async fn submit(&mut self, payload: Vec<u8>) -> Result<()>;
}

pub trait Worker: 'static {
    /// Waits for a job, completes it, and returns its payload.
    async fn complete_next(&mut self) -> Result<Bytes>;
}

pub async fn run(queue: impl Queue, options: &Options) -> Result<()> {
    let mut producers = Vec::new();
    for number in 0..options.clients {
        producers.push(queue.producer(number).await?);
    }
    match options.workload.as_str() {
        "submits" => closed_loop(producers, options).await?,
        "rate" => fixed_rate(producers, options).await?,
        "jobs" | "any-jobs" => end_to_end(&queue, producers, options).await?,
        other => bail!("expected submits, rate, jobs or any-jobs for --workload, got {other}"),
    }
    queue.close().await
}

/// Measures submits in a closed loop: each producer waits for a reply before it sends its next request.
pub async fn closed_loop(producers: Vec<impl Producer>, options: &Options) -> Result<()> {
    let meter = Meter::new(options);
    let mut clients = Clients::new();
    for mut producer in producers {
        let meter = meter.clone();
        clients.spawn_local(async move {
            loop {
                let started = Instant::now();
                producer.submit(meter.payload()).await?;
                meter.record(started);
            }
        });
    }
    meter.measure(clients, options).await
}

/// Measures whole jobs. A job's latency runs from the start of its submit to the end of its completion.
async fn end_to_end(queue: &impl Queue, producers: Vec<impl Producer>, options: &Options) -> Result<()> {
    let meter = Meter::new(options);
    // Each unfinished job holds a permit: the producer takes it, and the worker returns it.
    let room = Rc::new(Semaphore::new(options.in_flight));
    let mut clients = Clients::new();
    for number in 0..options.clients {
        let mut worker = queue.worker(number).await?;
        let meter = meter.clone();
        let room = room.clone();
        clients.spawn_local(async move {
            loop {
                meter.record_payload(&worker.complete_next().await?)?;
                room.add_permits(1);
            }
        });
    }
    for mut producer in producers {
        let meter = meter.clone();
        let room = room.clone();
        clients.spawn_local(async move {
            loop {
                room.acquire().await?.forget();
                producer.submit(meter.payload()).await?;
            }
        });
    }
    meter.measure(clients, options).await
}

/// Measures submits at a fixed rate. To avoid coordinated omission, latency counts from when a request was due,
/// including any wait for a free producer. A window only ends when all its requests are answered. A stall therefore
/// shows up in every request that it delays.
async fn fixed_rate(producers: Vec<impl Producer>, options: &Options) -> Result<()> {
    let meter = Meter::new(options);
    let mut idle = producers;
    for length in options.lengths() {
        let schedule = Rc::new(Mutex::new(start_schedule(options.rate, length)));
        let mut busy = tokio::task::JoinSet::new();
        for mut producer in idle.drain(..) {
            let meter = meter.clone();
            let schedule = schedule.clone();
            busy.spawn_local(async move {
                loop {
                    let Some(due) = schedule.lock().await.recv().await else { return anyhow::Ok(producer) };
                    producer.submit(meter.payload()).await?;
                    meter.record(due);
                }
            });
        }
        while let Some(producer) = busy.join_next().await {
            idle.push(producer??);
        }
        meter.end_window();
    }
    Ok(())
}

/// Yields each request's due time as soon as that time has come. Uses a thread, because tokio's timers round up to
/// milliseconds.
fn start_schedule(rate: u32, length: Duration) -> mpsc::UnboundedReceiver<Instant> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let requests = (length.as_secs_f64() * f64::from(rate)) as u64;
    thread::spawn(move || {
        let start = Instant::now();
        (0..requests).try_for_each(|number| {
            let offset_us = (number * 1_000_000 / u64::from(rate)).next_multiple_of(TICK_US);
            let due = start + Duration::from_micros(offset_us);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            sender.send(due)
        })
    });
    receiver
}
