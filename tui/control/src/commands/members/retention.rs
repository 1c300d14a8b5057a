//! Keeps a change of members from giving the majority to cluster files with other rules for finished jobs.

use std::time::Duration;

use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::{ClusterSettings, SettingDifference},
    wire::MemberConfig,
};
use tonic::Code;

use crate::failure::Failure;

#[derive(Clone, Copy, Debug)]
pub(super) enum MemberChange {
    Add,
    Remove(u64),
}

pub(super) async fn check(client: &Client, change: MemberChange, timeout: Duration) -> Result<(), Failure> {
    let mut config = match client.config(timeout).await {
        Err(ClientError::Refused { code: Code::Unimplemented, .. }) => return Ok(()),
        // After a `config apply`, files change nothing.
        Ok(config) if config.version > 0 => return Ok(()),
        config => config?,
    };
    let Ok(logged) = ClusterSettings::parse(&config.settings) else { return Ok(()) };
    // An agreement of the present members may still be on its way into the log.
    let present = known_files(&config.members);
    let now = ClusterSettings::agreed(&Vec::from_iter(&present), config.members.len(), Some(&logged)).unwrap_or(logged);
    match change {
        MemberChange::Add => config.members.push(MemberConfig::default()),
        MemberChange::Remove(node) => {
            config.members.retain(|member| member.address.as_ref().is_none_or(|own| own.node != node));
        }
    }
    match possible_change(&now, &known_files(&config.members), config.members.len()) {
        Some(SettingDifference { setting, cluster, file, .. }) => Err(format!(
            "the new majority of cluster files could change {setting} from {cluster} to {file}; \
             first correct the files that differ and reload, or run `raftdeck config apply`"
        )
        .into()),
        None => Ok(()),
    }
}

fn known_files(members: &[MemberConfig]) -> Vec<ClusterSettings> {
    members.iter().filter_map(|member| ClusterSettings::parse(&member.file.as_ref()?.settings).ok()).collect()
}

/// The file of a member that is new or down may be a copy of any known one.
fn possible_change(now: &ClusterSettings, known: &[ClusterSettings], members: usize) -> Option<SettingDifference> {
    known.iter().find_map(|copied| {
        let mut files = Vec::from_iter(known);
        files.resize(members, copied);
        let after = ClusterSettings::agreed(&files, members, Some(now))?;
        now.differences(&after).into_iter().find(|change| change.setting.contains("keep_finished"))
    })
}
