//! Schedule settings that were added after release 0.2.0, and their encoding in the state database.

use std::num::NonZeroU64;

use raftdeck_types::{Subject, validation::Invalid};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Schedule;
use crate::job::options::{self, JobOption};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extras {
    /// The options for each job that the schedule submits.
    pub options: Vec<JobOption>,
    /// A fixed interval that replaces the cron expression. It is counted from the start time, or else from 1970.
    pub every_s: Option<NonZeroU64>,
}

impl Extras {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        let refuse = |value: &str, limit: &str| Invalid {
            what: Subject::JobOfSchedule,
            value: value.into(),
            limit: limit.into(),
        };
        self.options.iter().try_for_each(|option| match option {
            JobOption::After { .. } => {
                Err(refuse("after a single job", "which finishes only once; wait for a batch or an event instead"))
            }
            JobOption::Fence { .. } => Err(refuse("fenced", "but a schedule holds no lock")),
            JobOption::RetryOf(_) => Err(refuse("a retry", "but each run is new work")),
            _ => Ok(()),
        })?;
        options::validate(&self.options)
    }
}

/// A schedule as it is stored: the schedule itself, followed by its extras if it has any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored(pub(crate) Schedule);

impl Serialize for Stored {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Stored(schedule) = self;
        if schedule.extras.is_empty() {
            schedule.serialize(serializer)
        } else {
            (schedule, &schedule.extras).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Stored {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct StoredParts(Schedule, #[serde(deserialize_with = "raftdeck_state_machine::default_if_absent")] Extras);
        let StoredParts(schedule, extras) = StoredParts::deserialize(deserializer)?;
        Ok(Stored(Schedule { extras, ..schedule }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::*;

    #[test]
    fn a_row_without_extras_is_that_of_earlier_releases() {
        let plain = every_5s(Overlap::Skip);
        assert_eq!(encode_record(&Stored(plain.clone())), encode_record(&plain));
        let extras = Extras { options: vec![JobOption::Suspended], every_s: NonZeroU64::new(9) };
        for row in [Stored(Schedule { extras, ..plain.clone() }), Stored(plain)] {
            assert_eq!(decode_record(&encode_record(&row)), Ok(row));
        }
    }
}
