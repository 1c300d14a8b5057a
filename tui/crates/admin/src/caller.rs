//! Who runs a command. This decides where its output goes, and whether it may use the terminal and the signals of the process.

use std::{
    fmt::Debug,
    sync::{Arc, Mutex},
};

use raftdeck_cluster::world::submit_step::Step;
use raftdeck_shared::plain::plain;

use crate::failure::print_to_stderr;

#[derive(Clone, Debug, Default)]
pub enum Caller {
    /// The command owns the process, with its stdin, stdout, stderr and signals.
    #[default]
    CommandLine,
    /// The console, or another command, takes the output.
    Capturing(Arc<dyn Sink>),
    /// Nobody reads the output, as in a lesson.
    Silent,
}

impl Caller {
    pub fn is_command_line(&self) -> bool {
        matches!(self, Caller::CommandLine)
    }

    /// The label of a fault, which every console shows.
    pub fn label(&self) -> &'static str {
        if self.is_command_line() { "raftdeck command line" } else { "console" }
    }

    /// Tells the console which step has begun, so that it can say what is left if it ends early.
    pub fn begin_step(&self, text: String) {
        if let Caller::Capturing(sink) = self {
            sink.progress(text);
        }
    }

    /// Shows a line that is no part of the result, such as a warning. The command line prints it to stderr.
    pub fn tell(&self, line: &str) {
        match self {
            Caller::CommandLine => print_to_stderr(line),
            Caller::Capturing(sink) => sink.write(format!("{}\n", plain(line)).as_bytes()),
            Caller::Silent => {}
        }
    }
}

/// Takes the output of a command in place of a terminal.
pub trait Sink: Debug + Send + Sync {
    /// Appends output. It may block the command until the reader has caught up.
    fn write(&self, bytes: &[u8]);

    /// Replaces the line that says how far the command is. An empty text removes it.
    fn progress(&self, text: String);

    /// Takes a step of a submit, to follow its job through the logs.
    fn submit_step(&self, _: Step) {}

    /// The width that tables have to fit, if there is one.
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
