//! The macOS implementation, based on `sysinfo`. Unless we are root, other users' processes appear to have exited.

use std::{
    io,
    os::unix::net::SocketAddr,
    path::{Path, PathBuf},
    process,
};

use sysinfo::{
    MemoryRefreshKind, Pid, Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, RefreshKind, System,
};

/// Whether `prlimit` is available to set another program's limits.
pub const HAS_PRLIMIT: bool = false;

/// Whether the default open file limit is too low. macOS allows 256, too few even for the console.
pub const HAS_FEW_OPEN_FILES: bool = true;

/// `OPEN_MAX`. The hard limit is "unlimited", but `setrlimit` may refuse more than this.
pub(super) const OPEN_FILES_MAX: Option<u64> = Some(10_240);

/// Lists one process or all processes. Listing can fail while many processes are starting, so we retry until the result
/// includes our own process.
fn list(only: Option<u32>, what: ProcessRefreshKind) -> Option<System> {
    let own = Pid::from_u32(process::id());
    let mut pids = vec![own];
    pids.extend(only.map(Pid::from_u32).filter(|pid| *pid != own));
    let which = if only.is_some() { ProcessesToUpdate::Some(&pids) } else { ProcessesToUpdate::All };
    (0..100).find_map(|_| {
        let mut system = System::new().ok()?;
        system.refresh_processes_specifics(which, true, what);
        system.process(own).is_some().then_some(system)
    })
}

fn nothing() -> ProcessRefreshKind {
    ProcessRefreshKind::nothing().without_tasks()
}

/// Applies `read` to a running process. Other users' processes have a start time of 0, and count as exited.
fn read<T>(pid: u32, what: ProcessRefreshKind, read: impl FnOnce(&Process) -> T) -> Option<T> {
    let system = list(Some(pid), what)?;
    let process = system.process(Pid::from_u32(pid))?;
    (process.start_time() != 0 && process.status() != ProcessStatus::Zombie).then(|| read(process))
}

/// Returns a process's start time in unix seconds, or `None` if it has exited.
#[must_use]
pub fn started(pid: u32) -> Option<String> {
    read(pid, nothing(), |process| process.start_time().to_string())
}

/// Would return whether this process ignores SIGHUP, but there is no safe API for that on macOS.
#[must_use]
pub fn ignores_hangup() -> Option<bool> {
    None
}

/// Returns a path that runs this program again.
///
/// # Errors
/// The system does not tell.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Returns a process's program name.
#[must_use]
pub fn program(pid: u32) -> Option<String> {
    read(pid, nothing(), |process| process.name().to_string_lossy().into_owned())
}

/// Would list a process's open files, but `sysinfo` does not provide them.
#[must_use]
pub fn files_of(_: u32, _: impl Fn(&str) -> bool) -> Vec<(PathBuf, std::fs::Metadata)> {
    Vec::new()
}

/// Lists all processes as (pid, parent pid).
pub(super) fn parents() -> Vec<(u32, u32)> {
    let Some(system) = list(None, nothing()) else { return Vec::new() };
    system.processes().iter().filter_map(|(pid, process)| Some((pid.as_u32(), process.parent()?.as_u32()))).collect()
}

/// Returns the user and system time that a process has used.
#[must_use]
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    read(pid, nothing().with_cpu(), |process| process.accumulated_cpu_time() as f64 / 1000.0)
}

/// Returns a process's resident memory.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    read(pid, nothing().with_memory(), Process::memory)
}

/// Returns how many files and connections this process has open.
#[must_use]
pub fn open_files() -> Option<usize> {
    read(process::id(), nothing(), Process::open_files)?
}

fn memory() -> Option<System> {
    System::new_with_specifics(RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram())).ok()
}

/// Returns how much memory this process may use, which is all of the machine's memory.
#[must_use]
pub fn memory_limit_bytes() -> Option<u64> {
    Some(memory()?.total_memory()).filter(|bytes| *bytes > 0)
}

/// Does nothing, because macOS has no OOM score.
pub fn kill_first_for_memory(_pid: u32) {}

/// Returns lines for a bug report: kernel, system, cores, memory and load.
#[must_use]
pub fn describe() -> [String; 5] {
    let memory =
        memory().map(|of| format!("{} bytes of memory, {} available", of.total_memory(), of.available_memory()));
    let load = System::load_average().map(|load| format!("load {:.2} {:.2} {:.2}", load.one, load.five, load.fifteen));
    [
        System::kernel_long_version().unwrap_or_default(),
        System::long_os_version().unwrap_or_default(),
        super::cores(),
        memory.unwrap_or_default(),
        load.unwrap_or_default(),
    ]
}

/// Always returns false, because a RAM disk looks like any other disk on macOS.
#[must_use]
pub fn is_in_memory(_: &Path) -> bool {
    false
}

/// Returns a temporary directory that every user can enter. `TMPDIR` is private on macOS.
#[must_use]
pub fn public_temp_dir() -> PathBuf {
    "/tmp".into()
}

/// Would return an address in the abstract socket namespace.
///
/// # Errors
/// Always: only Linux has such sockets.
pub fn abstract_socket(_: &[u8]) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}
