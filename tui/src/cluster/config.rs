//! `config`: shows, compares and changes the settings of the cluster and the addresses of its members.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args};
use raftdeck_control::{
    cluster::{CALL_WITHIN, members},
    commands::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
    failure::Failure,
    text::count,
};
use raftdeck_shared::{
    cluster::{ClusterFile, ClusterSettings, SettingDifference},
    plain::plain,
    wire::{ApplyConfigRequest, GetConfigReply, MemberAddress, SetAddressesRequest},
};
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub struct Show {}

impl Execute for Show {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let (config, settings) = read(context).await?;
        let values = settings.values();
        let addresses = Vec::from_iter(config.members.into_iter().filter_map(|member| member.address));
        let mut lines = vec![match config.version {
            0 => "settings from the leader's file; `raftdeck config apply FILE` sets them for all nodes".to_owned(),
            version => format!("settings from the log, version {version}"),
        }];
        lines.extend(values.iter().map(|(setting, value)| format!("{setting} = {value}")));
        lines.extend(addresses.iter().map(member_line));
        let values =
            Value::from_iter(values.iter().map(|(setting, value)| json!({ "setting": setting, "value": value })));
        let addresses = Value::from_iter(addresses.iter().map(member_json));
        Ok(outcome(&json!({ "version": config.version, "settings": values, "members": addresses }), &lines))
    }
}

#[derive(Debug, Args)]
pub struct Diff {
    /// Cluster file to compare [default: the files with which the nodes run]
    file: Option<PathBuf>,
}

impl Execute for Diff {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let Some(path) = &self.file else { return compare_nodes(context).await };
        let (_, changes) = plan(context, path).await?;
        Ok(changes_outcome(&changes, "would change"))
    }
}

async fn compare_nodes(context: &Context) -> Result<Outcome, Failure> {
    let (config, settings) = read(context).await?;
    let files = config.members.iter().filter_map(|member| member.file.as_ref());
    let handlers: BTreeSet<&String> = files.flat_map(|file| &file.handlers).collect();
    let mut lines = Vec::new();
    let mut differences = Vec::new();
    for member in &config.members {
        let node = member.address.as_ref().map_or("", |address| address.name.as_str());
        let Some(file) = &member.file else {
            context.out.warn(&plain(&format!("{node} is left out: it is down, or runs an older release")));
            continue;
        };
        let mut add = |setting: &str, cluster: &str, file: &str| {
            lines.push(format!("{node}: {setting} is {file} in its file, and {cluster} in the cluster"));
            differences.push(json!({ "node": node, "setting": setting, "cluster": cluster, "file": file }));
        };
        for difference in settings.differences(&ClusterSettings::parse(&file.settings)?) {
            add(&difference.setting, &difference.cluster, &difference.file);
        }
        for handler in handlers.iter().copied().filter(|handler| !file.handlers.contains(handler)) {
            add(&format!("handlers.{handler}"), "set", "unset");
        }
    }
    if lines.is_empty() {
        lines.push("no differences".to_owned());
    }
    Ok(outcome(&json!({ "differences": differences }), &lines))
}

#[derive(Debug, Args)]
pub struct Apply {
    /// Cluster file with the new settings; one that it leaves out gets its default
    file: PathBuf,
}

impl Execute for Apply {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let (request, changes) = plan(context, &self.file).await?;
        context.target()?.client_of_caller()?.apply_config(request, CALL_WITHIN).await?;
        Ok(changes_outcome(&changes, "changed; all nodes follow the settings in the log"))
    }
}

#[derive(Debug, Args)]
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

impl Execute for Address {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.client_of_caller()?;
        let all = client.members(CALL_WITHIN).await?;
        let request = SetAddressesRequest {
            node: members::find(&all, &self.node)?.node,
            peer: self.peer.clone(),
            api: self.api.clone(),
            etcd: self.etcd.clone(),
            http: self.http.clone(),
        };
        let member = client.set_addresses(request, CALL_WITHIN).await?;
        Ok(outcome(&json!({ "members": [member_json(&member)] }), &[member_line(&member)]))
    }
}

async fn read(context: &Context) -> Result<(GetConfigReply, ClusterSettings), Failure> {
    let config = context.target()?.client_of_caller()?.config(CALL_WITHIN).await?;
    let settings = ClusterSettings::parse(&config.settings)?;
    Ok((config, settings))
}

/// Returns the request that applies a file, and what it would change.
async fn plan(context: &Context, path: &Path) -> Result<(ApplyConfigRequest, Vec<SettingDifference>), Failure> {
    let file = ClusterFile::load(path)?;
    let (_, current) = read(context).await?;
    let wanted = ClusterSettings::of(&file, current.retention_scope());
    Ok((ApplyConfigRequest { cluster_id: file.cluster_id, settings: wanted.to_toml() }, current.differences(&wanted)))
}

fn changes_outcome(changes: &[SettingDifference], verdict: &str) -> Outcome {
    let mut lines =
        Vec::from_iter(changes.iter().map(|one| format!("{}: {} -> {}", one.setting, one.cluster, one.file)));
    lines.push(format!("{} {verdict}", count(changes.len(), "setting")));
    outcome(&json!({ "differences": changes }), &lines)
}

fn member_line(member: &MemberAddress) -> String {
    format!("{}: {}", member.name, member.describe_ports())
}

fn member_json(member: &MemberAddress) -> Value {
    json!({ "name": member.name, "peer": member.peer, "api": member.api, "etcd": member.etcd, "http": member.http })
}

fn outcome(json: &Value, lines: &[String]) -> Outcome {
    Outcome::new(json, Vec::from_iter(lines.iter().map(|line| plain(line))).join("\n"))
}
