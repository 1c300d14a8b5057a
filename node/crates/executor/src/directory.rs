//! Removes a job's directory, regardless of the permissions that its program left on the contents.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

/// Removes a directory recursively. Succeeds if it does not exist.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            make_writable(directory)?;
            fs::remove_dir_all(directory)
        }
        removed => removed,
    }
}

/// Makes a directory and all its subdirectories writable, without following symbolic links.
fn make_writable(directory: &Path) -> io::Result<()> {
    let mut paths = vec![directory.to_owned()];
    while let Some(path) = paths.pop() {
        if path.symlink_metadata()?.is_dir() {
            fs::set_permissions(&path, Permissions::from_mode(0o700))?;
            paths.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locked_directories_are_opened_and_the_targets_of_links_are_not() {
        let root = tempfile::tempdir().unwrap();
        let [job, cache, outside] = ["job", "job/cache", "outside"].map(|name| root.path().join(name));
        fs::create_dir_all(&cache).unwrap();
        fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, cache.join("link")).unwrap();
        for directory in [&cache, &job, &outside] {
            fs::set_permissions(directory, Permissions::from_mode(0o555)).unwrap();
        }
        make_writable(&job).unwrap();
        let modes = [&cache, &outside].map(|directory| directory.metadata().unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o555]);
        remove(&job).unwrap();
        assert!(!job.exists() && outside.exists());
    }
}
