//! Who is running a command. The caller determines where output goes, and whether the command may use the process's
//! terminal and signals.

use std::{
    fmt::Debug,
    sync::{Arc, Mutex},
};

use raftdeck_cluster::world::submit_step::Step;
use raftdeck_shared::plain::plain;

use crate::failure::print_to_stderr;

#[derive(Clone, Debug, Default)]
pub enum Caller {
    /// The command has the process to itself, including stdin, stdout, stderr and signals.
    #[default]
    CommandLine,
    /// The console or another command captures the output.
    Capturing(Arc<dyn Sink>),
    /// The output is discarded, as in a lesson.
    Silent,
}

impl Caller {
    pub fn is_command_line(&self) -> bool {
        matches!(self, Caller::CommandLine)
    }

    /// Returns the label to attach to injected faults, which consoles show as their origin.
    pub fn label(&self) -> &'static str {
        if self.is_command_line() { "raftdeck command line" } else { "console" }
    }

    /// Tells the console that a step has begun, so that it can report what remains if the command ends early.
    pub fn begin_step(&self, text: String) {
        if let Caller::Capturing(sink) = self {
            sink.progress(text);
        }
    }

    /// Shows a line that is not part of the result, such as a warning. On the command line it goes to stderr.
    pub fn notify(&self, line: &str) {
        match self {
            Caller::CommandLine => print_to_stderr(line),
            Caller::Capturing(sink) => sink.write(format!("{}\n", plain(line)).as_bytes()),
            Caller::Silent => {}
        }
    }
}

/// Receives the output of a command instead of a terminal.
pub trait Sink: Debug + Send + Sync {
    /// Appends output. May block the command until the reader has caught up.
    fn write(&self, bytes: &[u8]);

    /// Replaces the progress line. An empty string removes it.
    fn progress(&self, text: String);

    /// Reports a step of a submit, so that the console can follow the job through the logs.
    fn submit_step(&self, _: Step) {}

    /// Returns the maximum width of tables, if there is one.
    fn columns(&self) -> Option<usize> {
        None
    }
}

/// A sink that keeps all output in memory.
#[derive(Debug, Default)]
pub struct Buffer(Mutex<Vec<u8>>);

impl Buffer {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().expect("no holder panics")).into_owned()
    }
}

impl Sink for Buffer {
    fn write(&self, bytes: &[u8]) {
        self.0.lock().expect("no holder panics").extend_from_slice(bytes);
    }

    fn progress(&self, _: String) {}
}
