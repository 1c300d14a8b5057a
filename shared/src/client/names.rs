//! Looks names up without waiting for a slow name server twice.
//!
//! All connections of a process share one lookup of a name, which goes on when they give up. The last answer is kept for the
//! times when no new one comes.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::{Mutex, MutexGuard},
    thread,
};

use tokio::sync::watch;

/// With more names, their last answers are forgotten.
const NAMES_MAX: usize = 1024;

type Answer = Result<Vec<SocketAddr>, String>;

#[derive(Default)]
struct Name {
    last: Vec<SocketAddr>,
    under_way: Option<watch::Receiver<Option<Answer>>>,
}

fn names() -> MutexGuard<'static, BTreeMap<String, Name>> {
    static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());
    NAMES.lock().expect("no holder panics")
}

/// Returns the addresses of a host. It takes as long as the system's resolver does.
pub(super) async fn look_up(host: &str, port: u16) -> Answer {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let mut answer = begin(host)?;
    let answer = answer.wait_for(Option::is_some).await.map_err(|ended| ended.to_string())?.clone();
    answer.expect("it was waited for").map(|found| with_port(found, port))
}

/// The addresses that a host had at its last successful lookup.
pub(super) fn last_known(host: &str, port: u16) -> Vec<SocketAddr> {
    with_port(names().get(host).map(|name| name.last.clone()).unwrap_or_default(), port)
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

/// A lookup has a thread of its own: a runtime that ends would wait for one of its pool.
fn begin(host: &str) -> Result<watch::Receiver<Option<Answer>>, String> {
    let mut all = names();
    if all.len() >= NAMES_MAX {
        all.retain(|_, name| name.under_way.is_some());
    }
    let name = all.entry(host.to_owned()).or_default();
    if let Some(answer) = &name.under_way {
        return Ok(answer.clone());
    }
    let ((answers, answer), host) = (watch::channel(None), host.to_owned());
    let lookup = move || {
        let found = resolve(&host);
        if let Some(name) = names().get_mut(&host) {
            name.under_way = None;
            if let Ok(found) = &found {
                name.last.clone_from(found);
            }
        }
        answers.send_replace(Some(found));
    };
    thread::Builder::new().name("lookup".into()).spawn(lookup).map_err(|error| error.to_string())?;
    Ok(name.under_way.insert(answer).clone())
}

fn resolve(host: &str) -> Answer {
    #[cfg(test)]
    if let Some(answer) = super::dial::tests::resolve(host) {
        return answer;
    }
    let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string());
    found.map(Vec::from_iter).map_err(|why| why.trim_start_matches("failed to lookup address information: ").to_owned())
}
