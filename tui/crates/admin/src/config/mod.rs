//! `config`: shows, compares and changes the settings of the cluster and the addresses of its members.

mod losses;
mod omitted;
mod size_bound;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args};
use raftdeck_cluster::snapshot::{Snapshot, node_names::find_node};
use raftdeck_shared::{
    cluster::{ClusterFile, ClusterSettings, SettingDifference},
    plain::plain,
    wire::{ApplyConfigRequest, GetConfigReply, MemberAddress, SetAddressesRequest},
};
use raftdeck_text::count;
use serde::Serialize;

use self::size_bound::SizeBound;
use crate::{
    command::{
        ActionKind, Change, Condition, Context, Difference, Execute, Impact, Outcome, Preview, Roles, Statuses, roles,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
};

#[derive(Debug, Args)]
pub struct Show {}

#[derive(Serialize)]
struct ConfigReport<'a> {
    version: u64,
    settings: Vec<Setting<'a>>,
    members: Vec<Addresses<'a>>,
    finished_bytes_per_node: Option<u64>,
    finished_bytes_per_group: Option<u64>,
}

#[derive(Serialize)]
struct Setting<'a> {
    setting: &'a str,
    value: &'a str,
}

impl Execute for Show {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let (config, settings) = read_config(context).await?;
        let values = settings.values();
        let bound = SizeBound::of(&config, &settings.jobs);
        let addresses = Vec::from_iter(config.members.into_iter().filter_map(|member| member.address));
        let mut lines = vec![match config.version {
            0 => {
                "settings from the files of a majority; `raftdeck config apply FILE` sets them for all nodes".to_owned()
            }
            version => format!("settings from the log, version {version}"),
        }];
        lines.extend(values.iter().map(|(setting, value)| format!("{setting} = {value}")));
        lines.push(bound.to_string());
        lines.extend(addresses.iter().map(member_line));
        let report = ConfigReport {
            version: config.version,
            settings: values.iter().map(|(setting, value)| Setting { setting, value }).collect(),
            members: addresses.iter().map(Addresses::of).collect(),
            finished_bytes_per_node: bound.node_bytes,
            finished_bytes_per_group: bound.group_bytes(),
        };
        Ok(outcome(&report, &lines))
    }
}

#[derive(Debug, Args)]
pub struct Diff {
    /// Cluster file to compare [default: the nodes' own files]
    file: Option<PathBuf>,
}

#[derive(Serialize)]
struct Differences<T> {
    differences: Vec<T>,
}

impl Execute for Diff {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let Some(path) = &self.file else { return compare_nodes(context).await };
        let changes = Comparison::read(context, path).await?.changes();
        let mut lines = Vec::from_iter(changes.iter().map(|change| difference(change).to_string()));
        lines.push(format!("{} would change", count(changes.len(), "setting")));
        Ok(outcome(&Differences { differences: changes }, &lines))
    }
}

/// A setting in which the file of a node differs from the cluster.
#[derive(Serialize)]
struct NodeDifference<'a> {
    node: &'a str,
    setting: String,
    cluster: String,
    file: String,
}

/// Compares each node's own cluster file with the cluster's settings.
async fn compare_nodes(context: &Context) -> Result<Outcome, Failure> {
    let (config, settings) = read_config(context).await?;
    let files = config.members.iter().filter_map(|member| member.file.as_ref());
    let handlers: BTreeSet<&String> = files.flat_map(|file| &file.handlers).collect();
    let mut differences = Vec::new();
    for member in &config.members {
        let node = member.address.as_ref().map_or("", |address| address.name.as_str());
        let Some(file) = &member.file else {
            context.out.warn(&plain(&format!("{node} is left out: it is down")));
            continue;
        };
        for SettingDifference { setting, cluster, file, .. } in
            settings.differences(&ClusterSettings::parse(&file.settings)?)
        {
            differences.push(NodeDifference { node, setting, cluster, file });
        }
        // Handlers are defined in each node's file, so report any handler that another node has and this node lacks.
        for handler in handlers.iter().copied().filter(|handler| !file.handlers.contains(handler)) {
            let setting = format!("handlers.{handler}");
            differences.push(NodeDifference { node, setting, cluster: "set".into(), file: "unset".into() });
        }
    }
    let mut lines = Vec::from_iter(differences.iter().map(|NodeDifference { node, setting, cluster, file }| {
        format!("{node}: {setting} is {file} in its file, and {cluster} in the cluster")
    }));
    if lines.is_empty() {
        lines.push("no differences".to_owned());
    }
    Ok(outcome(&Differences { differences }, &lines))
}

#[derive(Clone, Debug, Args)]
pub struct Apply {
    /// Cluster file with the new settings; leaving out a setting that the cluster has needs a confirmation
    file: PathBuf,
}

#[derive(Debug)]
pub struct ApplyFacts {
    comparison: Comparison,
    losses: Vec<String>,
    /// The id of the cluster that we are connected to. Only read if a preview is shown.
    cluster_id: Option<String>,
}

impl Change for Apply {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = ApplyFacts;
    type Plan = Comparison;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let comparison = Comparison::read(context, &self.file).await?;
        let target = context.target()?;
        let losses = losses::warnings(&target, &comparison.current, &comparison.wanted, comparison.groups).await;
        let snapshot = context.for_preview(async { target.snapshot().await }).await?;
        Ok(ApplyFacts { comparison, losses, cluster_id: snapshot.and_then(|snapshot| snapshot.cluster_id()) })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let file = self.file.display();
        let file_cluster_id = &facts.comparison.cluster_id;
        if let Some(found) = &facts.cluster_id
            && found != file_cluster_id
        {
            return Err(format!("{file} is the file of cluster {file_cluster_id}, and this is cluster {found}").into());
        }
        let changes = Vec::from_iter(facts.comparison.changes().iter().map(difference));
        let now = format!("the cluster differs from the file in {}", count(changes.len(), "cluster-wide setting"));
        let after = "all nodes have the cluster-wide settings of this file, whatever their own files say";
        let mut preview = Preview { changes, ..Preview::new(format!("Apply the settings of {file}?"), now, after) };
        preview.warn_of_unnamed(facts.comparison.omitted.iter().map(omitted::describe));
        preview.warnings.extend(facts.losses.clone());
        Ok((facts.comparison.clone(), preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        // If the user confirmed a preview, make sure that neither the settings nor the file have changed since.
        let condition = Condition::if_confirmed(Some(plan.clone()), context);
        condition.check("the settings or the file", Comparison::read(context, &self.file)).await?;
        let changes = plan.changes();
        let request = ApplyConfigRequest { cluster_id: plan.cluster_id, settings: plan.wanted.to_toml() };
        context.target()?.interactive_client()?.apply_config(request, CALL_TIMEOUT).await?;
        let text = format!(
            "{} changed; all nodes follow the settings in the log\n\
             only cluster-wide settings were applied: copy the file to each node, and run `raftdeck reload`",
            count(changes.len(), "setting")
        );
        Ok(Outcome::new(&Differences { differences: changes }, text))
    }
}

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("addresses").required(true).multiple(true)))]
pub struct Address {
    /// Name or id of the member
    node: String,
    /// Set the address for clients
    #[arg(long, value_name = "HOST:PORT", group = "addresses")]
    api: Option<String>,
    /// Set the address for other nodes
    #[arg(long, value_name = "HOST:PORT", group = "addresses")]
    peer: Option<String>,
    /// Set the address for etcd clients; '' removes it
    #[arg(long, value_name = "HOST:PORT", group = "addresses")]
    etcd: Option<String>,
    /// Set the address for jobs over HTTP; '' removes it
    #[arg(long, value_name = "HOST:PORT", group = "addresses")]
    http: Option<String>,
}

#[derive(Serialize)]
struct AddressReport<'a> {
    members: [Addresses<'a>; 1],
}

impl Change for Address {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Vec<MemberAddress>;
    type Plan = SetAddressesRequest;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let config = context.target()?.interactive_client()?.config(CALL_TIMEOUT).await?;
        Ok(config.members.into_iter().filter_map(|member| member.address).collect())
    }

    fn plan(&self, _: &Snapshot, members: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let old = find_node(members, &self.node, |member| member.name.clone(), |member| Some(member.node))?;
        let given_or = |given: &Option<String>, current: &String| given.as_ref().unwrap_or(current).clone();
        let new = MemberAddress {
            api: given_or(&self.api, &old.api),
            peer: given_or(&self.peer, &old.peer),
            etcd: given_or(&self.etcd, &old.etcd),
            http: given_or(&self.http, &old.http),
            ..old.clone()
        };
        let request = SetAddressesRequest {
            node: old.node,
            peer: self.peer.clone(),
            api: self.api.clone(),
            etcd: self.etcd.clone(),
            http: self.http.clone(),
        };
        let prompt = format!("Change the addresses of {}?", old.name);
        Ok((request, Preview::new(prompt, old.describe_ports(), new.describe_ports())))
    }

    async fn apply(&self, request: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let member = context.target()?.interactive_client()?.set_addresses(request, CALL_TIMEOUT).await?;
        Ok(outcome(&AddressReport { members: [Addresses::of(&member)] }, &[member_line(&member)]))
    }
}

async fn read_config(context: &Context) -> Result<(GetConfigReply, ClusterSettings), Failure> {
    let config = context.target()?.interactive_client()?.config(CALL_TIMEOUT).await?;
    let settings = ClusterSettings::parse(&config.settings)?;
    Ok((config, settings))
}

/// The cluster's current settings, and the settings in a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Comparison {
    cluster_id: String,
    groups: usize,
    current: ClusterSettings,
    wanted: ClusterSettings,
    /// The settings that would change only because the file leaves them out.
    omitted: Vec<SettingDifference>,
}

impl Comparison {
    async fn read(context: &Context, path: &Path) -> Result<Comparison, Failure> {
        let file = ClusterFile::load(path)?;
        let (_, current) = read_config(context).await?;
        let wanted = ClusterSettings::of(&file, current.retention_scope());
        let groups = context.target()?.snapshot().await?.group_count();
        file.check_group_count(path, groups)?;
        let omitted = omitted::changes(path, &current, &wanted)?;
        Ok(Comparison { cluster_id: file.cluster_id, groups, current, wanted, omitted })
    }

    fn changes(&self) -> Vec<SettingDifference> {
        self.current.differences(&self.wanted)
    }
}

fn difference(change: &SettingDifference) -> Difference {
    Difference { name: change.setting.clone(), old: Some(change.cluster.clone()), new: Some(change.file.clone()) }
}

fn member_line(member: &MemberAddress) -> String {
    format!("{}: {}", member.name, member.describe_ports())
}

#[derive(Serialize)]
struct Addresses<'a> {
    name: &'a str,
    peer: &'a str,
    api: &'a str,
    etcd: &'a str,
    http: &'a str,
}

impl Addresses<'_> {
    fn of(member: &MemberAddress) -> Addresses<'_> {
        let MemberAddress { name, peer, api, etcd, http, .. } = member;
        Addresses { name, peer, api, etcd, http }
    }
}

fn outcome(report: &impl Serialize, lines: &[String]) -> Outcome {
    Outcome::new(report, Vec::from_iter(lines.iter().map(|line| plain(line))).join("\n"))
}
