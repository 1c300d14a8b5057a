//! Messages between Raft groups (see `state/outbox.rs`). `Deliver` applies messages in the receiving group, and
//! `Delivered` then removes them from the sender's outbox.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftdeck_state_machine::At;
use raftdeck_types::{
    JobId, Subject,
    validation::{Invalid, at_most},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::event::JobEvent,
    state::{Jobs, outbox::Message},
};

/// Maximum number of messages in one delivery.
pub const MESSAGES_MAX: usize = 256;

/// Applies messages from another group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliver(pub Vec<Message>);

/// Removes messages from our outbox once the other group has applied them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered(pub Vec<Message>);

/// A delivery that also carries the results of the parents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliverResults(pub Deliver, pub BTreeMap<JobId, Bytes>);

impl JobOp for DeliverResults {
    type Reply = ();

    fn describe(&self) -> String {
        self.0.describe()
    }

    fn validate(&self) -> Result<(), Invalid> {
        self.0.validate()
    }

    fn weight_bytes(&self) -> usize {
        self.0.weight_bytes() + self.1.values().map(Bytes::len).sum::<usize>()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) {
        self.0.apply(jobs, at, events);
        for (parent, result) in &self.1 {
            jobs.keep_result(*parent, result);
            jobs.offer_result(*parent, Some(result));
        }
    }
}

impl JobOp for Deliver {
    type Reply = ();

    fn describe(&self) -> String {
        format!("receive {} commands of another group", self.0.len())
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_most(Subject::NumberOfCommands, self.0.len(), MESSAGES_MAX, "")
    }

    fn weight_bytes(&self) -> usize {
        size_of_val(&self.0[..])
    }

    fn apply(&self, jobs: &mut Jobs, _: At, _: &mut Vec<JobEvent>) {
        self.0.iter().for_each(|message| jobs.receive(*message));
    }
}

impl JobOp for Delivered {
    type Reply = ();

    fn describe(&self) -> String {
        format!("confirm {} commands to another group", self.0.len())
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_most(Subject::NumberOfCommands, self.0.len(), MESSAGES_MAX, "")
    }

    fn weight_bytes(&self) -> usize {
        size_of_val(&self.0[..])
    }

    fn apply(&self, jobs: &mut Jobs, _: At, _: &mut Vec<JobEvent>) {
        for message in &self.0 {
            jobs.outbox.delivered(message);
            jobs.release_result(message.parent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, Machine,
        job::{
            new_job::NewJob,
            options::{IfFailed, JobOption},
        },
        ops::{Op, Submit, cancel::Cancel},
        tests::{LogFormat, in_format},
    };
    use raftdeck_types::{JobId, JobState, Stamp};

    fn group(number: u64) -> Machine {
        in_format(Machine::with_id_offset(number * JobId::PER_GROUP), LogFormat::NEWEST)
    }

    fn apply(group: &mut Machine, op: Op) {
        group.apply(group.applied() + 1, &Command::of(Stamp(1), op, None));
    }

    fn submit(group: &mut Machine, after: Option<(JobId, IfFailed)>) -> JobId {
        let id = group.service().next_id;
        let options = Vec::from_iter(after.map(|(job, if_failed)| JobOption::After { job, if_failed }));
        apply(group, Op::Submit(Submit::with_options(vec![(NewJob::default(), options)])));
        id
    }

    fn deliver(from: &Machine, to: &mut Machine) -> Vec<Message> {
        let messages = Vec::from_iter(from.service().outbox(to.service().next_id.group()));
        apply(to, Op::Deliver(Deliver(messages.clone())));
        messages
    }

    #[test]
    fn a_restored_job_asks_for_its_parent_again() {
        let [parents, children] = &mut [2, 3].map(group);
        let parent = submit(parents, None);
        let child = submit(children, Some((parent, IfFailed::Only)));
        // The group of the parent was copied before the watch arrived, and that of the child after it.
        let watch = deliver(children, &mut parents.clone());
        apply(children, Op::Delivered(Delivered(watch)));
        children.skip(1_000);

        deliver(children, parents);
        apply(parents, Op::Cancel(Cancel { job: parent }));
        deliver(parents, children);
        assert_eq!(children.service().job(child).unwrap().state, JobState::Available);
    }

    #[test]
    fn late_and_repeated_commands_reach_only_the_jobs_that_they_are_for() {
        let [parents, children] = &mut [2, 20].map(group);
        let state = |group: &Machine, id| group.service().job(id).unwrap().state;
        let parent = submit(parents, None);
        let first = submit(children, Some((parent, IfFailed::Only)));
        let watch = deliver(children, parents);
        assert!(parents.service().is_outbox_empty());
        apply(parents, Op::Cancel(Cancel { job: parent }));
        let second = submit(children, Some((parent, IfFailed::Cancel)));
        let orphan = submit(children, Some((JobId(parent.0 + 1), IfFailed::Only)));
        apply(children, Op::Delivered(Delivered(watch.clone())));
        deliver(parents, children);
        assert_eq!([first, second].map(|id| state(children, id)), [JobState::Available, JobState::Blocked]);

        let watches = deliver(children, parents);
        apply(parents, Op::Deliver(Deliver(watch)));
        let answers = deliver(parents, children);
        assert_eq!([second, orphan].map(|id| state(children, id)), [JobState::Cancelled; 2]);
        let hash = children.state_hash();
        deliver(parents, children);
        assert_eq!(children.state_hash(), hash);

        for (group, sent) in [(children, watches), (parents, answers)] {
            apply(group, Op::Delivered(Delivered(sent)));
            assert!(group.service().is_outbox_empty() && group.service().outbox.watched.is_empty());
        }
    }
}
