//! Resolves host names without waiting twice for a slow name server.
//!
//! All connections in the process share one lookup per name, which keeps running even if they give up. The last result
//! is cached as a fallback for when the name server does not answer.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::{Mutex, MutexGuard},
    thread,
};

use tokio::sync::watch;

/// The cache is cleared when it reaches this many names.
const NAMES_MAX: usize = 1024;

type Answer = Result<Vec<SocketAddr>, String>;

#[derive(Default)]
struct Name {
    /// The result of the last successful lookup.
    last: Vec<SocketAddr>,
    /// Receives the result of the lookup in flight, if there is one.
    in_flight: Option<watch::Receiver<Option<Answer>>>,
}

fn names() -> MutexGuard<'static, BTreeMap<String, Name>> {
    static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());
    NAMES.lock().expect("no holder panics")
}

/// Resolves a host. There is no timeout other than the system resolver's.
pub(super) async fn look_up(host: &str, port: u16) -> Answer {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let mut answer = begin(host)?;
    let answer = answer.wait_for(Option::is_some).await.map_err(|ended| ended.to_string())?.clone();
    answer.expect("it was waited for").map(|found| with_port(found, port))
}

/// Returns the addresses from the host's last successful lookup.
pub(super) fn last_known(host: &str, port: u16) -> Vec<SocketAddr> {
    with_port(names().get(host).map(|name| name.last.clone()).unwrap_or_default(), port)
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

/// Starts or joins a lookup. It runs on its own thread, because the runtime waits for its blocking pool at shutdown.
fn begin(host: &str) -> Result<watch::Receiver<Option<Answer>>, String> {
    let mut all = names();
    if all.len() >= NAMES_MAX {
        all.retain(|_, name| name.in_flight.is_some());
    }
    let name = all.entry(host.to_owned()).or_default();
    if let Some(answer) = &name.in_flight {
        return Ok(answer.clone());
    }
    let (answers, answer) = watch::channel(None);
    let host = host.to_owned();
    let lookup = move || {
        let found = resolve(&host);
        if let Some(name) = names().get_mut(&host) {
            name.in_flight = None;
            if let Ok(found) = &found {
                name.last.clone_from(found);
            }
        }
        answers.send_replace(Some(found));
    };
    thread::Builder::new().name("lookup".into()).spawn(lookup).map_err(|error| error.to_string())?;
    Ok(name.in_flight.insert(answer).clone())
}

fn resolve(host: &str) -> Answer {
    #[cfg(test)]
    if let Some(answer) = super::dial::tests::resolve(host) {
        return answer;
    }
    let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string());
    found.map(Vec::from_iter).map_err(|why| why.trim_start_matches("failed to lookup address information: ").to_owned())
}
