//! The settings that belong to the whole cluster rather than to one machine. They decide when nodes delete, refuse or
//! move data.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{ClusterFile, JobSettings, KeySettings, QueueSettings, RetentionScope};

/// The part of a cluster file that `config apply` writes to the log. It is stored as TOML, so new fields need a
/// default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ClusterSettings {
    pub jobs: JobSettings,
    keys: Keys,
    groups: Groups,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    keep_changes: u64,
    keep_for_s: u32,
    store_mb: u64,
    celery_percent: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Groups {
    replace_after_s: u32,
}

/// A setting that has one value in the cluster and another in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SettingDifference {
    pub setting: String,
    pub cluster: String,
    pub file: String,
}

/// A vote on the settings among the members' files. See [`ClusterSettings::agreed`].
struct Vote<'a> {
    files: &'a [&'a ClusterSettings],
    /// See [`ClusterSettings::agreed_by_edit`].
    unedited: &'a [&'a ClusterSettings],
    majority: usize,
    current: Option<&'a ClusterSettings>,
}

impl Vote<'_> {
    /// Returns the value of a setting that has a majority, or else its current value, if there is one.
    fn decided<T: PartialEq>(&self, value_of: impl Fn(&ClusterSettings) -> T) -> Option<T> {
        let count =
            |files: &[&ClusterSettings], value: &T| files.iter().filter(|file| value_of(file) == *value).count();
        // A value needs a majority, and at least one of its votes must come from an edited file.
        let wins = |value: &T| {
            let votes = count(self.files, value);
            votes >= self.majority && votes > count(self.unedited, value)
        };
        let majority_value = self.files.iter().map(|file| value_of(file)).find(wins);
        majority_value.or_else(|| self.current.map(&value_of))
    }

    /// Like `decided`, but falls back to the largest value in any file.
    fn decided_or_largest<T: Ord>(&self, value_of: fn(&ClusterSettings) -> T) -> T {
        let largest = || self.files.iter().map(|file| value_of(file)).max();
        self.decided(value_of).or_else(largest).expect("a majority is not empty")
    }
}

/// Returns the largest of some limits. An unset one may mean no limit, so it beats any number.
fn largest_limit<T: Ord + Default>(mut limits: impl Iterator<Item = Option<T>>) -> Option<T> {
    limits.try_fold(T::default(), |largest, limit| Some(limit?.max(largest)))
}

impl JobSettings {
    /// Returns a queue's retention as (jobs, days), falling back to the general settings.
    fn queue_retention(&self, name: &str) -> (u64, u32) {
        let own = self.queues.get(name).copied().unwrap_or_default();
        (own.keep_finished.unwrap_or(self.keep_finished), own.keep_finished_days.unwrap_or(self.keep_finished_days))
    }

    /// Returns after how many days a queue's failed jobs are deleted, or `None` if they stay.
    #[must_use]
    pub fn failed_days_of(&self, queue: &str) -> Option<u32> {
        self.queues.get(queue).and_then(|own| own.keep_failed_days).or(self.keep_failed_days)
    }
}

impl ClusterSettings {
    /// Extracts the settings from a cluster file. `scope` is the default for `keep_finished_per`.
    #[must_use]
    pub fn of(file: &ClusterFile, scope: RetentionScope) -> ClusterSettings {
        let KeySettings { keep_changes, keep_for_s, store_mb, celery_percent, .. } = file.keys;
        let mut jobs = file.jobs.clone();
        jobs.keep_finished_per.get_or_insert(scope);
        ClusterSettings {
            jobs,
            keys: Keys { keep_changes, keep_for_s, store_mb, celery_percent },
            groups: Groups { replace_after_s: file.groups.replace_after_s },
        }
    }

    /// Parses the output of [`ClusterSettings::to_toml`].
    ///
    /// # Errors
    /// A setting is unknown, missing or out of range.
    pub fn parse(text: &str) -> Result<ClusterSettings, String> {
        let settings =
            toml::from_str::<ClusterSettings>(text).map_err(|error| error.message().trim().replace('\n', ", "))?;
        settings.laid_over(&ClusterFile::default()).mistake_in_settings().map_or(Ok(settings), Err)
    }

    #[must_use]
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("settings have no value that TOML cannot hold")
    }

    /// Returns a copy of `file` with these settings replacing its own.
    #[must_use]
    pub fn laid_over(&self, file: &ClusterFile) -> ClusterFile {
        let Keys { keep_changes, keep_for_s, store_mb, celery_percent } = self.keys;
        let mut file = file.clone();
        file.jobs.clone_from(&self.jobs);
        file.keys = KeySettings { keep_changes, keep_for_s, store_mb, celery_percent, ..file.keys };
        file.groups.replace_after_s = self.groups.replace_after_s;
        file
    }

    #[must_use]
    pub fn retention_scope(&self) -> RetentionScope {
        self.jobs.keep_finished_per.unwrap_or(RetentionScope::Cluster)
    }

    /// Lists the values by their full names, such as `jobs.keep_finished`. Values that a queue inherits are included.
    #[must_use]
    pub fn values(&self) -> BTreeMap<String, String> {
        let ClusterSettings { jobs, keys, groups } = self;
        let scope = if self.retention_scope() == RetentionScope::Group { "group" } else { "cluster" };
        let general = [
            ("jobs.keep_finished", jobs.keep_finished.to_string()),
            ("jobs.keep_finished_days", jobs.keep_finished_days.to_string()),
            ("jobs.keep_finished_per", scope.to_owned()),
            ("keys.keep_changes", keys.keep_changes.to_string()),
            ("keys.keep_for_s", keys.keep_for_s.to_string()),
            ("keys.store_mb", keys.store_mb.to_string()),
            ("keys.celery_percent", keys.celery_percent.to_string()),
            ("groups.replace_after_s", groups.replace_after_s.to_string()),
        ];
        let mut values = BTreeMap::from(general.map(|(name, value)| (name.to_owned(), value)));
        if let Some(mb) = jobs.keep_finished_mb {
            values.insert("jobs.keep_finished_mb".to_owned(), mb.to_string());
        }
        if let Some(days) = jobs.keep_failed_days {
            values.insert("jobs.keep_failed_days".to_owned(), days.to_string());
        }
        for name in jobs.queues.keys() {
            if let Some(days) = jobs.failed_days_of(name) {
                values.insert(format!("jobs.queues.{name}.keep_failed_days"), days.to_string());
            }
            let (count, days) = jobs.queue_retention(name);
            values.insert(format!("jobs.queues.{name}.keep_finished"), count.to_string());
            values.insert(format!("jobs.queues.{name}.keep_finished_days"), days.to_string());
        }
        values
    }

    /// For each setting, picks the value that a majority of the `voters` have in their files. If no value has a
    /// majority, keeps the `current` value, or failing that picks the value that retains the most data. Returns `None`
    /// if there are too few `files` to form a majority.
    #[doc(hidden)]
    #[must_use]
    pub fn agreed(
        files: &[&ClusterSettings],
        voters: usize,
        current: Option<&ClusterSettings>,
    ) -> Option<ClusterSettings> {
        ClusterSettings::agreed_by_edit(files, &[], voters, current)
    }

    /// Like [`ClusterSettings::agreed`], but a value only wins if at least one file was edited to have it. `unedited`
    /// holds, for some of the `files`, the values that do not count as edits.
    #[doc(hidden)]
    #[must_use]
    pub fn agreed_by_edit(
        files: &[&ClusterSettings],
        unedited: &[&ClusterSettings],
        voters: usize,
        current: Option<&ClusterSettings>,
    ) -> Option<ClusterSettings> {
        let vote = Vote { files, unedited, majority: voters / 2 + 1, current };
        if files.len() < vote.majority {
            return None;
        }
        let mut queues = BTreeMap::new();
        for name in
            files.iter().copied().chain(current).flat_map(|file| file.jobs.queues.keys()).collect::<BTreeSet<_>>()
        {
            let rule = |file: &ClusterSettings| file.jobs.queues.get(name).copied();
            let most_generous = || {
                Some(QueueSettings {
                    keep_finished: files.iter().map(|file| file.jobs.queue_retention(name).0).max(),
                    keep_finished_days: files.iter().map(|file| file.jobs.queue_retention(name).1).max(),
                    keep_failed_days: largest_limit(files.iter().map(|file| file.jobs.failed_days_of(name))),
                })
            };
            if let Some(rule) = vote.decided(rule).unwrap_or_else(most_generous) {
                queues.insert(name.clone(), rule);
            }
        }
        let largest_size = || largest_limit(files.iter().map(|file| file.jobs.keep_finished_mb));
        let most_failed_days = || largest_limit(files.iter().map(|file| file.jobs.keep_failed_days));
        Some(ClusterSettings {
            jobs: JobSettings {
                keep_finished: vote.decided_or_largest(|file| file.jobs.keep_finished),
                keep_finished_per: vote.decided(ClusterSettings::retention_scope).or(Some(RetentionScope::Group)),
                keep_finished_days: vote.decided_or_largest(|file| file.jobs.keep_finished_days),
                keep_finished_mb: vote.decided(|file| file.jobs.keep_finished_mb).unwrap_or_else(largest_size),
                keep_failed_days: vote.decided(|file| file.jobs.keep_failed_days).unwrap_or_else(most_failed_days),
                queues,
            },
            keys: Keys {
                keep_changes: vote.decided_or_largest(|file| file.keys.keep_changes),
                keep_for_s: vote.decided_or_largest(|file| file.keys.keep_for_s),
                store_mb: vote.decided_or_largest(|file| file.keys.store_mb),
                celery_percent: vote.decided_or_largest(|file| file.keys.celery_percent),
            },
            groups: Groups { replace_after_s: vote.decided_or_largest(|file| file.groups.replace_after_s) },
        })
    }

    /// Lists the differences between the cluster's settings and a file's.
    #[must_use]
    pub fn differences(&self, file: &ClusterSettings) -> Vec<SettingDifference> {
        let cluster_values = self.values();
        let file_values = file.values();
        let shown = |value: Option<&String>| value.map_or("unset", String::as_str).to_owned();
        let names: BTreeSet<&String> = cluster_values.keys().chain(file_values.keys()).collect();
        let all = names.into_iter().map(|name| SettingDifference {
            setting: name.clone(),
            cluster: shown(cluster_values.get(name)),
            file: shown(file_values.get(name)),
        });
        all.filter(|values| values.cluster != values.file).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::cluster::QueueSettings;

    fn defaults() -> ClusterSettings {
        ClusterSettings::of(&ClusterFile::default(), RetentionScope::Cluster)
    }

    #[test]
    fn settings_have_the_limits_of_the_file_and_cannot_define_a_program() {
        let text = defaults().to_toml();
        let refusal = |text: &str| ClusterSettings::parse(text).unwrap_err();
        assert!(refusal(&format!("{text}[handlers.x]\ncommand = ['true']")).contains("handlers"));
        assert!(refusal(&text.replace("store_mb = 2147", "store_mb = 0")).contains("store_mb from 1"));
    }

    #[test]
    fn failed_jobs_stay_unless_a_majority_limits_their_age() {
        let with_days = |days| {
            let mut settings = defaults();
            settings.jobs.keep_failed_days = days;
            settings
        };
        let [unset, week, month] = [None, Some(7), Some(30)].map(with_days);
        let agreed =
            |files: &[&ClusterSettings]| ClusterSettings::agreed(files, 3, None).unwrap().jobs.keep_failed_days;
        assert_eq!(agreed(&[&week, &unset]), None);
        assert_eq!(agreed(&[&week, &month]), Some(30));
        assert_eq!(agreed(&[&week, &week, &unset]), Some(7));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::with_cases(64) })]

        #[test]
        fn settings_are_read_back_and_other_text_is_refused(days in proptest::option::of(1..u32::MAX), queue in "[a-z]{1,8}", other in "\\PC{0,30}") {
            let mut settings = defaults();
            settings.jobs.queues.insert(queue, QueueSettings { keep_finished_days: days, ..QueueSettings::default() });
            prop_assert_eq!(defaults().differences(&settings).len(), 2);
            prop_assert_eq!(ClusterSettings::parse(&settings.to_toml()), Ok(settings));
            prop_assert!(ClusterSettings::parse(&other).is_err());
        }
    }
}
