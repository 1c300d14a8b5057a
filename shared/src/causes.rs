//! The names and remedies of problem causes, shared by the node's log, `status` and `doctor`.

use crate::wire::ProblemCause;

impl ProblemCause {
    /// Returns the name used in `--json` output.
    #[must_use]
    pub fn name(self) -> String {
        self.as_str_name().trim_start_matches("PROBLEM_CAUSE_").to_lowercase()
    }

    /// Returns advice for the operator.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            ProblemCause::Unspecified => "read the log of the node",
            ProblemCause::UnknownName => {
                "correct the name, or add it to DNS or /etc/hosts; behind forwarded ports, forward that of each node"
            }
            ProblemCause::LoopbackName => {
                "set listen_api and listen_peer to 0.0.0.0:PORT, or take the name off the loopback line of /etc/hosts"
            }
            ProblemCause::ClosedPort => {
                "start the node; if it runs, compare its port with the addresses that its log says it listens on"
            }
            ProblemCause::NoAnswer => {
                "check that the machine is up, that the process runs, and that no firewall drops the port"
            }
            ProblemCause::Certificate => {
                "if both ends are of this cluster, give them the same ca.crt, and test their certificates with `raftdeck cert check`"
            }
            ProblemCause::TlsMismatch => {
                "give all nodes and clients the same [tls], and check that the port is that of the node"
            }
            ProblemCause::OtherCluster => {
                "give all nodes and clients the same cluster file, and check the address of the node in it"
            }
            ProblemCause::NotLoopback => "add [tls] to the cluster file",
            ProblemCause::TooFar => {
                "under [timing], raise election_min_ms to four round trips and election_max_ms to eight, on all nodes"
            }
            ProblemCause::AwaitsFounder => {
                "start it; to begin without it, give it `joins = true` in the file of every node, and add it later"
            }
            ProblemCause::Memory => {
                "run or cancel jobs, delete keys, use `raftdeck share free`, or give the nodes more memory"
            }
            ProblemCause::SetAside => {
                "inspect the files with `raftdeck recover NODE --set-aside` on its machine, since they may have jobs that the others lack; if nothing is missing, `rm *.damaged*` in its data directory frees their space"
            }
        }
    }
}
