//! `raftdeck-node`: see [`raftdeck_node::process::cli`].

fn main() {
    let commit = git_version::git_version!(args = ["--always", "--dirty", "--exclude=*"], fallback = "");
    raftdeck_shared::version::set_commit(commit);
    raftdeck_node::process::cli::main();
}
