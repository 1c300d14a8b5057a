//! Locates the `raftdeck-node` binary.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::{Path, PathBuf},
};

pub const NAME: &str = "raftdeck-node";

pub const VARIABLE: &str = "RAFTDECK_NODE_PROGRAM";

/// Tries, in order: `RAFTDECK_NODE_PROGRAM`, this program's directory, the parent of that directory, and `PATH`.
pub fn find() -> Result<PathBuf, String> {
    let own =
        env::current_exe().and_then(|exe| exe.canonicalize()).ok().and_then(|exe| exe.parent().map(Path::to_owned));
    let named = env::var_os(VARIABLE).filter(|named| !named.is_empty());
    search(named, own.as_deref(), env::var_os("PATH").as_deref())
}

/// Returns this program's path. After an upgrade Linux appends " (deleted)", which we strip to get the new binary.
pub fn own() -> Result<PathBuf, String> {
    let path = env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    Ok(path.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map(PathBuf::from).unwrap_or(path))
}

/// Converts a path to a command-line argument. Fails if it isn't UTF-8.
pub(super) fn text(path: &Path) -> Result<String, String> {
    path.to_str().map(str::to_owned).ok_or_else(|| format!("{} is not UTF-8", path.display()))
}

fn search(named: Option<OsString>, own_directory: Option<&Path>, path: Option<&OsStr>) -> Result<PathBuf, String> {
    if let Some(named) = named {
        let named = PathBuf::from(named);
        return match std::path::absolute(&named) {
            Ok(absolute) if is_executable(&absolute) => Ok(absolute),
            Ok(_) | Err(_) => Err(format!("{VARIABLE}={} is not an executable file", named.display())),
        };
    }
    let nearby = [own_directory, own_directory.and_then(Path::parent)].into_iter().flatten().map(Path::to_owned);
    let installed = path.into_iter().flat_map(env::split_paths).filter(|dir| dir.is_absolute());
    if let Some(found) = nearby.chain(installed).map(|dir| dir.join(NAME)).find(|file| is_executable(file)) {
        return Ok(found);
    }
    let nearby = own_directory
        .map_or_else(String::new, |own_directory| format!(" beside {}", own_directory.join("raftdeck").display()));
    Err(format!("{NAME} not found{nearby}, one folder above or in PATH; set {VARIABLE} to its path"))
}

fn is_executable(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    #[test]
    fn the_binary_is_searched_in_the_variable_then_nearby_then_in_path() {
        let dir = tempfile::tempdir().unwrap();
        let place = |directory: &str, mode: u32| {
            let directory = dir.path().join(directory);
            fs::create_dir_all(&directory).unwrap();
            let file = directory.join(NAME);
            fs::write(&file, "").unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
            file
        };
        let named = place("named", 0o755);
        let nearby = place("target", 0o755);
        let installed = place("bin", 0o755);
        let own = dir.path().join("target/deps");
        let bin = dir.path().join("bin");
        let path = Some(bin.as_os_str());
        assert_eq!(search(Some(named.clone().into()), Some(&own), path), Ok(named.clone()));
        assert_eq!(search(None, Some(&own), path), Ok(nearby.clone()));
        place("target", 0o644);
        assert_eq!(search(None, Some(&own), path), Ok(installed));
        place("named", 0o644);
        let error = search(Some(named.clone().into()), None, None).unwrap_err();
        assert_eq!(error, format!("RAFTDECK_NODE_PROGRAM={} is not an executable file", named.display()));
        let error = search(None, Some(Path::new("/x/y")), None).unwrap_err();
        assert_eq!(
            error,
            "raftdeck-node not found beside /x/y/raftdeck, one folder above or in PATH; set RAFTDECK_NODE_PROGRAM to its path"
        );
    }
}
