//! What must stay the same about an entry: the state after it, its replies, and the deletions that it orders.
//!
//! The checksums cover stored encodings and single fields, so that renaming or extending a type does not change them.

use crc32fast::Hasher;
use raftdeck_replica::group::{Command, GroupOp, Machine, Reply, State};
use raftdeck_state_machine::Service as _;
use serde::Serialize;

#[derive(Debug)]
pub(crate) struct AnsweredCall {
    pub(crate) op: GroupOp,
    pub(crate) reply: Reply,
}

pub(crate) struct ReplayedEntry {
    pub(crate) index: u64,
    pub(crate) calls: Vec<AnsweredCall>,
    pub(crate) state_hash: u64,
    /// Finished jobs are deleted in the state database, which the state hash does not cover.
    deletions_checksum: u32,
}

impl ReplayedEntry {
    pub(crate) fn apply(machine: &mut Machine, index: u64, command: Option<&Command>) -> ReplayedEntry {
        let mut calls = Vec::new();
        if let Some(command) = command {
            let answers = machine.apply(index, command).answers;
            for (call, answer) in command.calls.iter().zip(answers) {
                calls.push(AnsweredCall { op: call.op.clone(), reply: answer.reply });
            }
        } else {
            machine.apply_nothing(index);
        }
        let changes = machine.take_changes();
        machine.persisted(&changes);
        let mut deletions = Hasher::new();
        for expiry in &changes.records.expiries {
            add(&mut deletions, expiry);
        }
        for purge in &changes.records.deleted {
            add(&mut deletions, &(&purge.queue, purge.state, purge.before_ms, purge.through_seq));
        }
        ReplayedEntry { index, calls, state_hash: machine.state_hash(), deletions_checksum: deletions.finalize() }
    }

    /// Returns the line that is recorded for this entry.
    pub(crate) fn outcome(&self) -> String {
        let Self { index, calls: _, state_hash, deletions_checksum } = self;
        let replies_checksum = self.replies_checksum();
        format!("{index} state {state_hash:016x} replies {replies_checksum:x} deletions {deletions_checksum:x}")
    }

    pub(crate) fn operations(&self) -> String {
        Vec::from_iter(self.calls.iter().map(|call| call.op.to_string())).join("; ")
    }

    fn replies_checksum(&self) -> u32 {
        let mut checksum = Hasher::new();
        for call in &self.calls {
            add(&mut checksum, &State::keep_reply(&call.reply));
            // Of a claim, a session stores only the ids.
            if let Reply::Jobs(raftdeck_jobs::Reply::Claimed(jobs)) = &call.reply {
                for job in jobs {
                    add(&mut checksum, &(job.attempt, job.max_attempts));
                    for parent in &job.parents {
                        add(&mut checksum, &(parent.id, parent.state, &parent.result, parent.is_result_missing));
                    }
                }
            }
        }
        checksum.finalize()
    }
}

fn add(checksum: &mut Hasher, value: &impl Serialize) {
    checksum.update(&postcard::to_vec(value).unwrap());
}
