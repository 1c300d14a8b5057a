//! What a command runs with: its cluster and its output.

use crate::{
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
    known: Option<Target>,
}

impl Context {
    pub fn of_command_line(cluster_args: ClusterArgs, json: bool) -> Context {
        Context { cluster_args, out: Out::new(Default::default(), json), known: None }
    }

    /// Returns the context for a cluster that was found already. Output goes to the caller of the target.
    pub fn of_target(target: &Target, json: bool) -> Context {
        Context {
            cluster_args: target.location.clone(),
            out: Out::new(target.caller.clone(), json),
            known: Some(target.clone()),
        }
    }

    pub fn target(&self) -> Result<Target, Failure> {
        match &self.known {
            Some(target) => Ok(target.clone()),
            None => Target::find(&self.cluster_args),
        }
    }
}
