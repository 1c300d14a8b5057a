//! The Linux implementation, based on `/proc` and `/sys`.

use std::{
    env, fs, io,
    os::{linux::net::SocketAddrExt as _, unix::net::SocketAddr},
    path::{Path, PathBuf},
    process,
};

use procfs::process::{Process, Stat};

/// Whether util-linux's `prlimit` is available to set another program's limits.
pub const HAS_PRLIMIT: bool = true;

/// Whether the default open file limit is too low. Linux allows 1,024, which is enough for the console.
pub const HAS_FEW_OPEN_FILES: bool = false;

/// A cap on the open file limit, other than the hard limit. Linux has none.
pub(super) const OPEN_FILES_MAX: Option<u64> = None;

fn process(pid: u32) -> Option<Process> {
    // In a PID namespace, `/proc` may list this process under a different number.
    if pid == process::id() { Process::myself().ok() } else { Process::new(pid.cast_signed()).ok() }
}

fn stat(pid: u32) -> Option<Stat> {
    process(pid)?.stat().ok()
}

/// Returns a process's start time in clock ticks since boot, or `None` if it has exited. Pid files store this text.
#[must_use]
pub fn started(pid: u32) -> Option<String> {
    let stat = stat(pid)?;
    if has_ended(&stat) { None } else { Some(stat.starttime.to_string()) }
}

/// The state only covers the main thread. Another thread may still be in an fsync, which keeps the process's ports and
/// locks held.
fn has_ended(stat: &Stat) -> bool {
    matches!(stat.state, 'Z' | 'X') && stat.num_threads <= 1
}

/// Returns whether this process ignores SIGHUP, as under `nohup`.
#[must_use]
pub fn ignores_hangup() -> Option<bool> {
    // The lowest bit stands for signal 1.
    Some(stat(process::id())?.sigignore & 1 == 1)
}

/// Returns a path that runs this program again, even if its file was replaced. The new process has another name, so
/// `killall` does not take it for this one.
///
/// # Errors
/// None on Linux.
pub fn own_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Returns the first 15 bytes of a process's program name.
#[must_use]
pub fn program(pid: u32) -> Option<String> {
    Some(stat(pid)?.comm)
}

/// Lists a process's open files whose names pass `is_wanted`. Deleted files are listed under their former paths.
#[must_use]
pub fn files_of(pid: u32, is_wanted: impl Fn(&str) -> bool) -> Vec<(PathBuf, fs::Metadata)> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let file_of = |descriptor: fs::DirEntry| {
        let path = fs::read_link(descriptor.path()).ok()?;
        let name = path.file_name()?.to_str()?.trim_end_matches(" (deleted)");
        if !is_wanted(name) {
            return None;
        }
        Some((path.with_file_name(name), fs::metadata(descriptor.path()).ok()?))
    };
    descriptors.filter_map(file_of).collect()
}

/// Lists all processes as (pid, parent pid).
pub(super) fn parents() -> Vec<(u32, u32)> {
    let processes = procfs::process::all_processes().into_iter().flatten().flatten();
    let stats = processes.filter_map(|process| process.stat().ok());
    stats.map(|stat| (stat.pid.cast_unsigned(), stat.ppid.cast_unsigned())).collect()
}

/// Returns the user and system time that a process has used.
#[must_use]
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    let stat = stat(pid)?;
    Some((stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64)
}

/// Returns a process's resident memory.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    Some(process(pid)?.statm().ok()?.resident * procfs::page_size())
}

/// Reads the line `NAME: NUMBER kB`.
fn bytes_in(text: &str, name: &str) -> Option<u64> {
    let kib = text.lines().find_map(|line| line.strip_prefix(name))?.trim().strip_suffix("kB")?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}

/// Returns how many files and connections this process has open.
#[must_use]
pub fn open_files() -> Option<usize> {
    fs::read_dir("/proc/self/fd").ok().map(Iterator::count)
}

/// Returns how much memory this process may use: the smallest of the machine's memory, the process's cgroup limits, and
/// its address space limit.
#[must_use]
pub fn memory_limit_bytes() -> Option<u64> {
    limit_under(Path::new("/"))
}

/// Computes the memory limit from the `proc` and `sys` directories under `root`.
fn limit_under(root: &Path) -> Option<u64> {
    let read = |path: &str| fs::read_to_string(root.join(path.trim_start_matches('/'))).unwrap_or_default();
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let info = read("proc/meminfo");
    let limits = read("proc/self/limits");
    let groups = read("proc/self/cgroup");
    let address_space =
        limits.lines().find_map(|line| line.strip_prefix("Max address space")?.split_whitespace().next());
    // A cgroup is also limited by its ancestors. In a container, only the mounted part of the path exists.
    let group = groups.lines().filter_map(|line| {
        let (_, group) = line.split_once(':')?;
        let (controllers, path) = group.split_once(':')?;
        // An empty list of controllers means cgroup v2. There, `memory.high` counts as a limit too, because the kernel
        // throttles a process that exceeds it.
        let (directory, files) = match controllers {
            "" => ("", &["memory.max", "memory.high"][..]),
            "memory" => ("/memory", &["memory.limit_in_bytes"][..]),
            _ => return None,
        };
        let paths = Path::new(path).ancestors().flat_map(|group| {
            files.iter().map(move |file| format!("sys/fs/cgroup{directory}{}/{file}", group.display()))
        });
        paths.filter_map(|path| number(&read(&path))).min()
    });
    group.chain(bytes_in(&info, "MemTotal:")).chain(address_space.and_then(number)).min()
}

/// Makes a process and its future children the OOM killer's first choice, if we have permission.
pub fn kill_first_for_memory(pid: u32) {
    let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");
}

/// Returns lines for a bug report: kernel, system, cores, memory and load.
#[must_use]
pub fn describe() -> [String; 5] {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let first = |path: &str, count: usize| read(path).lines().take(count).collect::<Vec<_>>().join("\n");
    [
        first("/proc/version", 1),
        first("/etc/os-release", 1),
        super::cores(),
        first("/proc/meminfo", 3),
        first("/proc/loadavg", 1),
    ]
}

/// Returns true if a path is known to be on an in-memory file system, where fsync is free.
#[must_use]
pub fn is_in_memory(path: &Path) -> bool {
    let mounts = procfs::mounts().unwrap_or_default();
    // The path belongs to the longest mount point that is a prefix of it.
    let above = mounts.iter().filter(|mount| path.starts_with(&mount.fs_file));
    let nearest = above.max_by_key(|mount| mount.fs_file.len());
    nearest.is_some_and(|mount| matches!(mount.fs_vfstype.as_str(), "tmpfs" | "ramfs"))
}

/// Returns a temporary directory that every user can enter.
#[must_use]
pub fn public_temp_dir() -> PathBuf {
    env::temp_dir()
}

/// Returns an address in the abstract socket namespace.
///
/// # Errors
/// The name is too long.
pub fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zombie_has_not_ended_while_one_of_its_threads_runs() {
        let zombie = |num_threads| {
            let mut stat = stat(process::id()).unwrap();
            stat.state = 'Z';
            stat.num_threads = num_threads;
            stat
        };
        assert!(!has_ended(&zombie(2)));
        assert!(has_ended(&zombie(1)));
    }

    #[test]
    fn the_smallest_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        assert_eq!(limit_under(root.path()), None);
        write("proc/meminfo", "MemTotal:       16000 kB\nMemFree:        9000 kB\n");
        assert_eq!(limit_under(root.path()), Some(16_384_000));
        write("proc/self/cgroup", "4:memory:/a/b\n0::/c\n");
        write("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "9000000\n");
        write("sys/fs/cgroup/c/memory.max", "max\n");
        assert_eq!(limit_under(root.path()), Some(9_000_000));
        write("sys/fs/cgroup/c/memory.max", "8000000\n");
        assert_eq!(limit_under(root.path()), Some(8_000_000));
        write("sys/fs/cgroup/c/memory.high", "7500000\n");
        assert_eq!(limit_under(root.path()), Some(7_500_000));
        write("proc/self/limits", "Max address space         7000000              unlimited            bytes\n");
        assert_eq!(limit_under(root.path()), Some(7_000_000));
    }
}
