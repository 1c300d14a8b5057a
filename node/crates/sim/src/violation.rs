//! The ways in which a simulated cluster can break its invariants.

use std::any::Any;

use raftdeck_jobs::{JobId, LeaseToken};
use raftdeck_raft::{Index, MessageRefusal, NodeId, Term};
use raftdeck_scenario::world::Stop;
use thiserror::Error;

/// A broken invariant, with the evidence.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Violation {
    /// Paper, figure 3: election safety.
    #[error("two leaders in {term}: {one} and {other}")]
    TwoLeaders { term: Term, one: NodeId, other: NodeId },
    /// Paper, figure 3: a leader only appends.
    #[error("{leader} leads {term} and has changed its own log at {index}")]
    LeaderRewroteLog { leader: NodeId, term: Term, index: Index },
    /// Paper, figure 3: leader completeness.
    #[error("{leader} leads {term} without the committed entry {index}")]
    LeaderLacksEntry { leader: NodeId, term: Term, index: Index },
    /// Paper, figure 3: state machine safety.
    #[error("{node} commits an entry at {index} that differs from the one already committed there")]
    CommittedChanged { node: NodeId, index: Index },
    /// Paper, figure 3: log matching.
    #[error("{node} has a log up to entry {index} of {term} that differs from an earlier log with that entry")]
    LogsDiffer { node: NodeId, index: Index, term: Term },
    /// Replicas that have applied the same entries have different states.
    #[error("{node} has a different state at index {applied} than {first} had")]
    StatesDiffer { node: NodeId, first: NodeId, applied: u64 },
    /// A change took effect without its entry in the audit log.
    #[error("{node} has applied entry {index}, and its audit log lacks it")]
    NotAudited { node: NodeId, index: u64 },
    /// A committed change of settings or addresses did not take effect.
    #[error("{node} has applied entry {index}, and its configuration lacks it")]
    ConfigLost { node: NodeId, index: u64 },
    /// A node has concluded that its own state differs from that of the majority.
    #[error("{node} has a different state than the majority as of entry {index}")]
    Diverged { node: NodeId, index: Index },
    /// A value that must never decrease has decreased, such as the term (even across a restart) or the commit index.
    #[error("the {what} of {node} fell from {from} to {to}")]
    Fell { node: NodeId, what: &'static str, from: u64, to: u64 },
    #[error("{node} voted for {one} and for {other} in {term}")]
    VotedTwice { node: NodeId, term: Term, one: NodeId, other: NodeId },
    /// A leader committed an entry of an earlier term without one of its own (paper 5.4.2, figure 8).
    #[error("{leader} leads {term} and commits entry {index} of an earlier term by counting")]
    CommittedByCounting { leader: NodeId, term: Term, index: Index },
    /// A node lost its vote in a restart (paper, figure 2).
    #[error("{node} restarted without its vote for {candidate} in {term}")]
    VoteForgotten { node: NodeId, term: Term, candidate: NodeId },
    /// A node that was rolled back votes again, although it may lack entries that it had acknowledged.
    #[error("{node} was rolled back at commit index {committed}, and votes again with the log up to {index}")]
    ResyncedTooEarly { node: NodeId, index: Index, committed: Index },
    /// An entry was acknowledged before a majority had it on disk.
    #[error("entry {index} of {term} was acknowledged, but is durable only on {on:?}")]
    AcknowledgedTooEarly { index: Index, term: Term, on: Vec<NodeId> },
    /// An acknowledged job is missing.
    #[error("job {job} was acknowledged, but {node} does not have it")]
    Lost { job: JobId, node: NodeId },
    /// Two jobs got the same id.
    #[error("the id {job} was given out at index {first} and again at index {second}")]
    IdReused { job: JobId, first: Index, second: Index },
    /// A rolling restart stopped a node that a group needed for its quorum.
    #[error("a rolling restart stopped {node}, and took the quorum of group {group}")]
    QuorumTaken { node: NodeId, group: u64 },
    /// A request was executed more than once.
    #[error("{what} was executed {times} times on {node}")]
    DoneTwice { what: String, times: usize, node: NodeId },
    /// One call of a session got two different answers.
    #[error("{what} got different answers, at index {one} and at index {other}")]
    TwoAnswers { what: String, one: Index, other: Index },
    /// A read missed an entry that was acknowledged before the read began.
    #[error("a read was answered at index {index}, but index {acknowledged} was acknowledged before it began")]
    StaleRead { index: Index, acknowledged: Index },
    /// Two successive memberships allow majorities that do not overlap.
    #[error("{node} has a membership at {index} whose majorities need not share a node with those of the one before")]
    MajoritiesDisjoint { node: NodeId, index: Index },
    /// A second membership change began before the first was committed.
    #[error("{leader} has {count} changes of the membership under way")]
    TwoChanges { leader: NodeId, count: usize },
    /// A leader changed the membership before it had committed an entry of its own term.
    #[error("{leader} changed the membership in {term} before it committed an entry of that term")]
    ChangeTooEarly { leader: NodeId, term: Term },
    /// A learner was promoted although it lacks entries from before it was added.
    #[error("{leader} made {node} a voter at {index}, although it is far behind")]
    PromotedTooEarly { leader: NodeId, node: NodeId, index: Index },
    /// A node campaigned although it had neither won a pre-vote nor been asked to by the leader.
    #[error("{node} campaigned in {term}, without pre-votes of a majority and without a request of the leader")]
    CampaignWithoutPreVotes { node: NodeId, term: Term },
    /// A leader with a healthy majority was deposed by a node that could not hear it, or that had just come back.
    #[error("the leader of {from} was replaced in {to}, although a majority heard it all the time: {status}")]
    Disturbed { from: Term, to: Term, status: String },
    /// A worker's report was accepted although its lease had ended and another one had begun.
    #[error("job {job} was settled at {index} with lease {token}, although lease {newer} was newer")]
    StaleLease { job: JobId, token: LeaseToken, newer: LeaseToken, index: Index },
    /// A job ran again after it was completed.
    #[error("job {job} was completed at {first} and again at {second}")]
    CompletedTwice { job: JobId, first: Index, second: Index },
    /// A job was released before its parent had finished with an outcome that allows the job to run.
    #[error("job {child} was released at {index}, although job {parent} had not ended as it must")]
    RanEarly { child: JobId, parent: JobId, index: Index },
    /// A job did not get the result of its completed parent.
    #[error("job {child} did not get the result of job {parent}")]
    WrongResult { child: JobId, parent: JobId },
    /// A worker got a job of a paused queue.
    #[error("job {job} was claimed at {index}, although its queue was paused at {pause} and not resumed")]
    ClaimedPaused { job: JobId, index: Index, pause: Index },
    /// Log time has run too far ahead, so delays would end early.
    #[error("log time on {node} is {ahead_ms} ms ahead, but the clocks of a majority were only {allowed_ms} ms ahead")]
    TimeAhead { node: NodeId, ahead_ms: i64, allowed_ms: i64 },
    /// A lease, an attempt, a registration or a session expired early.
    #[error("{what} has ended on {node} at least {early_ms} ms before its time")]
    EndedEarly { what: String, node: NodeId, early_ms: u64 },
    /// The invariant of a particular feature is broken. Most of these are in `load/features.rs`.
    #[error("the invariant \"{invariant}\" is broken: {evidence}")]
    Feature { invariant: &'static str, evidence: String },
    /// A scheduled run is neither in the schedule's history nor counted as missed.
    #[error("the schedule history on {node} skips a run: expected {time_ms} ms, found {next_ms} ms")]
    TimeLost { node: NodeId, time_ms: u64, next_ms: u64 },
    /// One of the nine invariants in `load/watchers/invariants.rs` is broken.
    #[error("a watch at revision {revision} broke the invariant \"{invariant}\": {evidence}")]
    Watch { invariant: &'static str, revision: i64, evidence: String },
    /// The keys in a reply or on a node differ from the result of applying the log's operations atomically.
    #[error("the keys at revision {revision} are wrong: {evidence}")]
    Keys { revision: i64, evidence: String },
    /// A node deleted a replica that its group still counts as a voter.
    #[error("{node} deleted its replica, although it is a voter")]
    VoterDeleted { node: NodeId },
    /// A group has a voter that the placement table does not list.
    #[error("{node} is a voter of group {group}, but not in the placement table of epoch {epoch}")]
    VoterUnlisted { node: NodeId, group: u64, epoch: u64 },
    /// A node is the leader without being a voter.
    #[error("{leader} leads {term}, but is not a voter in its own membership")]
    LeaderWithoutVote { leader: NodeId, term: Term },
    /// A node keeps more in memory than its limit allows.
    #[error("{node} has {what} of {found}, the limit is {limit}")]
    Unbounded { node: NodeId, what: &'static str, found: usize, limit: usize },
    /// A healthy majority failed to serve its clients because of faults on the other nodes.
    #[error("with a broken minority, {0}")]
    NotServed(String),
    #[error("{count} callers of {node} got no answer")]
    Unanswered { node: NodeId, count: usize },
    /// The cluster, or a majority of it, did not recover in time after its faults ended.
    #[error("not recovered {waited_ms} ms after {healed} was healed: {why}")]
    NotSettled { waited_ms: u64, healed: String, why: String },
    /// A node lost acknowledged entries although its disk was not damaged.
    #[error("{node} starts as damaged, although its disk only had crashes and failing writes")]
    DamagedWithoutCause { node: NodeId },
    /// A node refused a message from a correct peer as invalid.
    #[error("{node} refused a message of {from}: {why:?}")]
    RefusedWithoutCause { node: NodeId, from: NodeId, why: MessageRefusal },
    /// The storage of a node failed although its disk works.
    #[error("{node}: {error}")]
    Storage { node: NodeId, error: String },
    /// An assertion of the simulated code failed.
    #[error("an assertion failed: {words}")]
    Assertion { words: String },
}

impl Violation {
    pub(crate) fn from_panic(panic: &(dyn Any + Send)) -> Violation {
        let words = panic.downcast_ref::<String>().cloned();
        let words = words.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned())).unwrap_or_default();
        Violation::Assertion { words }
    }
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Stop {
        Stop::Violation(violation.to_string())
    }
}
