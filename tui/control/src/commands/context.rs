//! What a command runs with: its cluster and its output.

use std::sync::{Arc, OnceLock};

use crate::{
    caller::Caller,
    cluster::{ClusterArgs, Target},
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
}

impl Context {
    pub fn of_command_line(cluster_args: ClusterArgs, json: bool, is_change: bool) -> Context {
        Context { cluster_args, out: Out::new(Caller::CommandLine, json), found: Arc::default(), is_change }
    }

    /// Returns the context for a cluster that was found already. Output goes to the caller of the target.
    pub fn of_target(target: &Target, json: bool) -> Context {
        Context {
            cluster_args: target.location.clone(),
            out: Out::new(target.caller.clone(), json),
            found: Arc::new(target.clone().into()),
            is_change: false,
        }
    }

    /// Returns the same context without output.
    pub(super) fn silent(&self) -> Context {
        Context { out: Out::new(Caller::Silent, false), ..self.clone() }
    }

    pub fn target(&self) -> Result<Target, Failure> {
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
