//! Starts a program with the supplementary groups of its user.
//!
//! Stable Rust cannot set them for a child, and clears them when it switches the user, if it has the right to. On Linux,
//! groups and rights belong to a thread. So a short-lived thread takes the groups, gives up that right, and forks.
//! A wrapper such as `setpriv` would run as root with the handler's environment, which that user may be able to influence.

use std::io;

use tokio::process::{Child, Command};

/// Spawns a command whose `uid` and `gid` are already those of `user`. A user given as `UID:GID` has no further groups.
#[cfg(target_os = "linux")]
pub(super) fn spawn(command: &mut Command, user: Option<&str>) -> io::Result<Child> {
    let Some(name) = user.filter(|user| !user.contains(':')) else { return command.spawn() };
    let runtime = tokio::runtime::Handle::current();
    let spawn_with_groups = || {
        let _entered = runtime.enter();
        adopt_groups(name)?;
        command.spawn()
    };
    crate::sandbox::blocking(|| {
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, spawn_with_groups)?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

#[cfg(not(target_os = "linux"))]
pub(super) fn spawn(command: &mut Command, _user: Option<&str>) -> io::Result<Child> {
    command.spawn()
}

/// Gives the calling thread the groups of a user, such that its children keep them.
#[cfg(target_os = "linux")]
fn adopt_groups(name: &str) -> io::Result<()> {
    use rustix::{
        process::Gid,
        thread::{CapabilitySet, capabilities, set_capabilities, set_thread_groups, set_thread_res_gid},
    };

    let mut rights = capabilities(None)?;
    if !rights.effective.contains(CapabilitySet::SETGID) {
        return Ok(()); // The node can only run programs as its own user, whose groups it has.
    }
    let unknown = || io::Error::other(format!("cannot look up the groups of user {name:?}"));
    let primary = uzers::get_user_by_name(name).ok_or_else(unknown)?.primary_group_id();
    let groups = uzers::get_user_groups(name, primary).ok_or_else(unknown)?;
    let ids = Vec::from_iter(groups.iter().map(|group| Gid::from_raw(group.gid())));
    set_thread_groups(&ids)?;
    // The child needs no right to switch to its real group.
    set_thread_res_gid(Gid::from_raw(primary), None::<Gid>, None::<Gid>)?;
    rights.effective.remove(CapabilitySet::SETGID);
    Ok(set_capabilities(None, rights)?)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{collections::BTreeSet, process::Stdio};

    use super::*;
    use crate::sandbox::Account;

    /// The kernel's list is empty if the groups were cleared, so this also shows something for a user with one group.
    #[tokio::test]
    async fn a_program_has_the_groups_of_its_user() {
        if !rustix::process::geteuid().is_root() {
            raftdeck_test_support::report::skip("switching users needs root");
            return;
        }
        let Account { uid, gid } = Account::find("nobody").unwrap();
        let mut command = Command::new("cat");
        command.arg("/proc/self/status").uid(uid).gid(gid).stdout(Stdio::piped());
        let output = spawn(&mut command, Some("nobody")).unwrap().wait_with_output().await.unwrap();
        let status = String::from_utf8(output.stdout).unwrap();
        let numbers = |text: &str| BTreeSet::from_iter(text.split_whitespace().map(|id| id.parse::<u32>().unwrap()));
        let field = |name: &str| numbers(status.lines().find_map(|line| line.strip_prefix(name)).unwrap());

        let expected = Command::new("id").args(["-G", "nobody"]).output().await.unwrap().stdout;
        assert_eq!(field("Groups:"), numbers(str::from_utf8(&expected).unwrap()));
        assert_eq!(field("Uid:"), BTreeSet::from([uid]));
        assert_eq!(field("Gid:"), BTreeSet::from([gid]));
    }
}
