//! Determines which cluster a command acts on.
//!
//! In order of precedence, we use `--cluster`, `--connect`, `--dir`, `RAFTDECK_CLUSTER`, `RAFTDECK_CONNECT` or
//! `./.raftdeck`. If there is none of these, we fall back to the cluster that is installed on this machine.

use std::{
    path::{Path, PathBuf, absolute},
    time::Duration,
};

use clap::Args;
use raftdeck_shared::{
    certificate::{AUTHORITIES, Files},
    client::{Client, ClusterCredentials, Credentials, Keys, SessionPool},
    cluster::{ClusterFile, NodeEntry, check_address},
    identity::EMPTY_TOKEN,
    ids::GroupId,
    plain::plain,
    wire::MemberAddress,
};

use super::installed;
use crate::{
    caller::Caller,
    failure::{Failure, print_to_stderr},
    launch::directory::{CLUSTER_FILE, ClusterDirectory},
    launch::temporary,
};

/// Timeout for a call to the cluster, including any elections.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The default directory of a local cluster.
pub const DEFAULT_DIR: &str = ".raftdeck";

/// The cluster that a command acts on, and how to reach it.
#[derive(Clone, Debug)]
pub struct Target {
    /// The nodes that we know of before contacting any of them.
    pub members: Vec<Member>,
    /// The cluster file, unless the nodes were given by address.
    pub file: Option<ClusterFile>,
    /// The cluster directory, if the nodes run on this machine. Restarting nodes requires it.
    pub directory: Option<ClusterDirectory>,
    /// The options that select this cluster from any shell, such as `--dir /home/me/.raftdeck`.
    pub flags: Vec<String>,
    /// The single option that locates this cluster. It is set even if the location came from the environment.
    pub location: ClusterArgs,
    pub caller: Caller,
    /// The credentials for connecting to the nodes. They include the cluster id if there is a cluster file.
    pub credentials: ClusterCredentials,
    /// The group that all calls go to, if one was selected.
    pub group: Option<GroupId>,
    /// See [`ClusterArgs::ignores_environment`].
    pub ignores_environment: bool,
    /// Set if no cluster was specified, and we fell back to the one installed on this machine.
    pub fallback: Option<Fallback>,
    /// Sessions left from earlier submits. A submit that reuses one needs no log entry before the job itself.
    pub sessions: SessionPool,
}

/// What a command may do to the installed cluster, if it uses that cluster only because none was named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// Refuse changes, since the operator may simply be in the wrong directory.
    ReadOnly,
    /// Allow changes, since the operator explicitly provided a certificate or a token.
    WithOwnCredentials,
}

/// A node to talk to. If it isn't in a cluster file, we may only know its API address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub name: Option<String>,
    pub id: Option<u64>,
    /// The address for clients and consoles.
    pub api: String,
    /// The address for other nodes.
    pub peer: Option<String>,
}

impl Member {
    /// Creates a member from an address reported by another node.
    pub fn of_address(known: &MemberAddress) -> Member {
        let name = Some(plain(&known.name));
        let peer = Some(plain(&known.peer));
        Member { name, id: Some(known.node), api: plain(&known.api), peer }
    }
}

/// The options that name a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Global options")]
pub struct ClusterArgs {
    /// Cluster file [env: RAFTDECK_CLUSTER]
    #[arg(long, global = true, value_name = "FILE")]
    pub cluster: Option<PathBuf>,
    /// API addresses of some nodes [env: RAFTDECK_CONNECT]
    #[arg(long, global = true, value_name = "HOST:PORT,..", value_delimiter = ',')]
    pub connect: Vec<String>,
    /// Directory of a local cluster created by `up` [default: ./.raftdeck]
    #[arg(long, global = true, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Client certificate, with its key and ca.crt beside it [env: RAFTDECK_CERT] [default: that of --dir or --cluster]
    #[arg(long, global = true, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// CA certificate to trust when using the token in RAFTDECK_TOKEN [env: RAFTDECK_CA] [default: that of --dir or --cluster]
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "cert")]
    pub ca: Option<PathBuf>,
    /// File with a token, instead of RAFTDECK_TOKEN
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "cert")]
    pub token_file: Option<PathBuf>,
    /// Ignore credentials in the environment, because they belong to a different cluster.
    #[arg(skip)]
    pub ignores_environment: bool,
}

/// Where the options or the environment say that the cluster is.
#[derive(Debug, PartialEq, Eq)]
enum Location {
    File(PathBuf),
    Addresses(Vec<String>),
    Directory(PathBuf),
}

impl ClusterArgs {
    /// Returns true if `--cluster` or `--connect` was given. Ignores the environment.
    pub fn names_running_cluster(&self) -> bool {
        self.cluster.is_some() || !self.connect.is_empty()
    }

    /// Returns true if a variable is set but empty, as happens when `$(cat FILE)` fails.
    fn is_empty_var(&self, name: &str) -> bool {
        !self.ignores_environment && std::env::var_os(name).is_some_and(|value| value.is_empty())
    }

    /// Returns true if the options or the environment provide a certificate or a token.
    pub(crate) fn names_credentials(&self) -> bool {
        let is_in_environment =
            self.credential_var("RAFTDECK_CERT").is_some() || self.credential_var("RAFTDECK_TOKEN").is_some();
        self.cert.is_some() || self.token_file.is_some() || is_in_environment
    }

    /// Returns the certificate that the options or the environment name.
    pub fn certificate(&self) -> Option<PathBuf> {
        self.cert.clone().or_else(|| self.credential_var("RAFTDECK_CERT").map(PathBuf::from))
    }

    fn credential_var(&self, name: &str) -> Option<String> {
        if self.ignores_environment { None } else { env_var(name) }
    }

    /// Locates the cluster, in the order of precedence given in the module header.
    fn find(&self, env: &dyn Fn(&str) -> Option<String>) -> Location {
        if let Some(file) = &self.cluster {
            Location::File(file.clone())
        } else if !self.connect.is_empty() {
            Location::Addresses(self.connect.clone())
        } else if let Some(dir) = &self.dir {
            Location::Directory(dir.clone())
        } else if let Some(file) = env("RAFTDECK_CLUSTER") {
            Location::File(file.into())
        } else if let Some(addresses) = env("RAFTDECK_CONNECT") {
            Location::Addresses(addresses.split(',').map(str::to_owned).collect())
        } else {
            Location::Directory(DEFAULT_DIR.into())
        }
    }

    /// Returns the path of the cluster file, for commands that work on files.
    pub fn cluster_file(&self, command: &str) -> Result<PathBuf, Failure> {
        match self.find(&env_var) {
            Location::File(file) => Ok(file),
            Location::Addresses(_) => Err(not_local(command)),
            Location::Directory(dir) => Ok(dir.join(CLUSTER_FILE)),
        }
    }

    /// Returns the cluster directory, for commands that start or stop processes. Ignores the environment.
    pub fn local_dir(&self, command: &str) -> Result<PathBuf, Failure> {
        match self.find(&|_| None) {
            Location::File(file) => Ok(directory_of(&file).ok_or_else(|| not_local(command))?.dir),
            Location::Addresses(_) => Err(not_local(command)),
            Location::Directory(dir) => Ok(dir),
        }
    }
}

impl Target {
    pub fn has_tls(&self) -> bool {
        self.credentials.has_tls()
    }

    /// Finds the cluster given on the command line or in the environment, or else the one installed on this machine.
    pub fn find(cluster_args: &ClusterArgs) -> Result<Target, Failure> {
        if cluster_args.dir.is_none()
            && let Location::Directory(dir) = cluster_args.find(&env_var)
            && !ClusterDirectory::exists(&dir)
            && let Some(file) = installed::cluster_file()?
        {
            return Target::of_installed(file, cluster_args);
        }
        Target::find_named(cluster_args)
    }

    fn of_installed(file: PathBuf, cluster_args: &ClusterArgs) -> Result<Target, Failure> {
        let target = Target::find_named(&ClusterArgs { cluster: Some(file), ..cluster_args.clone() })?;
        let fallback = if cluster_args.names_credentials() { Fallback::WithOwnCredentials } else { Fallback::ReadOnly };
        Ok(Target { fallback: Some(fallback), ..target })
    }

    /// Describes the cluster by its id and its file or directory, or else by its addresses.
    pub fn name(&self) -> String {
        match (&self.file, self.location.cluster.as_ref().or(self.location.dir.as_ref())) {
            (Some(file), Some(path)) => format!("{} ({})", file.cluster_id, absolute_text(path)),
            _ => self.location.connect.join(","),
        }
    }

    pub fn check_changeable(&self) -> Result<(), String> {
        if self.fallback == Some(Fallback::ReadOnly) {
            let advice = "to change it, name it with --cluster, or your credentials with --cert or --token-file";
            return Err(format!(
                "no cluster was named, so the installed cluster {} is read-only; {advice}",
                self.name()
            ));
        }
        Ok(())
    }

    /// Like [`Target::find`], but never uses the installed cluster, so that experiments can't break it by accident.
    pub fn find_named(cluster_args: &ClusterArgs) -> Result<Target, Failure> {
        let mut target = Target::without_certificate(cluster_args)?;
        target.ignores_environment = cluster_args.ignores_environment;
        // There is no option for the token itself, because other users of the machine can see a process's arguments.
        let token = match &cluster_args.token_file {
            Some(path) => {
                target.flags.extend(["--token-file".to_owned(), absolute_text(path)]);
                let token = raftdeck_shared::text_file::read_secret(path);
                Some(token.map_err(|error| format!("{}: {error}", path.display()))?)
            }
            None if cluster_args.cert.is_some() => None,
            None if cluster_args.is_empty_var("RAFTDECK_TOKEN") => return Err(Failure::Usage(EMPTY_TOKEN.into())),
            None => cluster_args.credential_var("RAFTDECK_TOKEN"),
        };
        let mut credentials = target.credentials.unbound().clone();
        if let Some(token) = token {
            let authorities = target.authorities(cluster_args)?;
            credentials = Credentials::with_token(&authorities, &token)?;
            target.flags.extend(["--ca".to_owned(), absolute_text(&authorities)]);
        } else if cluster_args.ca.is_some() {
            return Err(Failure::Usage("--ca needs a token in RAFTDECK_TOKEN or --token-file".into()));
        } else if let Some(path) = cluster_args.certificate() {
            credentials = Credentials::load(&Files::beside(&path));
            target.flags.extend(["--cert".to_owned(), absolute_text(&path)]);
        } else if target.has_tls() && cluster_args.is_empty_var("RAFTDECK_CERT") {
            return Err(Failure::Usage("RAFTDECK_CERT is empty; expected a certificate file, or unset it".into()));
        }
        // Nodes in containers use host names that may not resolve here, and are reached through forwarded ports.
        if let (None, Some((host, _))) = (&target.file, target.members.first().and_then(|m| m.api.rsplit_once(':'))) {
            credentials = credentials.forwarded_by(host.trim_matches(['[', ']']));
        }
        if let Credentials::Unusable(why) = &credentials {
            return Err(why.into());
        }
        target.credentials = match &target.file {
            Some(file) => credentials.for_cluster(&file.cluster_id),
            None => credentials.into(),
        };
        Ok(target)
    }

    /// Returns the file of CA certificates to trust when authenticating with a token.
    fn authorities(&self, cluster_args: &ClusterArgs) -> Result<PathBuf, Failure> {
        let from_environment = cluster_args.credential_var("RAFTDECK_CA");
        if let Some(path) = cluster_args.ca.clone().or(from_environment.map(PathBuf::from)) {
            return Ok(path);
        }
        let Some(tls) = self.file.as_ref().and_then(|file| file.tls.as_ref()) else {
            return Err(Failure::Usage("RAFTDECK_TOKEN needs a cluster with TLS: name its ca.crt with --ca".into()));
        };
        Ok(tls.folder(&cluster_args.cluster_file("a token")?).join(AUTHORITIES))
    }

    /// Locates the cluster and uses its default credentials, ignoring any certificate or token that the user gave.
    fn without_certificate(cluster_args: &ClusterArgs) -> Result<Target, Failure> {
        match cluster_args.find(&env_var) {
            Location::File(path) => {
                let flags = ["--cluster".to_owned(), absolute_text(&path)].into();
                let file = ClusterFile::load(&path)?;
                let credentials = installed::credentials(&file, &path).for_cluster(&file.cluster_id);
                let location = ClusterArgs { cluster: Some(path.clone()), ..ClusterArgs::default() };
                Ok(Target { directory: directory_of(&path), flags, location, credentials, ..Target::of_file(file) })
            }
            Location::Addresses(addresses) => Target::of_addresses(&addresses),
            Location::Directory(dir) if ClusterDirectory::exists(&dir) => {
                Ok(Target::of_directory(&ClusterDirectory::open(&dir)?))
            }
            Location::Directory(dir) => {
                let file = dir.join(CLUSTER_FILE);
                let advice = match temporary::running_demos().is_empty() {
                    true => "start one with `raftdeck up`, or name one with --cluster or --connect",
                    false => "a demo is running: add --demo to reach it, as in `raftdeck --demo status`",
                };
                Err(format!("no cluster: {} does not exist; {advice}", file.display()).into())
            }
        }
    }

    pub fn of_directory(directory: &ClusterDirectory) -> Target {
        let flags = ["--dir".to_owned(), absolute_text(&directory.dir)].into();
        let credentials = directory.credentials.clone().for_cluster(&directory.file.cluster_id);
        let location = ClusterArgs { dir: Some(directory.dir.clone()), ..ClusterArgs::default() };
        Target {
            directory: Some(directory.clone()),
            flags,
            location,
            credentials,
            ..Target::of_file(directory.file.clone())
        }
    }

    /// Reloads a local cluster's directory, since nodes may have joined or a recovery may have changed the cluster id.
    pub fn reloaded(&self) -> Result<Target, Failure> {
        let Some(directory) = &self.directory else { return Ok(self.clone()) };
        let directory = ClusterDirectory::open(&directory.dir)?;
        let credentials = self.credentials.unbound().clone().for_cluster(&directory.file.cluster_id);
        let Target { members, file, directory, .. } = Target::of_directory(&directory);
        Ok(Target { members, file, directory, credentials, ..self.clone() })
    }

    fn of_file(file: ClusterFile) -> Target {
        let member = |node: &NodeEntry| Member {
            name: Some(node.name.clone()),
            id: Some(node.id.0),
            api: node.api.to_string(),
            peer: Some(node.peer.to_string()),
        };
        let members = file.nodes.iter().map(member).collect();
        let credentials = Credentials::None.for_cluster(&file.cluster_id);
        Target {
            members,
            file: Some(file),
            location: ClusterArgs::default(),
            directory: None,
            flags: Vec::new(),
            caller: Caller::default(),
            credentials,
            group: None,
            ignores_environment: false,
            fallback: None,
            sessions: SessionPool::default(),
        }
    }

    /// Creates a target from just the API addresses of some nodes.
    pub fn of_addresses(addresses: &[String]) -> Result<Target, Failure> {
        let mut members: Vec<Member> = Vec::new();
        for text in addresses {
            let api = address(text.trim()).map_err(|message| Failure::Usage(format!("--connect: {message}")))?;
            let member = Member { api, ..Member::default() };
            if !members.contains(&member) {
                members.push(member);
            }
        }
        let apis: Vec<&str> = members.iter().map(|member| member.api.as_str()).collect();
        let flags = ["--connect".to_owned(), apis.join(",")].into();
        let caller = Caller::default();
        let credentials = ClusterCredentials::default();
        Ok(Target {
            members,
            file: None,
            location: ClusterArgs { connect: addresses.to_vec(), ..ClusterArgs::default() },
            directory: None,
            flags,
            caller,
            credentials,
            group: None,
            ignores_environment: false,
            fallback: None,
            sessions: SessionPool::default(),
        })
    }

    pub fn keys(&self) -> Result<Keys, Failure> {
        let keys = self.credentials.keys(self.addresses())?;
        Ok(self.group.map_or_else(|| keys.clone(), |group| keys.in_group(group)))
    }

    /// Returns a client that follows the leader.
    pub fn client(&self) -> Result<Client, Failure> {
        let client = self.credentials.client(self.addresses())?;
        Ok(self.group.map(|group| client.in_group(group)).unwrap_or(client))
    }

    /// Returns a client for interactive commands. It doesn't wait for nodes that are down. On the command line, it
    /// reports whatever else it is waiting for.
    pub fn interactive_client(&self) -> Result<Client, Failure> {
        let client = self.client()?;
        Ok(match self.caller {
            Caller::CommandLine => client.interactive(print_to_stderr),
            Caller::Capturing(_) | Caller::Silent => client.interactive(|_| {}),
        })
    }

    /// Returns the cluster directory, for commands that manage processes. Fails if the cluster isn't local.
    pub fn local(&self, command: &str) -> Result<&ClusterDirectory, Failure> {
        self.directory.as_ref().ok_or_else(|| not_local(command))
    }

    pub fn addresses(&self) -> impl Iterator<Item = String> + '_ {
        self.members.iter().map(|member| member.api.clone())
    }
}

/// Returns an environment variable, treating an empty value as unset.
fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Parses an API address of the form `HOST:PORT`.
pub fn address(text: &str) -> Result<String, String> {
    check_address(text).map(|()| text.to_owned())
}

fn not_local(command: &str) -> Failure {
    Failure::Usage(format!("`{command}` works on nodes of this machine: name their folder with --dir"))
}

/// Returns the cluster directory that contains `file`, if node data next to the file shows that nodes run there.
fn directory_of(file: &Path) -> Option<ClusterDirectory> {
    if file.file_name()? != CLUSTER_FILE {
        return None;
    }
    let dir = file.parent()?;
    let directory = ClusterDirectory::open(if dir.as_os_str().is_empty() { Path::new(".") } else { dir }).ok()?;
    directory.file.nodes.iter().any(|node| directory.dir.join(&node.name).is_dir()).then_some(directory)
}

/// Makes a path absolute, so that it also works from another working directory.
fn absolute_text(path: &Path) -> String {
    absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_take_precedence_over_the_environment() {
        let env = |name: &str| match name {
            "RAFTDECK_CLUSTER" => Some("env.toml".to_owned()),
            _ => Some("h:1,h:2".to_owned()),
        };
        let only_connect = |name: &str| (name == "RAFTDECK_CONNECT").then(|| "h:1,h:2".to_owned());
        let mut cluster_args = ClusterArgs::default();
        assert_eq!(cluster_args.find(&|_| None), Location::Directory(".raftdeck".into()));
        assert_eq!(cluster_args.find(&only_connect), Location::Addresses(vec!["h:1".into(), "h:2".into()]));
        assert_eq!(cluster_args.find(&env), Location::File("env.toml".into()));
        cluster_args.dir = Some("d".into());
        assert_eq!(cluster_args.find(&env), Location::Directory("d".into()));
        cluster_args.connect = vec!["h:3".into()];
        assert_eq!(cluster_args.find(&env), Location::Addresses(vec!["h:3".into()]));
        cluster_args.cluster = Some("c.toml".into());
        assert_eq!(cluster_args.find(&env), Location::File("c.toml".into()));
    }

    #[test]
    fn the_installed_cluster_is_changed_only_if_it_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(CLUSTER_FILE);
        std::fs::write(&path, "cluster_id = 'prod'\n[[nodes]]\nid = 1\napi = '127.0.0.1:1'\npeer = '127.0.0.1:2'")
            .unwrap();
        let bare = ClusterArgs { ignores_environment: true, ..ClusterArgs::default() };
        let refusal = Target::of_installed(path.clone(), &bare).unwrap().check_changeable().unwrap_err();
        assert!(refusal.contains(&format!("prod ({}) is read-only", path.display())), "{refusal}");
        assert_eq!(Target::find(&ClusterArgs { cluster: Some(path), ..bare }).unwrap().check_changeable(), Ok(()));
    }

    #[test]
    fn addresses_are_validated_and_deduplicated() {
        let target = Target::of_addresses(&["localhost:1".into(), " [::1]:2".into(), "localhost:1".into()]).unwrap();
        assert_eq!(target.addresses().collect::<Vec<_>>(), ["localhost:1", "[::1]:2"]);
        for bad in ["", "localhost", "localhost:", ":1", "h:99999", "http://h:1", "h:1/x"] {
            let error = Target::of_addresses(&[bad.to_owned()]).unwrap_err();
            assert_eq!(error, Failure::Usage(format!("--connect: {bad:?} is not HOST:PORT")), "{bad}");
        }
    }
}
