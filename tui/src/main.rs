//! The `raftdeck` binary. It records the Git commit for `--version`, then hands over to [`raftdeck::main`].

fn main() -> std::process::ExitCode {
    let commit = git_version::git_version!(args = ["--always", "--dirty", "--exclude=*"], fallback = "");
    raftdeck_shared::version::set_commit(commit);
    raftdeck::main()
}
