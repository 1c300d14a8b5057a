//! `raftdeck-node`: see [`raftdeck_node::process::cli`].

/// Any thread can use what another has freed. The allocator of glibc keeps it for the thread that had it, so each installed
/// snapshot would add one state to the memory of a node.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let commit = git_version::git_version!(args = ["--always", "--dirty", "--exclude=*"], fallback = "");
    raftdeck_shared::version::set_commit(commit);
    raftdeck_node::process::cli::main();
}
