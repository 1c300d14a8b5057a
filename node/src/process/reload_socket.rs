//! `raftdeck-node reload PID`: reloads a node or worker of this machine and reports the outcome, which a signal cannot do.
//!
//! The process listens on an abstract Unix socket that is named after its id. A connection is the request, and the reply is a
//! `Result` as JSON. Such a socket has no permissions, so each end checks the other: those who may send SIGHUP may connect.

use std::{io, os::unix::net, sync::Arc, time::Duration};

use clap::Args;
use raftdeck_shared::{system, task};
use rustix::process::{Pid, Signal, geteuid, getpid, kill_process};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    time::{sleep, timeout},
};
use tracing::debug;

use crate::reload::Reloader;

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause after a failed `accept`, as when the process has no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const ROOT_USER: u32 = 0;

fn address(pid: Pid) -> io::Result<net::SocketAddr> {
    system::abstract_socket(format!("raftdeck-reload-{pid}").as_bytes())
}

/// Answers requests from now on, until the process ends.
pub(super) fn listen(reloader: Arc<Reloader>) {
    match bind() {
        Ok(listener) => drop(task::spawn(serve(listener, reloader))),
        Err(error) => debug!("`raftdeck-node reload` cannot reach this process: {error}"),
    }
}

fn bind() -> io::Result<UnixListener> {
    let listener = net::UnixListener::bind_addr(&address(getpid())?)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

async fn serve(listener: UnixListener, reloader: Arc<Reloader>) {
    let own_user = geteuid().as_raw();
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let outcome = if stream.peer_cred().is_ok_and(|caller| [ROOT_USER, own_user].contains(&caller.uid())) {
            Arc::clone(&reloader).reload().await.map(|reply| reply.summary())
        } else {
            Err(format!("only root and user {own_user} may reload this process"))
        };
        let reply = serde_json::to_vec(&outcome).expect("text can be JSON");
        let _ = timeout(REPLY_TIMEOUT, stream.write_all(&reply)).await; // The caller may have left.
    }
}

#[derive(Debug, Args)]
pub(super) struct Reload {
    /// Process id of the node or worker
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    pid: i32,
    /// Send SIGHUP to a process that cannot report the outcome, such as one that has not restarted since an upgrade
    #[arg(long)]
    or_signal: bool,
}

impl Reload {
    /// Prints the outcome, and returns the exit status.
    pub(super) async fn run(&self) -> i32 {
        match self.request().await {
            Ok(summary) => {
                println!("{summary}");
                0
            }
            Err(why) => {
                eprintln!("error: {why}");
                1
            }
        }
    }

    async fn request(&self) -> Result<String, String> {
        let pid = Pid::from_raw(self.pid).expect("the parser accepts only positive ids");
        let mut stream = match connect(pid) {
            Ok(stream) => stream,
            Err(_) if self.or_signal => {
                kill_process(pid, Signal::HUP).map_err(|error| format!("process {pid}: {error}"))?;
                return Ok(format!("sent SIGHUP to process {pid}; its log has the outcome"));
            }
            Err(error) => return Err(format!("no node or worker answers as process {pid}: {error}")),
        };
        let mut reply = Vec::new();
        // A reply that is cut off is no valid JSON.
        let _ = timeout(REPLY_TIMEOUT, stream.read_to_end(&mut reply)).await;
        serde_json::from_slice(&reply).unwrap_or_else(|_| {
            let seconds = REPLY_TIMEOUT.as_secs();
            Err(format!("process {pid} has ended, or has not answered within {seconds} s; the outcome is unknown"))
        })
    }
}

fn connect(pid: Pid) -> io::Result<UnixStream> {
    let stream = net::UnixStream::connect_addr(&address(pid)?)?;
    stream.set_nonblocking(true)?;
    let stream = UnixStream::from_std(stream)?;
    if stream.peer_cred()?.pid() != Some(pid.as_raw_pid()) {
        return Err(io::Error::other("another process has its socket"));
    }
    Ok(stream)
}
