//! Linearizable reads: a majority confirms that the leader still leads, and the read is answered when everything that
//! was committed at that time is applied here.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_raft::{Index, Raft, ReadError, ReadId};

use super::{
    effects::{Answers, Refused},
    input::{Ticket, Waiting},
};

/// The reads that have no answer yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Reads {
    /// Reads for which a majority has not yet confirmed our leadership.
    unconfirmed: BTreeMap<ReadId, Ticket>,
    /// Confirmed reads, each with the index that must be applied before we answer it.
    confirmed: VecDeque<(Index, Waiting)>,
}

impl Reads {
    pub(super) fn unanswered(&self) -> usize {
        self.unconfirmed.len() + self.confirmed.len()
    }

    /// Asks the core to confirm our leadership for a read. Refuses the read if the core cannot.
    pub(super) fn begin(&mut self, raft: &mut Raft, ticket: Ticket, answers: &mut Answers) {
        match raft.read() {
            Ok(token) => {
                self.unconfirmed.insert(token, ticket);
            }
            Err(error) => answers.push((ticket, Err(read_refused(error)))),
        }
    }

    /// Takes the outcomes of reads from the core, and answers the reads whose index is applied.
    pub(super) fn answer(
        &mut self,
        outcomes: Vec<(ReadId, Result<Index, ReadError>)>,
        applied: Index,
        now_tick: u64,
        answers: &mut Answers,
    ) {
        for (token, outcome) in outcomes {
            let Some(ticket) = self.unconfirmed.remove(&token) else { continue };
            match outcome {
                Ok(index) => self.confirmed.push_back((index, Waiting { ticket, since_tick: now_tick })),
                Err(error) => answers.push((ticket, Err(read_refused(error)))),
            }
        }
        // The queue is sorted by index, because a leader's commit index never decreases.
        while let Some((_, waiting)) = self.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            answers.push((waiting.ticket, Ok(applied)));
        }
    }

    /// Refuses the reads that have waited too long. A former leader may never apply the index that they wait for.
    pub(super) fn give_up(&mut self, is_too_long: impl Fn(u64) -> bool, answers: &mut Answers) {
        while let Some((_, waiting)) = self.confirmed.pop_front_if(|(_, waiting)| is_too_long(waiting.since_tick)) {
            answers.push((waiting.ticket, Err(Refused::NoMajority)));
        }
    }
}

fn read_refused(error: ReadError) -> Refused {
    match error {
        ReadError::NotLeader { leader } => Refused::NotLeader { leader },
        ReadError::TimedOut => Refused::NoMajority,
        ReadError::TooMany { limit } => Refused::AskAgain(format!("more than {limit} reads wait")),
    }
}
