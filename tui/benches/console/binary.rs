//! The program in its own terminal. The system reports CPU time and memory; frames are counted in the output.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use raftdeck_test_support::process::in_terminal;

use crate::{Figure, busy::EVENTS_PER_S, nodes::Nodes};

/// Starts each frame.
const FRAME: &str = "\x1b[?2026h";

/// Limit for each wait.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Time until all nodes are connected and all lists are full.
const WARM_UP: Duration = Duration::from_secs(4);

/// Length of a measurement.
const WINDOW: Duration = Duration::from_secs(10);

/// A new cluster is idle after this time: until then, each node shows the latency of its first writes.
const LATENCIES_EXPIRED: Duration = Duration::from_secs(13);

/// Repetitions.
const STARTS: usize = 9;
const PRESSES: usize = 50;

const SIZE: (u16, u16) = (120, 40);

/// The running program and its output.
struct Binary {
    child: Child,
    keys: File,
    written: mpsc::Receiver<(Instant, Vec<u8>)>,
    started: Instant,
}

impl Binary {
    /// Opens the console in a new terminal.
    fn open(arguments: &[String]) -> Binary {
        let arguments = [arguments, &["--config".into(), "/dev/null".into()]].concat();
        let started = Instant::now();
        let (child, controller) = in_terminal(env!("CARGO_BIN_EXE_raftdeck"), &arguments, SIZE);
        let (output, written) = mpsc::channel();
        let keys = controller.try_clone().expect("one more handle");
        thread::spawn(move || read(controller, &output));
        Binary { child, keys, written, started }
    }

    fn on(nodes: &Nodes) -> Binary {
        Binary::open(&["--connect".into(), nodes.apis.join(",")])
    }

    /// Waits until the program has written a text, and returns the time.
    fn until(&mut self, text: &str) -> Instant {
        let start = Instant::now();
        let mut seen = Vec::new();
        loop {
            let (at, bytes) = self.written.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("waited for {text:?}"));
            seen.extend(bytes);
            if seen.windows(text.len()).any(|part| part == text.as_bytes()) {
                return at;
            }
            assert!(start.elapsed() < TIMEOUT, "waited for {text:?}: {}", String::from_utf8_lossy(&seen));
        }
    }

    /// Returns the output of this time.
    fn watch(&mut self, span: Duration) -> String {
        let end = Instant::now() + span;
        let mut seen = Vec::new();
        while let Ok((_, bytes)) = self.written.recv_timeout(end.saturating_duration_since(Instant::now())) {
            seen.extend(bytes);
        }
        String::from_utf8_lossy(&seen).into_owned()
    }

    /// Presses a key and returns the milliseconds until a text is written.
    fn press_ms(&mut self, key: &str, text: &str) -> f64 {
        while self.written.try_recv().is_ok() {}
        let start = Instant::now();
        self.keys.write_all(key.as_bytes()).expect("the program reads its terminal");
        (self.until(text) - start).as_secs_f64() * 1e3
    }

    /// CPU time of all threads.
    fn spent(&self) -> Duration {
        let tasks = format!("/proc/{}/task", self.child.id());
        let of_task = |task: &Path| {
            let text = fs::read_to_string(task.join("schedstat")).unwrap_or_default();
            text.split(' ').next().and_then(|ns| ns.parse().ok()).unwrap_or(0)
        };
        let tasks = fs::read_dir(&tasks).expect("the process runs").flatten();
        Duration::from_nanos(tasks.map(|task| of_task(&task.path())).sum())
    }

    /// CPU use in percent of a core, and frames a second.
    fn load(&mut self) -> (f64, f64) {
        let (before, start) = (self.spent(), Instant::now());
        let written = self.watch(WINDOW);
        let span = start.elapsed().as_secs_f64();
        let spent = (self.spent() - before).as_secs_f64();
        (spent / span * 100.0, written.matches(FRAME).count() as f64 / span)
    }
}

impl Drop for Binary {
    fn drop(&mut self) {
        let _ = self.keys.write_all(b"\x03");
        let end = Instant::now() + Duration::from_secs(2);
        // The reader drops its sender when the program has ended.
        while self.written.recv_timeout(end.saturating_duration_since(Instant::now())).is_ok() {}
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read(mut terminal: File, output: &mpsc::Sender<(Instant, Vec<u8>)>) {
    let mut bytes = vec![0; 64 << 10];
    // The program's side is closed when it has ended.
    while let Ok(count) = terminal.read(&mut bytes) {
        if count == 0 || output.send((Instant::now(), bytes[..count].to_vec())).is_err() {
            return;
        }
    }
}

/// Resident memory of a process.
pub(crate) fn resident_mb(pid: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a process has memory");
    line.trim().trim_end_matches("kB").trim().parse::<f64>().expect("a number") / 1_000.0
}

fn quantile(mut values: Vec<f64>, part: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values[((values.len() - 1) as f64 * part).round() as usize]
}

/// Time from the start to the first frame, with nodes that are down, and with nodes that accept connections and never answer.
pub(crate) fn start() -> Vec<Figure> {
    let silent: Vec<TcpListener> = (0..5).map(|_| TcpListener::bind("127.0.0.1:0").expect("a loopback port")).collect();
    let ports = |listeners: &[TcpListener]| -> String {
        let of = |listener: &TcpListener| listener.local_addr().expect("the listener is bound").to_string();
        listeners.iter().map(of).collect::<Vec<_>>().join(",")
    };
    let silent_ports = ports(&silent);
    let closed: Vec<TcpListener> = (0..5).map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")).collect();
    let closed_ports = ports(&closed);
    drop(closed);
    let first_frame = |ports: &str| {
        let starts = (0..STARTS).map(|_| {
            let mut binary = Binary::open(&["--connect".into(), ports.into()]);
            let started = binary.started;
            (binary.until(FRAME) - started).as_secs_f64() * 1e3
        });
        quantile(starts.collect(), 0.5)
    };
    [("all five nodes down", closed_ports), ("five nodes that hang", silent_ports)]
        .map(|(what, ports)| Figure { what: format!("first frame, {what}"), value: first_frame(&ports), unit: "ms" })
        .into()
}

/// CPU use with five real nodes that have no load.
pub(crate) fn idle() -> Vec<Figure> {
    let (percent, frames) = load_with_real_nodes(&[]);
    vec![
        Figure { what: "idle, 5 real nodes: CPU".into(), value: percent, unit: "%" },
        Figure { what: "idle, 5 real nodes: frames a second".into(), value: frames, unit: "" },
    ]
}

/// The same in slow motion, where heartbeats travel through the picture all the time.
pub(crate) fn picture() -> Vec<Figure> {
    let (percent, frames) = load_with_real_nodes(&["--slow"]);
    vec![
        Figure { what: "slow motion, 5 real nodes: CPU".into(), value: percent, unit: "%" },
        Figure { what: "slow motion, 5 real nodes: between frames".into(), value: 1e3 / frames, unit: "ms" },
    ]
}

/// Returns [`Binary::load`] for five nodes that `up` has started with these options.
fn load_with_real_nodes(options: &[&str]) -> (f64, f64) {
    let binary = Path::new(env!("CARGO_BIN_EXE_raftdeck"));
    assert!(binary.with_file_name("raftdeck-node").exists(), "cargo build --release --workspace comes before this");
    let directory = tempfile::tempdir().expect("a temporary folder");
    let dir = directory.path().display().to_string();
    let call = |arguments: &[&str]| {
        let mut command = Command::new(binary);
        command.args(arguments).args(["--dir", &dir]).env_remove("TMUX").stdin(Stdio::null());
        let output = command.output().expect("the program can be called");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    };
    call(&[&["up", "--nodes", "5", "--bg"], options].concat());
    let mut console = Binary::open(&["--dir".into(), dir.clone()]);
    console.until("LIVE");
    console.watch(LATENCIES_EXPIRED);
    let (percent, frames) = console.load();
    drop(console);
    call(&["down"]);
    (percent, frames)
}

/// CPU use, latency and memory with 5000 events a second, from 5 and from 50 nodes.
pub(crate) fn flood() -> Vec<Figure> {
    [5, 50].into_iter().flat_map(flooded).collect()
}

fn flooded(count: u64) -> Vec<Figure> {
    let nodes = Nodes::start(count, EVENTS_PER_S / count);
    let mut console = Binary::on(&nodes);
    console.until("LIVE");
    console.watch(WARM_UP);
    let (percent, frames) = console.load();
    let presses = (0..PRESSES).map(|_| {
        let shown = console.press_ms("?", "all, esc");
        console.press_ms("\x1b", FRAME);
        shown
    });
    let presses: Vec<f64> = presses.collect();
    let name = format!("{count} nodes, {EVENTS_PER_S} events/s");
    let figure = |what: &str, value, unit| Figure { what: format!("{name}: {what}"), value, unit };
    vec![
        figure("CPU", percent, "%"),
        figure("frames a second", frames, ""),
        figure("key to screen, median", quantile(presses.clone(), 0.5), "ms"),
        figure("key to screen, p95", quantile(presses, 0.95), "ms"),
        figure("memory at the end", resident_mb(console.child.id()), "MB"),
    ]
}
