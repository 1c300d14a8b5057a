//! The `raftdeck-node` binary. See [`raftdeck_node::process::cli`] for the command line.

/// mimalloc lets any thread reuse memory that another thread has freed. glibc's allocator keeps freed memory for the
/// thread that allocated it, so a node would grow by the size of its state with every snapshot it installs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let commit = git_version::git_version!(args = ["--always", "--dirty", "--exclude=*"], fallback = "");
    raftdeck_shared::version::set_commit(commit);
    raftdeck_node::process::cli::main();
}
