//! A process, identified by its pid and its start time.
//!
//! A pid alone is not enough, because the kernel reuses pids and a pid file outlives its process. We only send a signal
//! if the start time matches too.

use std::{
    fmt,
    fs::OpenOptions,
    io,
    path::Path,
    process::{Command, Stdio},
    str::FromStr,
    thread,
    time::{Duration, Instant},
};

use raftdeck_shared::system;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

pub use raftdeck_shared::system::program;

/// How often to check whether a process has exited. We must poll, since it need not be our child.
const POLL_EVERY: Duration = Duration::from_millis(10);

const STOP_ROUNDS_MAX: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub pid: u32,
    started: String,
}

impl Process {
    /// Returns the process with this pid, unless it has ended.
    pub fn of(pid: u32) -> Option<Process> {
        system::started(pid).map(|started| Process { pid, started })
    }

    /// Identifies a child that hasn't been reaped yet. Its pid can't have been reused, even if it has already exited.
    pub(super) fn of_child(pid: u32) -> Process {
        Process::of(pid).unwrap_or(Process { pid, started: "ended".into() })
    }

    pub fn is_alive(&self) -> bool {
        Process::of(self.pid).as_ref() == Some(self)
    }

    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends a signal if the process is alive. Ignores errors, since the process may be exiting anyway.
    pub(super) fn signal(&self, signal: Signal) {
        if self.is_alive()
            && let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw)
        {
            let _ = kill_process(pid, signal);
        }
    }

    /// Waits for the process to exit. Returns false if it is still running at the deadline.
    pub fn ended_by(&self, deadline: Instant) -> bool {
        while self.is_alive() {
            if Instant::now() >= deadline {
                return false;
            }
            thread::sleep(POLL_EVERY);
        }
        true
    }
}

/// Writes `PID START`, the content of a pid file.
impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.pid, self.started)
    }
}

impl FromStr for Process {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (pid, started) = text.trim().split_once(' ').ok_or(())?;
        Ok(Process { pid: pid.parse().map_err(|_| ())?, started: started.to_owned() })
    }
}

/// Returns those of the processes that still run, and all their descendants.
pub fn with_descendants(processes: &[Process]) -> Vec<Process> {
    let pids = processes.iter().filter(|process| process.is_alive()).map(|process| process.pid);
    system::with_descendants(pids).into_iter().filter_map(Process::of).collect()
}

/// Kills processes and all their descendants. Stops them first, or a child that is started meanwhile would escape.
pub fn kill_with_descendants(processes: &[Process]) {
    let mut stopped: Vec<Process> = Vec::new();
    // Processes of another user cannot be stopped, and may start new ones for ever.
    for _ in 0..STOP_ROUNDS_MAX {
        let mut found = with_descendants(processes);
        found.retain(|process| !stopped.contains(process));
        if found.is_empty() {
            break;
        }
        found.iter().for_each(|process| process.signal(Signal::STOP));
        stopped.extend(found);
    }
    stopped.iter().for_each(Process::kill);
}

/// Starts a program that outlives this one, without stdin and with its output appended to `log`. It gets its own
/// process group, so that Ctrl-C in the terminal doesn't reach it.
pub fn start_detached(command: &mut Command, log: &Path) -> io::Result<Process> {
    use std::os::unix::process::CommandExt as _;
    let out = OpenOptions::new().create(true).append(true).open(log)?;
    let err = out.try_clone()?;
    let mut child = command.stdin(Stdio::null()).stdout(out).stderr(err).process_group(0).spawn()?;
    let process = Process::of_child(child.id());
    // Reap the child, or an exited node would remain a zombie for as long as the console or demo runs.
    thread::spawn(move || child.wait());
    Ok(process)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_identified_by_pid_and_start() {
        let own = Process::of(std::process::id()).unwrap();
        assert!(own.is_alive());
        assert!(program(own.pid).unwrap().starts_with("raftdeck"));
        assert_eq!(own.to_string().parse(), Ok(own.clone()));
        let reused = Process { started: "1".into(), ..own };
        assert!(!reused.is_alive());
        assert_eq!("12".parse::<Process>(), Err(()));
    }

    #[test]
    fn a_detached_process_is_killed_and_its_output_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let process = start_detached(Command::new("sh").args(["-c", "exec sleep 60"]), &log).unwrap();
        assert!(process.is_alive());
        process.kill();
        assert!(process.ended_by(Instant::now() + Duration::from_secs(5)));
        let quick = start_detached(Command::new("echo").arg("here"), &log).unwrap();
        assert!(quick.ended_by(Instant::now() + Duration::from_secs(5)));
        assert_eq!(std::fs::read_to_string(&log).unwrap(), "here\n");
        let missing = start_detached(&mut Command::new("/nonexistent/x"), &log).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn waiting_for_a_process_that_does_not_end_times_out() {
        let own = Process::of(std::process::id()).unwrap();
        assert!(!own.ended_by(Instant::now()));
    }
}
