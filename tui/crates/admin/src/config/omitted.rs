//! Finds the settings that a file changes by leaving them out, rather than by naming a new value.

use std::path::Path;

use raftdeck_shared::{
    cluster::{ClusterSettings, SettingDifference},
    text_file,
};
use toml::{Table, Value};

use crate::failure::Failure;

/// `wanted` holds the settings of the file at `path`, with defaults for those that it leaves out.
pub(super) fn changes(
    path: &Path,
    current: &ClusterSettings,
    wanted: &ClusterSettings,
) -> Result<Vec<SettingDifference>, Failure> {
    let text = text_file::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    changes_of(&text.parse()?, current, wanted)
}

fn changes_of(
    file: &Table,
    current: &ClusterSettings,
    wanted: &ClusterSettings,
) -> Result<Vec<SettingDifference>, Failure> {
    let mut named = current.to_toml().parse()?;
    copy_named(file, &wanted.to_toml().parse()?, &mut named);
    Ok(ClusterSettings::parse(&named.to_string())?.differences(wanted))
}

/// Copies those values from `wanted` to `target` whose keys are in `file`.
fn copy_named(file: &Table, wanted: &Table, target: &mut Table) {
    for (key, value) in wanted {
        match (file.get(key), value, target.get_mut(key)) {
            (None, ..) => {}
            (Some(Value::Table(file)), Value::Table(wanted), Some(Value::Table(target))) => {
                copy_named(file, wanted, target);
            }
            (Some(_), ..) => drop(target.insert(key.clone(), value.clone())),
        }
    }
}

pub(super) fn describe(SettingDifference { setting, cluster, file, .. }: &SettingDifference) -> String {
    format!("leaving out {setting} changes it from {cluster} to {file}")
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::cluster::{ClusterFile, RetentionScope};

    use super::*;

    fn omitted(current: &str, file: &str) -> Vec<String> {
        let [current, wanted] = [current, file].map(|text| {
            let file = ClusterFile::from_toml_unchecked(&format!("cluster_id = 'c'\nnodes = []\n{text}")).unwrap();
            ClusterSettings::of(&file, RetentionScope::Cluster)
        });
        let changes = changes_of(&file.parse().unwrap(), &current, &wanted).unwrap();
        changes.into_iter().map(|change| change.setting).collect()
    }

    #[test]
    fn a_value_that_the_file_names_is_not_omitted_even_if_it_is_the_default() {
        let current = "[jobs]\nkeep_finished_days = 30";
        assert_eq!(omitted(current, ""), ["jobs.keep_finished_days"]);
        assert!(omitted(current, "[jobs]\nkeep_finished_days = 7").is_empty());
        assert!(omitted("", "[jobs.queues.mail]\nkeep_finished = 5").is_empty());
    }

    #[test]
    fn a_queue_that_follows_a_named_value_is_not_omitted() {
        let queue = "[jobs.queues.'shop.celery']\nkeep_finished = 5";
        assert!(omitted(queue, &format!("[jobs]\nkeep_finished_days = 1\n{queue}")).is_empty());
        let other = "[jobs.queues.'shop.celery']\nkeep_finished_days = 1";
        assert_eq!(omitted(queue, other), ["jobs.queues.shop.celery.keep_finished"]);
    }
}
