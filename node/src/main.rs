//! The `raftdeck-node` binary. See [`raftdeck_node::process::cli`] for the command line.

/// mimalloc lets any thread reuse memory that another thread has freed. glibc's allocator keeps freed memory for the
/// thread that allocated it, so a node would grow by the size of its state with every snapshot it installs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `config/package/build-programs` sets the variable for the build that uses the profile. Only this crate reads it, so
/// the libraries are exactly those that recorded the profile.
const OPTIMIZATION: &str = if option_env!("RAFTDECK_PROFILE_GUIDED").is_some() { "profile-guided" } else { "" };

fn main() {
    let commit = git_version::git_version!(args = ["--always", "--dirty", "--exclude=*"], fallback = "");
    let build: Vec<&str> = [commit, OPTIMIZATION].into_iter().filter(|part| !part.is_empty()).collect();
    raftdeck_shared::version::set_commit(&build.join(", "));
    raftdeck_node::process::cli::main();
}
