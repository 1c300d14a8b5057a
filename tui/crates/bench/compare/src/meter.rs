//! Measures throughput and latency for each time window, in the same way for every system.

use std::{
    cell::{Cell, RefCell},
    process,
    rc::Rc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use hdrhistogram::Histogram;
use tokio::{task::JoinSet, time::timeout};

use crate::{Options, payloads::Payloads};

const LATENCY_US_MAX: u64 = 3_600_000_000;

pub type Clients = JoinSet<Result<()>>;

/// Collects the latencies of the current window. Payloads carry their send time as nanoseconds since `epoch`.
pub struct Meter {
    epoch: Instant,
    window_start: Cell<Instant>,
    latencies_us: RefCell<Histogram<u64>>,
    payloads: RefCell<Payloads>,
}

impl Meter {
    pub fn new(options: &Options) -> Rc<Meter> {
        // Seed with the process id, so that successive runs against one cluster send different payloads.
        let seed = process::id().into();
        let payloads = RefCell::new(Payloads::new(options.content, options.payload_bytes, seed));
        let epoch = Instant::now();
        let histogram = Histogram::new_with_max(LATENCY_US_MAX, 3).expect("valid bounds");
        Rc::new(Meter { epoch, window_start: Cell::new(epoch), latencies_us: RefCell::new(histogram), payloads })
    }

    /// Returns a payload that carries the current time.
    pub fn payload(&self) -> Vec<u8> {
        self.payloads.borrow_mut().make(self.epoch.elapsed().as_nanos() as u64)
    }

    /// Records an operation that has just ended.
    pub fn record(&self, started: Instant) {
        self.latencies_us.borrow_mut().saturating_record(started.elapsed().as_micros() as u64);
    }

    /// Records an operation that has just ended, taking its start time from the payload.
    pub fn record_payload(&self, payload: &[u8]) -> Result<()> {
        let time = self
            .payloads
            .borrow()
            .time_of(payload)
            .context("expected a payload of the size that was sent, with a time")?;
        self.record(self.epoch + Duration::from_nanos(time));
        Ok(())
    }

    /// Prints the current window, and begins the next.
    pub fn end_window(&self) {
        let seconds = self.window_start.replace(Instant::now()).elapsed().as_secs_f64();
        let mut latencies = self.latencies_us.borrow_mut();
        let count = latencies.len();
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|quantile| latencies.value_at_quantile(quantile) as f64 / 1000.0);
        println!(r#"{{"count":{count},"seconds":{seconds},"p50_ms":{p50},"p99_ms":{p99},"max_ms":{max}}}"#);
        latencies.reset();
    }

    /// Runs the clients through the warm-up and all windows, and then stops them. Fails if a client ends early.
    pub async fn measure(&self, mut clients: Clients, options: &Options) -> Result<()> {
        for length in options.lengths() {
            // Clients run forever, so the timeout is the normal end of a window.
            if let Ok(ended) = timeout(length, clients.join_next()).await {
                ended.context("there are no clients")???;
                bail!("a client ended before the last window");
            }
            self.end_window();
        }
        clients.shutdown().await;
        Ok(())
    }
}
