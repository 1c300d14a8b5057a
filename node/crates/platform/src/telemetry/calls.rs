//! Per-method statistics for calls from etcd clients.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use tonic::Code;

use super::latency::{Histogram, Latency};

pub const UNARY: &str = "unary";

/// Some tools expect metrics for this call to exist before it has ever been made.
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// The call statistics for one method.
#[derive(Debug, Default)]
pub struct Method<Times> {
    pub began: u64,
    /// The number of completed calls, by status code (as named in Go).
    pub ended: BTreeMap<&'static str, u64>,
    pub times: Times,
}

/// The call statistics, by method path.
#[derive(Debug)]
pub struct Calls(Mutex<BTreeMap<String, Method<Latency>>>);

impl Default for Calls {
    fn default() -> Calls {
        let ended = [Code::Ok, Code::InvalidArgument].map(|code| (name(code), 0)).into();
        Calls(Mutex::new([(AUTHENTICATE.into(), Method { ended, ..Method::default() })].into()))
    }
}

/// Returns the `grpc_type` label for the call with this path: unary, or the kind of stream.
#[must_use]
pub fn kind(path: &str) -> &'static str {
    match path.rsplit('/').next() {
        Some("Watch" | "LeaseKeepAlive") => "bidi_stream",
        Some("Snapshot" | "Observe") => "server_stream",
        _ => UNARY,
    }
}

/// Returns the name that Go's gRPC library gives to a status code.
fn name(code: Code) -> &'static str {
    const NAMES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied ResourceExhausted \
        FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable DataLoss Unauthenticated";
    NAMES.split(' ').nth(code as usize).unwrap_or("Unknown")
}

impl Calls {
    pub fn began(&self, path: &str) {
        let mut methods = self.0.lock().expect("no holder panics");
        match methods.get_mut(path) {
            Some(method) => method.began += 1,
            None => {
                methods.insert(path.into(), Method { began: 1, ..Method::default() });
            }
        }
    }

    pub fn ended(&self, path: &str, code: Code, took: Duration) {
        if let Some(method) = self.0.lock().expect("no holder panics").get_mut(path) {
            *method.ended.entry(name(code)).or_default() += 1;
            method.times.record([took], None);
        }
    }

    pub fn all(&self) -> Vec<(String, Method<Histogram>)> {
        let copy = |(path, Method { began, ended, times }): (&String, &Method<Latency>)| {
            (path.clone(), Method { began: *began, ended: ended.clone(), times: times.histogram() })
        };
        self.0.lock().expect("no holder panics").iter().map(copy).collect()
    }
}
