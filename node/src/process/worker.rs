//! `raftdeck-node worker`: runs only the executor, using a worker's credentials.

use std::{
    env,
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Error, anyhow, bail};
use clap::Args;
use raftdeck_executor::{Executor, Unavailable};
use raftdeck_shared::{
    certificate::{AUTHORITIES, Certificate, Files},
    client::Credentials,
    cluster::{ClusterFile, ExecutorSettings, check_name},
    identity::EMPTY_TOKEN,
    system, task,
};
use tokio::{sync::watch, time::timeout};
use tracing::{info, warn};

use super::{log::LogOptions, reload_socket, service_manager, signals};
use crate::reload::{FileSource, Reloader};

const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(60);

/// Time allowed for returning unfinished jobs after the drain period.
const RELEASE_JOBS_TIMEOUT: Duration = Duration::from_secs(10);

/// Label names, each with its concurrency limit.
type Labels = Vec<(String, u32)>;

#[derive(Debug, Args)]
pub(super) struct Worker {
    /// Cluster file with the node addresses and the handlers to run
    #[arg(long, env = "RAFTDECK_CLUSTER")]
    cluster: PathBuf,
    /// Create the working directories of running jobs in this directory
    #[arg(long, env = "RAFTDECK_DATA")]
    data: PathBuf,
    /// Register under this name, which no other worker or node may have [default: the host name and .worker]
    #[arg(long, env = "RAFTDECK_WORKER_NAME")]
    name: Option<String>,
    /// Client certificate, with its key and ca.crt beside it [default: the token in RAFTDECK_TOKEN, or client.worker.crt]
    #[arg(long, env = "RAFTDECK_CERT")]
    cert: Option<PathBuf>,
    /// Run at most this many jobs at a time
    #[arg(long, env = "RAFTDECK_WORKER_CONCURRENCY", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1024))]
    concurrency: u32,
    /// Also run jobs that need this label, at most N at a time; without N or with 0, there is no limit
    #[arg(long = "label", env = "RAFTDECK_WORKER_LABELS", value_name = "NAME[=N],..", value_parser = labels)]
    labels: Vec<Labels>,
    #[command(flatten)]
    pub(super) log: LogOptions,
}

impl Worker {
    pub(super) async fn run(&self) -> anyhow::Result<()> {
        let source = FileSource { path: self.cluster.clone(), ..FileSource::default() };
        let stop = signals::listen(Arc::clone(&source.reload))?;
        let file = Arc::new(source.load()?);
        let name = self.name.clone().unwrap_or_else(default_name);
        check_name("worker name", &name).map_err(Error::msg)?;
        let _lock = lock(&self.data, &name)?;
        let current = watch::Sender::new(Arc::clone(&file));
        let credentials = self.credentials(&file, current.subscribe()).map_err(Error::msg)?;
        let client =
            credentials.for_cluster(&file.cluster_id).client(file.nodes.iter().map(|node| node.api.to_string()))?;
        let executor = Executor {
            name: name.clone(),
            labels: self.labels.iter().flatten().cloned().collect(),
            queues: Vec::new(),
            registers: true,
            client: Arc::new(client),
            settings: ExecutorSettings { concurrency: self.concurrency, ..file.executor },
            file: current.subscribe(),
            may_claim: watch::channel(true).1,
            scratch: std::path::absolute(&self.data)?.join(format!("{name}.work")),
            running: Arc::default(),
            unavailable: watch::Sender::default(),
            on_stop: None,
        };
        task::spawn(log_unavailable(executor.unavailable.subscribe()));
        let reloader = Reloader::new(source, current, None, None);
        reload_socket::listen(Arc::clone(&reloader));
        task::spawn(reloader.follow_signals());
        task::spawn(announce_stop(stop.clone(), Duration::from_millis(file.executor.drain_ms)));
        task::spawn(service_manager::feed_watchdog(Arc::default()));
        service_manager::notify("READY=1");
        info!("worker {name} is up: {} jobs at a time, pid {}", self.concurrency, std::process::id());
        Ok(executor.run(stop).await?)
    }

    /// Picks the credentials: `--cert` if given, otherwise `RAFTDECK_TOKEN`, otherwise the default worker certificate.
    fn credentials(
        &self,
        file: &ClusterFile,
        reloads: watch::Receiver<Arc<ClusterFile>>,
    ) -> Result<Credentials, String> {
        let token = env::var("RAFTDECK_TOKEN").ok();
        let files = match (&self.cert, &file.tls, token) {
            (Some(certificate), _, _) => Files::beside(certificate),
            (None, _, Some(token)) if token.is_empty() => return Err(EMPTY_TOKEN.into()),
            (None, Some(tls), Some(token)) => {
                let authorities = tls.certificates.join(AUTHORITIES);
                return keep_renewed(move || Credentials::with_token(&authorities, token.trim()), reloads);
            }
            (None, Some(tls), None) => Files::of_client(&tls.certificates, "worker"),
            (None, None, Some(_)) => return Err("RAFTDECK_TOKEN needs a cluster file with [tls]".into()),
            (None, None, None) => return Ok(Credentials::None),
        };
        keep_renewed(move || Ok(Credentials::new(&Certificate::load(&files)?)), reloads)
    }
}

/// Parses a list such as `gpu=2,ssd`. An empty string, e.g. from an unset variable, yields no labels.
fn labels(list: &str) -> Result<Labels, String> {
    let label = |item: &str| {
        let (name, limit) = item.split_once('=').unwrap_or((item, "0"));
        check_name("label", name)?;
        let limit = limit
            .parse()
            .map_err(|_| format!("label {name}: expected a limit from 0 to {}, got {limit:?}", u32::MAX))?;
        Ok((name.to_owned(), limit))
    };
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(label).collect()
}

/// Returns the host name plus `.worker`. The suffix avoids a clash with a node that is named after the host.
fn default_name() -> String {
    format!("{:.57}.worker", system::host_name())
}

/// Takes a lock on the worker's name. A second worker with the same name would delete our running jobs' directories.
fn lock(data: &Path, name: &str) -> anyhow::Result<File> {
    let path = data.join(format!("{name}.lock"));
    let file = fs::create_dir_all(data).and_then(|()| File::create(&path));
    let file = file.map_err(|error| anyhow!("{}: {error}", data.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!("worker {name} runs already; give this one another --name"),
        Err(TryLockError::Error(error)) => bail!("{}: {error}", path.display()),
    }
}

/// Loads the credentials, and spawns a task that re-reads them periodically and on every reload.
fn keep_renewed(
    load: impl Fn() -> Result<Credentials, String> + Clone + Send + 'static,
    mut reloads: watch::Receiver<Arc<ClusterFile>>,
) -> Result<Credentials, String> {
    let credentials = load()?;
    let in_use = credentials.clone();
    task::spawn(async move {
        // Wake up on a reload or after the interval. Stop once the reloader is gone.
        while !matches!(timeout(CERTIFICATE_INTERVAL, reloads.changed()).await, Ok(Err(_))) {
            match task::spawn_blocking(load.clone()).await {
                Ok(Ok(new)) => in_use.replace_tls(&new),
                Ok(Err(why)) => warn!("the certificate cannot be used; the old one stays: {why}"),
                Err(_) => return,
            }
        }
    });
    Ok(credentials)
}

async fn log_unavailable(mut unavailable: watch::Receiver<Unavailable>) {
    while unavailable.changed().await.is_ok() {
        for (name, why) in &*unavailable.borrow_and_update() {
            warn!("cannot run handler {name}: {why}");
        }
    }
}

async fn announce_stop(mut stop: watch::Receiver<bool>, drain: Duration) {
    drop(stop.wait_for(|stop| *stop).await);
    info!("the worker stops; running jobs have {} ms to finish", drain.as_millis());
    service_manager::stopping(drain + RELEASE_JOBS_TIMEOUT);
}
