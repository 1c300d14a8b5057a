//! macOS, through the crate `sysinfo`. Only root learns about the processes of other users; to others they look ended.

use std::{
    io,
    os::unix::net::SocketAddr,
    path::{Path, PathBuf},
    process,
};

use sysinfo::{
    MemoryRefreshKind, Pid, Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, RefreshKind, System,
};

/// There is no `prlimit`, which sets the limits of another program.
pub const HAS_PRLIMIT: bool = false;

/// A process begins with a limit of 256 open files, too few even for the console.
pub const HAS_FEW_OPEN_FILES: bool = true;

/// `OPEN_MAX`. The hard limit is "unlimited", but `setrlimit` may refuse more than this.
pub(super) const OPEN_FILES_MAX: Option<u64> = Some(10_240);

/// Lists one process, or all. A list fails if many processes start meanwhile; then it lacks this one too, and is made again.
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

/// Reads something of a process that has not ended. One of another user has the start time 0.
fn read<T>(pid: u32, what: ProcessRefreshKind, read: impl FnOnce(&Process) -> T) -> Option<T> {
    let system = list(Some(pid), what)?;
    let process = system.process(Pid::from_u32(pid))?;
    (process.start_time() != 0 && process.status() != ProcessStatus::Zombie).then(|| read(process))
}

/// When a process was started, in unix seconds, unless it has ended.
#[must_use]
pub fn started(pid: u32) -> Option<String> {
    read(pid, nothing(), |process| process.start_time().to_string())
}

/// Whether this process ignores SIGHUP. No safe interface tells that.
#[must_use]
pub fn ignores_hangup() -> Option<bool> {
    None
}

/// The name of the program of a process.
#[must_use]
pub fn program(pid: u32) -> Option<String> {
    read(pid, nothing(), |process| process.name().to_string_lossy().into_owned())
}

/// The files that a process has open. `sysinfo` does not tell them.
#[must_use]
pub fn files_of(_: u32, _: impl Fn(&str) -> bool) -> Vec<(PathBuf, std::fs::Metadata)> {
    Vec::new()
}

/// Each process with its parent.
pub(super) fn parents() -> Vec<(u32, u32)> {
    let Some(system) = list(None, nothing()) else { return Vec::new() };
    system.processes().iter().filter_map(|(pid, process)| Some((pid.as_u32(), process.parent()?.as_u32()))).collect()
}

/// User and system time since the start of a process.
#[must_use]
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    read(pid, nothing().with_cpu(), |process| process.accumulated_cpu_time() as f64 / 1000.0)
}

/// The resident memory of a process.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    read(pid, nothing().with_memory(), Process::memory)
}

/// How many files and connections this process has open.
#[must_use]
pub fn open_files() -> Option<usize> {
    read(process::id(), nothing(), Process::open_files)?
}

fn memory() -> Option<System> {
    System::new_with_specifics(RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram())).ok()
}

/// How much memory this process may use: that of the machine.
#[must_use]
pub fn memory_limit_bytes() -> Option<u64> {
    Some(memory()?.total_memory()).filter(|bytes| *bytes > 0)
}

/// macOS has no such order.
pub fn kill_first_for_memory(_pid: u32) {}

/// The name of this machine.
#[must_use]
pub fn host_name() -> Option<String> {
    System::host_name().ok()
}

/// Lines for a bug report: kernel, system, cores, memory and load.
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

/// Whether a path is known to be on a file system in memory. A RAM disk looks like any other disk here.
#[must_use]
pub fn is_in_memory(_: &Path) -> bool {
    false
}

/// A folder for temporary files that every user can enter. `TMPDIR` is private here.
#[must_use]
pub fn public_temp_dir() -> PathBuf {
    "/tmp".into()
}

/// The address of a socket that has no path.
///
/// # Errors
/// Always: only Linux has such sockets.
pub fn abstract_socket(_: &[u8]) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}
