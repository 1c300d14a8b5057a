//! Counts operations and their latencies in windows, in the same way for every system.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use hdrhistogram::Histogram;
use tokio::{task::JoinSet, time::timeout};

use crate::Options;

const PAYLOAD_BYTES: usize = 200;
const LATENCY_US_MAX: u64 = 3_600_000_000;

pub type Clients = JoinSet<Result<()>>;

pub struct Meter {
    epoch: Instant,
    window_start: Cell<Instant>,
    latencies_us: RefCell<Histogram<u64>>,
}

impl Meter {
    pub fn new() -> Rc<Meter> {
        let epoch = Instant::now();
        let histogram = Histogram::new_with_max(LATENCY_US_MAX, 3).expect("valid bounds");
        Rc::new(Meter { epoch, window_start: Cell::new(epoch), latencies_us: RefCell::new(histogram) })
    }

    /// Returns a payload that begins with the current time. The rest is xorshift noise, which does not compress.
    pub fn payload(&self) -> Vec<u8> {
        let mut word = self.epoch.elapsed().as_nanos() as u64;
        let mut payload = Vec::with_capacity(PAYLOAD_BYTES);
        while payload.len() < PAYLOAD_BYTES {
            payload.extend(word.to_le_bytes());
            word ^= word << 13;
            word ^= word >> 7;
            word ^= word << 17;
        }
        payload
    }

    /// Counts an operation that ends now.
    pub fn record(&self, started: Instant) {
        self.latencies_us.borrow_mut().saturating_record(started.elapsed().as_micros() as u64);
    }

    /// Counts an operation that began when its payload was made.
    pub fn record_payload(&self, payload: &[u8]) -> Result<()> {
        let time = payload.first_chunk().context("expected a payload that begins with a time")?;
        self.record(self.epoch + Duration::from_nanos(u64::from_le_bytes(*time)));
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

    /// Lets clients that never end run through the warm-up and all windows.
    pub async fn measure(&self, mut clients: Clients, options: &Options) -> Result<()> {
        for length in options.lengths() {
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
