//! Checks whether a handler can run on this machine, so that we do not find out by failing a job.

use std::{
    env, fs,
    io::Read as _,
    net::Ipv4Addr,
    os::unix::fs::{PermissionsExt as _, chown},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use hyper::Uri;
use raftdeck_shared::{cluster::Handler, system::public_temp_dir};

use crate::{http, http_client, process, sandbox};

/// Linux only reads this many bytes of a script to find its interpreter.
const SHEBANG_BYTES_MAX: u64 = 256;

/// Returns the reason why a handler cannot run on this machine, if there is one.
pub fn missing_requirement(handler: &Handler) -> Option<String> {
    let checks = [check_url, check_files, check_user, check_certificate_authorities];
    checks.into_iter().find_map(|check| check(handler).err())
}

/// The subset of [`missing_requirement`] that is cheap enough to run before every job.
pub(super) fn check_files(handler: &Handler) -> Result<(), String> {
    programs(handler)?;
    handler.secret_file.as_deref().map(http::read_key).transpose()?;
    http::extra_headers(handler)?;
    Ok(())
}

/// Tries to chown a directory to the handler's user, as each job does. Even root cannot do that without capabilities.
fn check_user(handler: &Handler) -> Result<(), String> {
    let Some(user) = &handler.user else { return Ok(()) };
    let account = sandbox::Account::find(user)?;
    let parent = public_temp_dir();
    let probe = parent.join(format!("raftdeck-probe-{}", uuid::Uuid::new_v4().simple()));
    fs::create_dir(&probe)
        .map_err(|error| format!("user {user:?} needs a directory in {}: {error}", parent.display()))?;
    let chowned = chown(&probe, Some(account.uid), Some(account.gid));
    let _ = fs::remove_dir(&probe); // Leaving an empty directory behind is harmless.
    chowned.map_err(|error| format!("to run as user {user:?} needs root: {error}"))
}

/// Refuses a URL that is valid but a typo, because payloads would go to another server than the one that was meant.
fn check_url(handler: &Handler) -> Result<(), String> {
    let Some(url) = handler.url.as_ref().and_then(|url| url.parse::<Uri>().ok()) else { return Ok(()) };
    if url.authority().is_some_and(|authority| authority.as_str().ends_with(':')) {
        return Err("url: its port is empty; expected a number, or no colon".into());
    }
    let host = url.host().unwrap_or_default();
    let is_numeric = host.bytes().all(|c| c.is_ascii_digit() || c == b'.');
    if is_numeric && host.parse::<Ipv4Addr>().is_err() {
        return Err(format!("url: its host is {host:?}; expected a name, or four decimal numbers"));
    }
    Ok(())
}

/// Returns a warning if a handler's script will probably not run. We cannot be sure, since some ways of starting it
/// fall back to a shell.
pub fn script_warning(handler: &Handler) -> Option<String> {
    let directory = handler.working_directory.as_deref();
    if let Some(index) = handler.script_place() {
        let script = Path::new(&handler.command[index]);
        let script = directory.map_or_else(|| script.to_owned(), |directory| directory.join(script));
        return (script.is_relative() || !script.exists()).then(|| format!("script {} is not found", script.display()));
    }
    let variables = process::handler_environment(handler).ok()?;
    let path = find(handler.command.first()?, &variables["PATH"], directory).ok()?;
    let line = first_line(&path).filter(|line| !line.contains('\0'))?;
    // `programs` only catches CRLF line endings when the CR directly follows the interpreter's name.
    if line.ends_with('\r') && programs(handler).is_ok() && interpreters(&line).iter().any(|name| name.ends_with("sh"))
    {
        return Some(windows_line_ends(&path));
    }
    if line.starts_with('\u{feff}') {
        return Some(format!("script {} begins with a byte order mark; save it without one", path.display()));
    }
    interpreters(&line).is_empty().then(|| format!("script {} needs a first line such as #!/bin/sh", path.display()))
}

/// Checks that a handler's program and its interpreters exist, and returns their names.
pub(super) fn programs(handler: &Handler) -> Result<Vec<String>, String> {
    let Some(program) = handler.command.first() else { return Ok(Vec::new()) };
    let directory = handler.working_directory.as_deref();
    if let Some(directory) = directory.filter(|directory| !directory.is_dir()) {
        return Err(format!("working_directory {} is no directory", directory.display()));
    }
    handler.user.as_deref().map(sandbox::Account::find).transpose()?;
    let variables = process::handler_environment(handler)?;
    let locate = |name: &str| find(name, &variables["PATH"], directory);
    let path = locate(program)?;
    let mut names = vec![program.clone()];
    for interpreter in interpreters(&first_line(&path).unwrap_or_default()) {
        names.push(interpreter.to_owned());
        locate(interpreter).map_err(|why| {
            if interpreter.ends_with('\r') {
                windows_line_ends(&path)
            } else {
                format!("the #! line of {}: {}", path.display(), why.replace('\r', "\\r"))
            }
        })?;
    }
    // If the handler has limits, the command starts with `prlimit`, which must exist too.
    locate(&sandbox::command_line(handler)[0])?;
    Ok(names)
}

fn windows_line_ends(script: &Path) -> String {
    format!("script {} has Windows line ends (CRLF); save it with LF", script.display())
}

/// Returns a file's first line, or `None` if it is not text or does not end within `SHEBANG_BYTES_MAX` bytes.
fn first_line(path: &Path) -> Option<String> {
    let mut head = Vec::new();
    fs::File::open(path).ok()?.take(SHEBANG_BYTES_MAX).read_to_end(&mut head).ok()?;
    head.truncate(head.iter().position(|byte| *byte == b'\n')?);
    String::from_utf8(head).ok()
}

/// Returns the programs that a shebang line definitely needs: the interpreter, and the program that `env` looks up.
fn interpreters(line: &str) -> Vec<&str> {
    let command = line.strip_prefix("#!").unwrap_or_default();
    let words = Vec::from_iter(command.split([' ', '\t']).filter(|word| !word.is_empty()));
    let is_plain = |word: &str| !word.starts_with('-') && !word.contains(['=', '$', '\\', '"', '\'']);
    match words[..] {
        [env, "-S", program, ..] if env.ends_with("/bin/env") && is_plain(program) => vec![env, program.trim_end()],
        [env, program, ..] if env.ends_with("/bin/env") && is_plain(program) => {
            // Linux passes the rest of the line as a single argument.
            let rest = command.trim_matches([' ', '\t'])[env.len()..].trim_start_matches([' ', '\t']);
            vec![env, if cfg!(target_os = "linux") { rest } else { program }]
        }
        [interpreter, ..] if interpreter.starts_with('/') => vec![interpreter],
        _ => Vec::new(),
    }
}

/// Finds an executable file, searching `search_path` if the name has no slash. Relative paths are resolved against
/// `directory`, and are not found without one.
fn find(program: &str, search_path: &str, directory: Option<&Path>) -> Result<PathBuf, String> {
    let can_run =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    let absolute = |path: &Path| if path.is_absolute() { Some(path.to_owned()) } else { Some(directory?.join(path)) };
    if !program.contains('/') {
        let found =
            env::split_paths(search_path).filter_map(|bin| absolute(&bin.join(program))).find(|path| can_run(path));
        return found.ok_or_else(|| format!("program {program:?} is not in PATH ({search_path})"));
    }
    match absolute(Path::new(program)) {
        None => Err(format!("program {program:?} needs an absolute path or a working_directory")),
        Some(path) if !path.exists() => Err(format!("program {} does not exist", path.display())),
        Some(path) if path.is_dir() => Err(format!("program {} is a directory", path.display())),
        Some(path) if !can_run(&path) => Err(format!("program {} is not executable; use chmod +x", path.display())),
        Some(path) => Ok(path),
    }
}

/// Checks that the system has trusted CAs, if the handler uses HTTPS.
fn check_certificate_authorities(handler: &Handler) -> Result<(), String> {
    // Loading the CAs takes milliseconds, so stop checking once they have been found.
    static ARE_FOUND: AtomicBool = AtomicBool::new(false);
    let is_tls = handler.url.as_ref().is_some_and(|url| url.to_lowercase().starts_with("https:"));
    if is_tls && !ARE_FOUND.load(Ordering::Relaxed) {
        http_client::certificate_authorities()?;
        ARE_FOUND.store(true, Ordering::Relaxed);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    use super::*;

    #[test]
    fn only_certain_interpreters_are_named() {
        assert_eq!(interpreters("#! /bin/sh -eu"), ["/bin/sh"]);
        assert_eq!(interpreters("#!/bin/sh\r"), ["/bin/sh\r"]);
        assert_eq!(interpreters("#!/usr/bin/env python3"), ["/usr/bin/env", "python3"]);
        assert_eq!(interpreters("#!/usr/bin/env -S uv run"), ["/usr/bin/env", "uv"]);
        assert_eq!(interpreters("#!/usr/bin/env -S PATH=/opt/bin python3"), ["/usr/bin/env"]);
        assert!(interpreters("/bin/true").is_empty());
    }

    proptest! {
        #[test]
        fn an_interpreter_is_a_trimmed_part_of_the_line(line in "(#!)?( |\t|/usr/bin/env|-S|/a|b|=|é){0,8}") {
            for interpreter in interpreters(&line) {
                assert!(line.strip_prefix("#!").unwrap().contains(interpreter));
                assert!(!interpreter.is_empty() && interpreter.trim() == interpreter);
            }
        }
    }
}
