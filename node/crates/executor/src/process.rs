//! Runs a program for one attempt at a job.
//!
//! The program gets its arguments from the cluster file (no shell, and nothing from the job) and the payload on stdin.
//! Its environment only has the variables listed in `docs/guides/handlers.md`. Each attempt gets its own empty
//! directory, which is also the working directory unless the handler sets one.
//!
//! Exit code 0 means success, with stdout as the result. Codes 100 and 102 to 109 fail the job permanently, and any
//! other code fails it with a retry. The start and end of stderr are included in the error.
//!
//! Lines on stderr go to the job's log, except for `::progress DONE/TOTAL`. Steps have a pipe of their own.
//!
//! # Invariants
//!
//! - The program runs in its own process group. The whole group is killed when [`run`] returns or is dropped, and when
//!   the node dies.
//! - We write stdin and read the output concurrently, so the program and the node cannot deadlock. A program does not
//!   have to read its payload.
//! - Output uses bounded memory. If a process outside the group keeps a pipe open, we only wait for a bounded time.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{
        self,
        ErrorKind::{ArgumentListTooLong, InvalidInput},
    },
    os::unix::{
        fs::{DirBuilderExt as _, chown},
        process::ExitStatusExt as _,
    },
    path::{Path, PathBuf},
    pin::{Pin, pin},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{Either, FusedFuture, select},
};
use raftdeck_shared::{
    cluster::{Handler, JOB_VARIABLES},
    moment::rfc3339,
    system::{kill_first_for_memory, public_temp_dir},
    task, wire,
    worker::{Job, JobError, Outcome, Stop},
};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStderr, ChildStdin, Command},
    sync::watch,
    time::timeout,
};
use tracing::warn;

use crate::{
    directory, groups, launch,
    output::Tail,
    parents,
    sandbox::{self, Account},
    stderr::Stderr,
    steps::StepPipe,
};

/// Maximum length of a stderr line.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// How long to keep reading output after the process group has been killed.
const DRAIN_MAX: Duration = Duration::from_millis(500);

/// Exit codes that fail a job without a retry. A Rust program exits with 101 when it panics, which rejects nothing.
const EXIT_NON_RETRYABLE: [i32; 9] = [100, 102, 103, 104, 105, 106, 107, 108, 109];

/// The search path if the node was started without one.
const PATH_DEFAULT: &str = "/usr/local/bin:/usr/bin:/bin";

/// A service manager may signal all processes at once. If a program gets SIGTERM, we wait this long for our own signal.
const SIGNAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Settings shared by all of a node's programs.
#[derive(Debug)]
pub(super) struct Host {
    /// The parent of the attempts' directories.
    pub(super) scratch: PathBuf,
    /// Becomes true when the node is stopping.
    pub(super) stopping: watch::Receiver<bool>,
}

/// The reason why this machine could not start a job. No work was done, so another machine can try.
#[derive(Debug)]
pub(super) struct NotStarted(pub(super) String);

/// A process's exit status and output.
struct Exit {
    status: ExitStatus,
    stdout: Tail,
    stderr: Stderr,
}

/// Runs a program until it exits, times out, or the job is stopped.
pub(super) async fn run(handler: &Handler, host: &Host, job: &Job) -> Result<Outcome, NotStarted> {
    let (mut command, scratch, steps) = prepare(handler, host, job).map_err(NotStarted)?;
    let program = &handler.command[0];
    let started = match groups::spawn(&mut command, handler.user.as_deref()) {
        Ok(child) => match supervise(child, steps, job, handler.timeout_ms, host).await {
            Ok(exit) if exit.status.success() => Ok(outcome(exit)),
            Ok(exit) => match launch::failure(handler, exit.status.code(), exit.stderr.headline()).await {
                Some(why) => Err(NotStarted(why)),
                None => Ok(outcome(exit)),
            },
            Err(error) => Ok(Err(error)),
        },
        // The job's steps make the environment too long or invalid, so it would fail on any machine.
        Err(error) if !job.steps.is_empty() && matches!(error.kind(), ArgumentListTooLong | InvalidInput) => {
            Ok(Err(format!("program {program:?}: {error}").into()))
        }
        Err(error) => Err(NotStarted(format!("program {program:?}: {error}"))),
    };
    scratch.remove().await;
    started
}

/// Creates an attempt's directory and builds its command.
fn prepare(handler: &Handler, host: &Host, job: &Job) -> Result<(Command, Scratch, StepPipe), String> {
    if handler.command.is_empty() {
        return Err("the handler has no program".into());
    }
    let argv = sandbox::command_line(handler);
    let account = handler.user.as_deref().map(Account::find).transpose()?;
    let scratch =
        Scratch::create(&host.scratch, job, account).map_err(|error| format!("no working directory: {error}"))?;
    let mut command = Command::new(&argv[0]);
    // If the command is wrapped in `prlimit`, give that process a name by which we can recognise its errors.
    if argv != handler.command {
        command.arg0(&*launch::PRLIMIT_NAME);
    }
    command.args(&argv[1..]).current_dir(handler.working_directory.as_ref().unwrap_or(&scratch.path)).process_group(0);
    if let Some(Account { uid, gid }) = account {
        command.uid(uid).gid(gid);
    }
    command.env_clear().env("HOME", &scratch.path).env("TMPDIR", &scratch.path);
    if !job.parents.is_empty() {
        let directory = scratch
            .add_results(job, account)
            .map_err(|error| format!("no room for the results of parents: {error}"))?;
        let ids = Vec::from_iter(job.parents.iter().map(|parent| parent.id.to_string()));
        command.env("PARENTS", ids.join(" ")).env("PARENT_RESULTS", directory);
        command.env("MISSING_RESULTS", Vec::from_iter(job.parents.iter().filter_map(parents::why_missing)).join("\n"));
    }
    if let Some(at_ms) = job.scheduled_at_ms {
        command
            .env("SCHEDULE", &job.schedule)
            .env("SCHEDULED_AT", rfc3339(at_ms))
            .env("SCHEDULED_AT_MS", at_ms.to_string());
    }
    command.envs(handler_environment(handler)?).envs(job_environment(job));
    // The pipe lies beside the directory, which a program may expect to be empty, or may read recursively.
    let steps_file = scratch.path.with_extension("steps");
    let steps = StepPipe::create(&steps_file, account).map_err(|error| format!("no pipe for steps: {error}"))?;
    command.env("STEPS_FILE", steps_file);
    for step in &job.steps {
        command.env(format!("STEP_{}", step.name), String::from_utf8_lossy(&step.value).replace('\0', ""));
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok((command, scratch, steps))
}

/// Writes a program's input and reads its output until it exits or must be stopped, then kills its process group.
async fn supervise(
    mut child: Child,
    steps: StepPipe,
    job: &Job,
    timeout_ms: Option<u64>,
    host: &Host,
) -> Result<Exit, JobError> {
    let group = ProcessGroup::led_by(&child);
    if let Some(pid) = child.id() {
        kill_first_for_memory(pid);
    }
    let mut stdout = Tail::default();
    let mut stderr = Stderr::default();
    let end = {
        let pipes = "stdin, stdout and stderr are piped";
        let writing_stdin = write_stdin(child.stdin.take().expect(pipes), &job.payload);
        let reading_stdout = stdout.read_from(child.stdout.take().expect(pipes));
        let reading_stderr = read_log(child.stderr.take().expect(pipes), job, &mut stderr);
        let (step_opening, reading_steps) = steps.record(job);
        let pipes_io = async { tokio::join!(writing_stdin, reading_stdout, reading_stderr, reading_steps) };
        let mut pipes_io = pin!(pipes_io.fuse());

        let end = async {
            tokio::select! {
                biased;
                status = child.wait() => Ok(status),
                error = job.interrupted(timeout_ms) => Err(error),
            }
        };
        let end = wait_while_polling(pipes_io.as_mut(), end).await;
        if end.is_err() {
            wait_while_polling(pipes_io.as_mut(), group.terminate(&mut child, job.grace())).await;
        }
        // Kill any processes left in the group, which also closes the pipes.
        drop(group);
        drop(step_opening);
        if !pipes_io.is_terminated() {
            let _ = timeout(DRAIN_MAX, pipes_io).await;
        }
        end
    };
    let status = end?.map_err(|error| format!("cannot wait for the program: {error}"))?;
    // If the node is shutting down too, SIGTERM was not the program's fault, so the job has not failed.
    if is_terminated(status) && timeout(SIGNAL_TIMEOUT, host.stopping.clone().wait_for(|stop| *stop)).await.is_ok() {
        return Err(JobError::Stopped(Stop::Shutdown));
    }
    Ok(Exit { status, stdout, stderr })
}

/// Returns whether a program was ended by SIGTERM. Shells and the JVM report this as an exit code.
fn is_terminated(status: ExitStatus) -> bool {
    let term = Signal::TERM.as_raw();
    status.signal() == Some(term) || status.code() == Some(128 + term)
}

/// Converts a program's exit to a job outcome.
fn outcome(Exit { status, stdout, stderr }: Exit) -> Outcome {
    let why = stderr.headline().map(|line| format!(": {line}")).unwrap_or_default();
    match (status.code(), status.signal()) {
        (Some(0), _) => stdout.into_result(),
        (Some(code), _) if EXIT_NON_RETRYABLE.contains(&code) => {
            Err(JobError::Discard(stderr.error(&format!("exit {code}{why}"))))
        }
        (Some(code), _) => Err(stderr.error(&format!("exit {code}{why}")).into()),
        // Omit the headline, since a program's last output does not explain why it was killed.
        (None, Some(signal)) => Err(stderr.error(&format!("killed by signal {signal}")).into()),
        (None, None) => Err(status.into()),
    }
}

/// Parses stderr into the job's progress and log. Very long lines are split.
async fn read_log(stderr: ChildStderr, job: &Job, collected: &mut Stderr) {
    let mut stderr = BufReader::new(stderr);
    let mut bytes = Vec::new();
    let fraction =
        |text: &str| text.split_once('/').and_then(|(done, total)| done.parse().ok().zip(total.parse().ok()));
    while let Ok(1..) = (&mut stderr).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).await {
        let line = String::from_utf8_lossy(bytes.trim_ascii_end());
        if let Some((done, total)) = line.strip_prefix("::progress ").and_then(fraction) {
            job.progress(done, total);
        } else {
            job.log(&line);
            collected.push(&line);
            if line.starts_with("::step ") {
                job.log("that line recorded no step: a program appends `NAME VALUE` to $STEPS_FILE");
            }
        }
        bytes.clear();
        // Yield regularly: one read can contain thousands of lines, and this thread also sends heartbeats.
        tokio::task::consume_budget().await;
    }
}

/// Writes the payload to stdin. Errors are ignored, since a program that closes stdin early can still succeed.
async fn write_stdin(mut stdin: ChildStdin, payload: &Bytes) {
    let _ = stdin.write_all(payload).await;
}

/// Waits for `until`, polling `other` in the meantime.
async fn wait_while_polling<T>(other: Pin<&mut impl FusedFuture>, until: impl Future<Output = T>) -> T {
    match select(pin!(until), other).await {
        Either::Left((done, _)) => done,
        Either::Right((_, until)) => until.await,
    }
}

/// Returns the environment variables common to all of a handler's jobs. They always include `PATH`.
pub(super) fn handler_environment(handler: &Handler) -> Result<BTreeMap<&str, String>, String> {
    let mut variables = BTreeMap::from([("PATH", PATH_DEFAULT.into()), ("LANG", "C.UTF-8".into())]);
    variables.extend(["PATH", "LANG", "TZ"].into_iter().filter_map(|name| Some((name, env::var(name).ok()?))));
    for (name, text) in &handler.env {
        variables.insert(name, text.read().map_err(|why| format!("env {name}: {why}"))?);
    }
    Ok(variables)
}

fn job_environment(job: &wire::ClaimedJob) -> impl Iterator<Item = (&'static str, String)> {
    let wire::ClaimedJob { id, attempt, queue, token, deadline_ms, .. } = job;
    JOB_VARIABLES.into_iter().zip([
        id.to_string(),
        attempt.to_string(),
        queue.clone(),
        token.to_string(),
        deadline_ms.to_string(),
    ])
}

/// A program's process group, which is killed on drop.
///
/// The kill is safe from ID reuse in practice. The OS does not reuse a group's ID while it has members. Only
/// microseconds pass between the last member's exit and the drop, and the OS would have to cycle through all PIDs in
/// that time.
struct ProcessGroup {
    id: Pid,
    /// A group member that kills the group when its pipe from the node closes, however the node died. It needs
    /// `/bin/sh`. A container without that kills all its processes along with the node anyway.
    _watchdog: Option<Child>,
}

impl ProcessGroup {
    fn led_by(child: &Child) -> ProcessGroup {
        let id = child.id().expect("a child that was not waited for has a process id").cast_signed();
        let mut watchdog = Command::new("/bin/sh");
        watchdog.args(["-c", "trap '' TERM HUP INT; read _; kill -KILL 0"]).env_clear().process_group(id);
        watchdog.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        ProcessGroup { id: Pid::from_raw(id).expect("a process id is positive"), _watchdog: watchdog.spawn().ok() }
    }

    /// Sends SIGTERM, then SIGKILL if the program is still running after `grace`. Waits for it to exit.
    async fn terminate(&self, child: &mut Child, grace: Duration) {
        self.signal(Signal::TERM);
        if timeout(grace, child.wait()).await.is_err() {
            self.signal(Signal::KILL);
            let _ = child.wait().await;
        }
    }

    fn signal(&self, signal: Signal) {
        // This fails if the group is already empty (the normal case), or if it runs as a user that we cannot signal.
        let _ = kill_process_group(self.id, signal);
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Removes the working directories and pipes left behind by a node that was killed.
pub(super) fn sweep(directory: &Path) -> io::Result<()> {
    let temporary = fs::read_dir(public_temp_dir()).into_iter().flatten().flatten();
    for leftover in
        temporary.filter(|entry| entry.file_name().to_string_lossy().starts_with(&temporary_prefix(directory)))
    {
        let path = leftover.path();
        let _ = fs::remove_file(&path).or_else(|_| directory::remove(&path)); // Leftovers do no harm.
    }
    directory::remove(directory)?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Returns the prefix that identifies this node's working directories in the system's temporary directory.
fn temporary_prefix(directory: &Path) -> String {
    format!("raftdeck-{:x}-", raftdeck_state_machine::digest(&directory.as_os_str().as_encoded_bytes()))
}

/// An attempt's working directory, which is removed afterwards.
struct Scratch {
    path: PathBuf,
}

impl Scratch {
    fn create(directory: &Path, job: &wire::ClaimedJob, owner: Option<Account>) -> io::Result<Scratch> {
        let name = format!("job-{}-{}", job.id, uuid::Uuid::new_v4().simple());
        // Other users cannot access the data directory, so use the system's temporary directory for them.
        let path = if owner.is_some() {
            public_temp_dir().join(temporary_prefix(directory) + &name)
        } else {
            directory.join(name)
        };
        fs::DirBuilder::new().mode(0o700).create(&path)?;
        let scratch = Scratch { path };
        if let Some(Account { uid, gid }) = owner {
            let needs_root =
                |error| io::Error::other(format!("cannot give it to user {uid}, which needs root: {error}"));
            chown(&scratch.path, Some(uid), Some(gid)).map_err(needs_root)?;
        }
        Ok(scratch)
    }

    /// Writes each parent's result to a file, and returns the directory that holds them.
    fn add_results(&self, job: &wire::ClaimedJob, owner: Option<Account>) -> io::Result<PathBuf> {
        // Use a hidden directory, since a program may expect its working directory to be empty.
        let directory = self.path.join(".parents");
        let chown_to_owner =
            |path: &Path| owner.map_or(Ok(()), |Account { uid, gid }| chown(path, Some(uid), Some(gid)));
        fs::create_dir(&directory)?;
        for (id, result) in job.parents.iter().filter_map(|parent| Some((parent.id, parent.result.as_ref()?))) {
            let file = directory.join(id.to_string());
            fs::write(&file, result).and_then(|()| chown_to_owner(&file))?;
        }
        chown_to_owner(&directory).map(|()| directory)
    }

    /// Removes the directory on a blocking thread, since it may contain many files.
    async fn remove(mut self) {
        let path = std::mem::take(&mut self.path);
        let removed = path.clone();
        if let Ok(Err(error)) = task::spawn_blocking(move || directory::remove(&removed)).await {
            warn!(path = %path.display(), %error, "cannot remove the working directory of a job");
        }
    }
}

impl Drop for Scratch {
    /// Removes the directory if the attempt was dropped before it finished.
    fn drop(&mut self) {
        if !self.path.as_os_str().is_empty() {
            let _ = directory::remove(&self.path);
        }
    }
}
