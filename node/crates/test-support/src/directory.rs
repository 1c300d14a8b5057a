//! A temporary directory that is kept if the test fails, so that its logs, journals and databases can be inspected.

use std::{
    env, fs,
    path::{Path, PathBuf},
    thread,
};

use rustix::fs::{StatVfsMountFlags, statvfs};
use tempfile::TempDir;

use crate::admission;

const MEMORY: &str = "/dev/shm";

/// The free space that each cluster needs, so that none of its nodes reports low disk space.
const BYTES_PER_CLUSTER: u64 = 1 << 30;

/// How many lines of each log a failed test prints.
const TAIL_LINES: usize = 30;

#[derive(Debug)]
pub struct TestDirectory(TempDir);

impl TestDirectory {
    /// Creates a directory in memory if there is room, so that tests don't wait for each other's fsyncs. This costs no
    /// coverage, because killing a process cannot reveal a missing fsync anyway.
    #[must_use]
    pub fn in_memory() -> TestDirectory {
        let is_usable = statvfs(MEMORY).is_ok_and(|memory| {
            let is_restricted = memory.f_flag.intersects(NO_PROGRAMS | StatVfsMountFlags::RDONLY);
            let needed_bytes = BYTES_PER_CLUSTER * admission::all_slots() as u64;
            !is_restricted && memory.f_bavail * memory.f_frsize >= needed_bytes
        });
        if is_usable { TestDirectory::below(Path::new(MEMORY)) } else { TestDirectory::on_disk() }
    }

    #[must_use]
    pub fn on_disk() -> TestDirectory {
        TestDirectory::below(&env::temp_dir())
    }

    /// Creates a directory beside the test's executable. Programs can run there even if `/tmp` is mounted `noexec`.
    #[must_use]
    pub fn for_programs() -> TestDirectory {
        let executable = env::current_exe().expect("the path of the test's executable");
        TestDirectory::below(executable.parent().expect("it is in a directory"))
    }

    fn below(parent: &Path) -> TestDirectory {
        TestDirectory(TempDir::with_prefix_in("rd-test-", parent).expect("a temporary folder"))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

/// The mount flag that forbids running programs. We avoid such mounts, because some tests run scripts.
#[cfg(target_os = "linux")]
const NO_PROGRAMS: StatVfsMountFlags = StatVfsMountFlags::NOEXEC;
#[cfg(not(target_os = "linux"))]
const NO_PROGRAMS: StatVfsMountFlags = StatVfsMountFlags::empty();

impl Drop for TestDirectory {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("{}the files of this test are kept in {}", log_tails(self.path()), self.path().display());
        }
    }
}

/// Returns the last lines of each `.log` file under a directory.
fn log_tails(directory: &Path) -> String {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    let mut tails = String::new();
    for path in paths.iter().filter(|path| !path.is_symlink()) {
        if path.is_dir() {
            tails += &log_tails(path);
        } else if path.is_file() && path.extension().is_some_and(|extension| extension == "log") {
            let text = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
            let lines = Vec::from_iter(text.lines());
            tails += &format!(
                "==> {} <==\n{}\n",
                path.display(),
                lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
            );
        }
    }
    tails
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_test_keeps_its_directory_and_shows_its_logs() {
        let passed = TestDirectory::in_memory();
        let failed = TestDirectory::in_memory();
        let removed = passed.path().to_owned();
        let kept = failed.path().to_owned();
        fs::create_dir(kept.join("n1")).unwrap();
        fs::write(kept.join("n1/node.log"), format!("first\n{}", "later\n".repeat(TAIL_LINES))).unwrap();
        drop(passed);
        let test = thread::spawn(move || {
            let _directory = failed;
            panic!("as a test does");
        });
        test.join().unwrap_err();
        assert!(!removed.exists());
        assert_eq!(
            log_tails(&kept),
            format!("==> {}/n1/node.log <==\n{}", kept.display(), "later\n".repeat(TAIL_LINES))
        );
        fs::remove_dir_all(kept).unwrap();
    }
}
