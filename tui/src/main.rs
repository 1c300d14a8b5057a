//! `raftdeck`: see [`raftdeck`].

fn main() -> std::process::ExitCode {
    let commit = git_version::git_version!(args = ["--always", "--dirty", "--exclude=*"], fallback = "");
    raftdeck_shared::version::set_commit(commit);
    raftdeck::main()
}
