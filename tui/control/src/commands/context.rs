//! What a command runs with: its cluster and its output.

use std::sync::{Arc, OnceLock};

use crate::{
    caller::Caller,
    cluster::{ClusterArgs, Target, other_cluster},
    failure::Failure,
    out::Out,
};

#[derive(Clone, Debug)]
pub struct Context {
    /// The options that name the cluster, for a command that works on its files.
    pub cluster_args: ClusterArgs,
    pub out: Out,
    /// The command line looks for the cluster only on demand, because some commands need none.
    found: Arc<OnceLock<Target>>,
    /// The command line is about to change that cluster.
    is_change: bool,
    /// Another cluster answers at the addresses of the cluster file.
    refusal: Option<String>,
}

impl Context {
    pub fn of_command_line(cluster_args: ClusterArgs, json: bool, is_change: bool) -> Context {
        Context {
            cluster_args,
            out: Out::new(Caller::CommandLine, json),
            found: Arc::default(),
            is_change,
            refusal: None,
        }
    }

    /// Returns the context for a cluster that was found already. Output goes to the caller of the target.
    pub fn of_target(target: &Target, json: bool) -> Context {
        Context {
            cluster_args: target.location.clone(),
            out: Out::new(target.caller.clone(), json),
            found: Arc::new(target.clone().into()),
            is_change: false,
            refusal: None,
        }
    }

    /// Returns the same context without output.
    pub(super) fn silent(&self) -> Context {
        Context { out: Out::new(Caller::Silent, false), ..self.clone() }
    }

    /// Returns the context for a change. It gives no target if the change could reach another cluster.
    pub(super) async fn checked(&self) -> Context {
        let target = match self.found.get() {
            Some(target) => Some(target.clone()),
            // A pipe can be read only once.
            None if self.cluster_args.cluster.as_ref().is_some_and(|path| !path.is_file()) => None,
            None => Target::without_certificate(&self.cluster_args).ok(),
        };
        let Some(file) = target.and_then(|target| target.file) else { return self.clone() };
        Context { refusal: Box::pin(other_cluster::find(&file)).await, ..self.clone() }
    }

    pub fn target(&self) -> Result<Target, Failure> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone().into());
        }
        let target = match self.found.get() {
            Some(target) => target,
            None => {
                let target = self.find()?;
                self.found.get_or_init(|| target)
            }
        };
        Ok(Target { caller: self.out.caller.clone(), ..target.clone() })
    }

    fn find(&self) -> Result<Target, Failure> {
        let target = Target::find(&self.cluster_args)?;
        if self.is_change {
            target.check_changeable()?;
        }
        if target.fallback.is_some() {
            Caller::CommandLine.tell(&format!("using the installed cluster {}", target.name()));
        }
        Ok(target)
    }

    /// Names the cluster, if the command has asked for it.
    pub fn cluster_name(&self) -> Option<String> {
        self.found.get().map(Target::name)
    }
}
