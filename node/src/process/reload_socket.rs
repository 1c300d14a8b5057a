//! `raftdeck-node reload PID`: reloads a local node or worker and, unlike SIGHUP, reports the outcome.
//!
//! The process listens on an abstract Unix socket named after its PID. Connecting triggers a reload, and the reply is a
//! JSON-encoded `Result`. Abstract sockets have no file permissions, so each side checks the other's credentials. The
//! same users who may send SIGHUP may request a reload.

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

/// Delay after a failed `accept`, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const ROOT_USER: u32 = 0;

fn address(pid: Pid) -> io::Result<net::SocketAddr> {
    system::abstract_socket(format!("raftdeck-reload-{pid}").as_bytes())
}

/// Starts serving reload requests in the background.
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
        let _ = timeout(REPLY_TIMEOUT, stream.write_all(&reply)).await; // The caller may have disconnected.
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
        // Ignore read errors: a truncated reply fails to parse below.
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
