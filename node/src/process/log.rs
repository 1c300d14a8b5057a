//! Sets up logging for the process.

use std::{
    env,
    fs::File,
    io,
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    path::PathBuf,
};

use clap::{Args, ValueEnum};
use raftdeck_platform::telemetry::recent_log::RecentLog;
use tracing::{Level, error};
use tracing_subscriber::{
    Layer as _,
    filter::Targets,
    fmt::writer::{BoxMakeWriter, MakeWriterExt as _},
    prelude::*,
};

use super::{log_sink::Sink, tab};

#[derive(Debug, Args)]
pub(super) struct LogOptions {
    /// Also write the log to this file
    #[arg(long, env = "RAFTDECK_LOG_FILE")]
    log_file: Option<PathBuf>,
    /// Log format
    #[arg(long, env = "RAFTDECK_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    Text,
    /// One JSON object per line
    Json,
}

pub(super) struct Log {
    format: LogFormat,
    sinks: Vec<Sink>,
}

impl Log {
    /// Starts logging to stderr, and to the log file if given. `RUST_LOG` sets the levels, e.g. `info,raftdeck=debug`.
    pub(super) fn start(options: &LogOptions) -> anyhow::Result<Log> {
        let format = options.log_format;
        let filter = env::var("RUST_LOG").ok().and_then(|levels| levels.parse::<Targets>().ok());
        let filter = filter.unwrap_or_else(|| "info,h2=warn,tonic=warn".parse().expect("a valid filter"));
        let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let is_journal = is_journal(&stderr);
        let stderr = Sink::new(stderr, is_journal);
        let mut sinks = vec![stderr.clone()];
        // Every record goes to the in-memory recent log, to the log file if any, and to stderr or the terminal display.
        let mut writer = BoxMakeWriter::new(RecentLog::default);
        if let Some(path) = &options.log_file {
            let open = File::options().create(true).append(true).open(path);
            let file = Sink::new(open.map_err(|error| anyhow::anyhow!("log file {}: {error}", path.display()))?, false);
            sinks.push(file.clone());
            writer = BoxMakeWriter::new(writer.and(file));
        }
        let is_tab = format == LogFormat::Text && tab::open(options.log_file.as_deref());
        let stderr = if is_tab { BoxMakeWriter::new(tab::Lines::default) } else { BoxMakeWriter::new(stderr) };
        let log = tracing_subscriber::fmt::layer().with_ansi(false).with_target(false).with_writer(writer.and(stderr));
        let log = if format == LogFormat::Json { log.json().boxed() } else { log.boxed() };
        tracing_subscriber::registry().with(filter).with(log).init();
        // Log panics, and flush the queued records before the process exits.
        let panic_sinks = sinks.clone();
        std::panic::set_hook(Box::new(move |panic| {
            error!("{panic}");
            panic_sinks.iter().for_each(Sink::drain);
        }));
        Ok(Log { format, sinks })
    }

    /// Logs the fatal error, if any, and flushes queued records. Returns the exit status.
    pub(super) fn finish(&self, ended: &anyhow::Result<()>) -> i32 {
        tab::close();
        match (ended, self.format) {
            (Ok(()), _) => {}
            (Err(error), LogFormat::Json) => error!("{error}"),
            (Err(error), LogFormat::Text) => {
                let line = format!("error: {error}\n");
                self.sinks.iter().for_each(|sink| sink.record(Level::ERROR, line.as_bytes()));
            }
        }
        self.sinks.iter().for_each(Sink::drain);
        ended.is_err().into()
    }
}

/// A panic skips [`Log::finish`], but its message must still reach the tab.
impl Drop for Log {
    fn drop(&mut self) {
        tab::close();
    }
}

/// Returns whether stderr is the systemd journal. `JOURNAL_STREAM` is inherited even if stderr has been redirected, so
/// we compare its device and inode with those of stderr.
fn is_journal(stderr: &File) -> bool {
    let Ok(file) = stderr.metadata() else { return false };
    env::var("JOURNAL_STREAM").is_ok_and(|stream| stream == format!("{}:{}", file.dev(), file.ino()))
}
