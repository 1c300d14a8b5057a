//! Finds what a handler lacks on this machine, before a job does.

use std::{
    env, fs,
    net::Ipv4Addr,
    os::unix::fs::{PermissionsExt as _, chown},
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use hyper::Uri;
use raftdeck_shared::{cluster::Handler, system::public_temp_dir};

use crate::{http, http_client, process, sandbox};

/// Says why every job of a handler would fail here.
pub fn lack(handler: &Handler) -> Option<String> {
    check_files(handler).and_then(|()| check_user(handler)).and_then(|()| check_authorities(handler)).err()
}

/// The part of [`lack`] that is cheap enough for each job.
pub(super) fn check_files(handler: &Handler) -> Result<(), String> {
    check_program(handler)?;
    handler.secret_file.as_deref().map(http::read_keys).transpose()?;
    http::own_headers(handler)?;
    Ok(())
}

/// Gives a folder to the user, as each job does. To be root is not enough in a sandbox without capabilities.
fn check_user(handler: &Handler) -> Result<(), String> {
    let Some(user) = &handler.user else { return Ok(()) };
    let account = sandbox::Account::find(user)?;
    let parent = public_temp_dir();
    let probe = parent.join(format!("raftdeck-probe-{}", uuid::Uuid::new_v4().simple()));
    fs::create_dir(&probe).map_err(|error| format!("user {user:?} needs a folder in {}: {error}", parent.display()))?;
    let given = chown(&probe, Some(account.uid), Some(account.gid));
    let _ = fs::remove_dir(&probe); // An empty folder does no harm.
    given.map_err(|error| format!("to run as user {user:?} needs root: {error}"))
}

/// Says what is unusual about the URL of a handler. It works, but may be a typing error.
pub fn doubt(handler: &Handler) -> Option<String> {
    let url: Uri = handler.url.as_ref()?.parse().ok()?;
    let host = url.host()?;
    if url.authority()?.as_str().ends_with(':') {
        return Some("url: its port is empty, so that of its scheme is used".into());
    }
    let is_numeric = host.bytes().all(|c| c.is_ascii_digit() || c == b'.');
    if is_numeric && host.parse::<Ipv4Addr>().is_err() {
        return Some(format!("url: its host {host:?} is read as an IPv4 address; expected four decimal numbers"));
    }
    None
}

fn check_program(handler: &Handler) -> Result<(), String> {
    let Some(program) = handler.command.first() else { return Ok(()) };
    let folder = handler.working_directory.as_deref();
    if let Some(folder) = folder.filter(|folder| !folder.is_dir()) {
        return Err(format!("working_directory {} is no directory", folder.display()));
    }
    handler.user.as_deref().map(sandbox::Account::find).transpose()?;
    let variables = process::handler_environment(handler)?;
    // With limits, the first word is the program that sets them.
    [program, &sandbox::command_line(handler)[0]]
        .into_iter()
        .try_for_each(|name| find(name, &variables["PATH"], folder))
}

fn find(program: &str, search_path: &str, folder: Option<&Path>) -> Result<(), String> {
    let can_run =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    let whole = |path: &Path| if path.is_absolute() { Some(path.to_owned()) } else { Some(folder?.join(path)) };
    if !program.contains('/') {
        let found =
            env::split_paths(search_path).filter_map(|bin| whole(&bin.join(program))).any(|path| can_run(&path));
        return if found { Ok(()) } else { Err(format!("program {program:?} is not in PATH ({search_path})")) };
    }
    match whole(Path::new(program)) {
        None => Err(format!("program {program:?} needs an absolute path or a working_directory")),
        Some(path) if !path.exists() => Err(format!("program {} does not exist", path.display())),
        Some(path) if !can_run(&path) => Err(format!("program {} is not executable", path.display())),
        Some(_) => Ok(()),
    }
}

fn check_authorities(handler: &Handler) -> Result<(), String> {
    // To read them takes milliseconds, so that is done only until they are found.
    static ARE_FOUND: AtomicBool = AtomicBool::new(false);
    let is_tls = handler.url.as_ref().is_some_and(|url| url.to_lowercase().starts_with("https:"));
    if is_tls && !ARE_FOUND.load(Ordering::Relaxed) {
        http_client::authorities()?;
        ARE_FOUND.store(true, Ordering::Relaxed);
    }
    Ok(())
}
