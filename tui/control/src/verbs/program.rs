//! Runs a verb in a new process of this program. There is no shell: the words are its arguments.

use std::{path::PathBuf, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    process::Command,
    sync::mpsc,
    time::sleep,
};

use crate::{cluster::Target, launch::process::Process};

/// Output is passed on at most this often.
const OUTPUT_EVERY: Duration = Duration::from_millis(50);

/// Asks a process to end when it is dropped.
struct Terminate(Option<Process>);

impl Drop for Terminate {
    fn drop(&mut self) {
        self.0.iter().for_each(Process::terminate);
    }
}

/// Sends what the verb prints, in whole lines. If the future is dropped, the process is asked to end.
///
/// # Errors
/// The line that the verb has failed with.
pub async fn run(target: &Target, words: &[String], output: mpsc::Sender<Vec<u8>>) -> Result<(), String> {
    let mut command = Command::new(own_program().map_err(|error| format!("cannot find this program: {error}"))?);
    command.args(&target.flags).args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    if target.ignores_environment {
        command.env_remove("RAFTDECK_TOKEN").env_remove("RAFTDECK_CERT").env_remove("RAFTDECK_CA");
    }
    let mut child = command.spawn().map_err(|error| format!("cannot start this program again: {error}"))?;
    let _terminate = Terminate(child.id().and_then(Process::of));
    let (stdout, stderr) = (child.stdout.take().expect("it is a pipe"), child.stderr.take().expect("it is a pipe"));
    let (_, why, ended) =
        tokio::join!(forward(stdout, &output, None), forward(stderr, &output, Some("error: ")), child.wait());
    match ended.map_err(|error| error.to_string())? {
        status if status.success() => Ok(()),
        status => Err(why.unwrap_or_else(|| format!("it ended with {status}"))),
    }
}

/// Runs a verb, and returns all its output.
///
/// # Errors
/// See [`run`].
pub async fn output(target: &Target, words: &[String]) -> Result<Vec<u8>, String> {
    let (sender, mut parts) = mpsc::channel::<Vec<u8>>(1);
    let collect = async {
        let mut all = Vec::new();
        while let Some(part) = parts.recv().await {
            all.extend(part);
        }
        all
    };
    let (ended, all) = tokio::join!(run(target, words, sender), collect);
    ended.map(|()| all)
}

/// After an upgrade, Linux marks the path of the running program. The new one is at the same place.
fn own_program() -> std::io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(path.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map(PathBuf::from).unwrap_or(path))
}

/// Returns the rest of the last line that begins with `kept`, and passes the other lines on.
async fn forward(pipe: impl AsyncRead + Unpin, output: &mpsc::Sender<Vec<u8>>, kept: Option<&str>) -> Option<String> {
    let (mut pipe, mut lines, mut found) = (BufReader::with_capacity(64 << 10, pipe), Vec::new(), None);
    loop {
        let begins = lines.len();
        let has_ended = !matches!(pipe.read_until(b'\n', &mut lines).await, Ok(1..));
        if let Some(rest) = kept.and_then(|kept| lines[begins..].strip_prefix(kept.as_bytes())) {
            found = Some(String::from_utf8_lossy(rest).trim_end().to_owned());
            lines.truncate(begins);
        }
        if !lines.is_empty() && !pipe.buffer().contains(&b'\n') {
            let _ = output.send(std::mem::take(&mut lines)).await; // The reader may have gone.
            sleep(OUTPUT_EVERY).await;
        }
        if has_ended {
            return found;
        }
    }
}
