//! Runs a `Runs::InChild` command in a child process of this program. The words are passed directly, without a shell.

use std::process::Stdio;

use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    process::Command,
};

use crate::{
    connect::Target,
    failure::Failure,
    launch::{binary, process::Process},
    out::Out,
};

/// Sends SIGTERM to a process when dropped.
struct Terminate(Option<Process>);

impl Drop for Terminate {
    fn drop(&mut self) {
        self.0.iter().for_each(Process::terminate);
    }
}

/// Runs the command and forwards its stdout and stderr to the caller. Dropping the future terminates the process.
///
/// # Errors
/// The process could not be started, or its exit status is not 0.
pub async fn run(target: &Target, words: &[String]) -> Result<(), Failure> {
    let mut command = Command::new(binary::own()?);
    command.args(&target.flags).args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.env(crate::terminal_input::IN_CONSOLE_VARIABLE, "1");
    if target.ignores_environment {
        command.env_remove("RAFTDECK_TOKEN").env_remove("RAFTDECK_CERT").env_remove("RAFTDECK_CA");
    }
    let mut child = command.spawn().map_err(|error| format!("cannot start this program again: {error}"))?;
    let _terminate = Terminate(child.id().and_then(Process::of));
    let stdout = child.stdout.take().expect("it is a pipe");
    let stderr = child.stderr.take().expect("it is a pipe");
    let out = Out::new(target.caller.clone(), false);
    let (status, (), ()) = tokio::join!(child.wait(), forward(stdout, &out), forward(stderr, &out));
    let status = status?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("it ended with {status}; its output in :commands says why").into())
    }
}

/// Forwards a pipe line by line, so that stdout and stderr don't get mixed within a line.
async fn forward(pipe: impl AsyncRead + Unpin, out: &Out) {
    let mut pipe = BufReader::new(pipe);
    let mut line = Vec::new();
    while let Ok(1..) = pipe.read_until(b'\n', &mut line).await {
        if out.bytes(&line).is_err() {
            break;
        }
        line.clear();
    }
}
