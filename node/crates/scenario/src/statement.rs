//! The parsed commands of the scenario language. `parse` reads them, `player` runs them on a simulated or real cluster,
//! and `docs/reference/scenarios.md` describes them.
//!
//! ```text
//! # A candidate whose log is behind does not win.          a comment
//! cluster 3                  starts a cluster of 3 nodes; always the first command
//! timeout n1                 lets n1's election timeout expire now
//! run 500ms                  lets time pass (us, ms, s)
//! submit n1 3                sends n1 three jobs, one request each
//! cut n1 / n2 n3             cuts the links between the two sides
//! expect no leader           stops the scenario if there is a leader
//! ```
//!
//! In a scenario file, the events that a command caused follow it as indented lines. They are not part of the language:
//! a runner ignores or writes them, and a test compares them.
//!
//! Each request (`submit`, `read`, `transfer`, `add`, ...) comes from a client of its own. Clients are numbered from 1
//! in the order of the file: `expect client 3 done` is about the third request.
//!
//! The manual and the lessons write faults as the shell does. These statements are for testing Raft itself. Their faults
//! never end by themselves, and `heal` ends only the cuts:
//!
//! - `crash n1`, `start n1`, `pause n1`, `resume n1`: ends, starts, pauses or resumes the process.
//! - `hold n1`, `disk n1 200ms`, `release n1`: makes the disk hang or slow, or ends that.
//! - `fill n1`, `free n1`, `fail n1`: makes the disk low on space, ends that, or fails its next fsync.
//! - `cut n1 -> n2 n3`: drops only the messages from left to right.
//! - `loss 10%`, `duplicate 10%`, `delay 5ms..50ms`: sets the conditions of all links.
//! - `clock n1 +5s`: moves the wall clock.
//!
//! These statements run only in the simulator:
//!
//! - `cluster 3 batch 1`: limits an append to one entry; `batch 1` may also follow `slow-motion`.
//! - `run 500us`: lets less than 5 ms pass, to stop between two messages.
//! - `reset n1`: resets the other nodes' connections to n1, as its host does when the process has ended; the process
//!   may still run.
//! - `join n5`: starts a node that is no member of the group.
//! - `clock n1 rate 120%`: sets the speed of n1's clock (10% to 1000%).
//! - `voters n1 = n1 n4 n5`: ask n1 to make exactly these members the voters.
//! - `cut n1 -> n2 votes`: loses only messages of a kind: `votes`, `entries` (appends, their answers, snapshots),
//!   `heartbeats`, `orders` (requests to campaign).
//! - `clog n1 -> n2`, `clog n1 -> n2 votes`: lets messages from n1 to n2 wait on their way, even if the nodes crash.
//! - `unclog n1 -> n2`: delivers and lists the waiting messages. Add `twice`, `backwards` or `lost` to change how they
//!   arrive.
//! - `forge n2 -> n1 term`: delivers a message that no correct node sends, in the name of n2: a request for a vote in
//!   the highest `term`, an append that replaces a committed `entry`, or one with `garbage` instead of an entry.
//! - `replay 10%`: delivers messages again later.
//! - `tear n1`: crashes n1, and its log loses its newest part.
//! - `corrupt n1`: crashes n1, and corrupts the page of its finished jobs, which a start does not read.
//! - `age n1 3`: crashes n1 and restores the old entry 3 in its log, as if the write that replaced it had been lost.

use std::cmp::Ordering;

use raftdeck_shared::{
    cluster::{GroupSettings, Timing},
    wire::Role,
};
use raftdeck_types::{GroupId, NodeId};
use thiserror::Error;

use crate::{
    group_rows::GroupFilter,
    messages::{Arrival, Forgery, Traffic},
    part::LessonLine,
    programs::{Metric, Program, Recipe},
    shell::ShellLine,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statement {
    /// Starts a cluster.
    Cluster {
        nodes: u64,
        /// Maximum number of entries in an append.
        batch: Option<usize>,
        timing: Timing,
        /// Set if there are several groups.
        groups: Option<GroupSettings>,
    },
    /// Lets this many microseconds pass.
    Run(u64),
    /// Waits until an expectation holds, with a timeout in microseconds.
    Until(Expect, u64),
    /// Makes a node the leader.
    Lead(NodeId),
    /// Makes a node the leader of a group in the placement table.
    MoveLeader(GroupId, NodeId),
    /// Submits this many jobs per second to the leader from now on.
    Load(u64),
    /// Starts programs one after another, waiting for each to become ready.
    Spawn(Vec<Program>),
    /// Stops programs. Without `revoke`, their leases are left to expire.
    End { names: Vec<String>, revoke: bool },
    /// Names a value, so that later lines can refer to it as `{name}`.
    Let(String, String),
    /// Sends a request to a node. The answer comes later.
    Ask(NodeId, Request),
    /// Drops one kind of message between two sets of nodes.
    Cut {
        left: Vec<NodeId>,
        /// If empty, all other nodes.
        right: Vec<NodeId>,
        /// Whether to drop only the messages from left to right.
        one_way: bool,
        traffic: Traffic,
    },
    /// A fault command or a submit, as it is typed in a shell.
    Shell(ShellLine),
    /// Ends all cuts, and the faults of [`Statement::Shell`].
    Heal,
    /// Holds back the messages from one node to another.
    Clog(NodeId, NodeId, Traffic),
    /// Releases the messages that were held back.
    Unclog(NodeId, NodeId, Arrival),
    /// Delivers a message that no correct node would send, as if from the first node.
    Forge(NodeId, NodeId, Forgery),
    /// Changes a condition of the network.
    Network(Condition),
    /// Does something to each of these nodes.
    Do(NodeAction, Vec<NodeId>),
    /// Makes each of a node's log writes take this many microseconds from now on.
    Disk(NodeId, u64),
    /// Sets a node's clock.
    Clock(NodeId, ClockSetting),
    /// Crashes a node and restores an old entry in its log, as if the write that replaced it had been lost.
    Age(NodeId, u64),
    /// Prints a part of the state.
    Show(View),
    /// Stops the scenario unless an expectation holds.
    Expect(Expect),
    /// A line of a lesson, for its reader.
    Lesson(LessonLine),
}

/// A request of a client or an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Submit this many jobs, each in its own request.
    Submit(u64),
    Read,
    /// Put this value into the key `x`.
    Write(u64),
    /// Open a session for the client with this name.
    Session(String),
    /// Submit a job, as the next call of the client's session.
    Call(String),
    /// Retry a call of the client's session: the call with this number, or else the last one.
    Again(String, Option<u64>),
    /// Claim a job for a worker, with a lease of this many milliseconds.
    Claim(String, u64),
    /// Report the job that a worker claimed last as done.
    Ack(String),
    /// Transfer leadership to a node.
    Transfer(NodeId),
    /// Start a node and add it to the group.
    Add {
        node: NodeId,
        /// The node stays a learner.
        learner: bool,
    },
    /// Remove a node from the group.
    Remove(NodeId),
    /// Make these members the voters.
    Voters(Vec<NodeId>),
    Compact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAction {
    /// The node's election timeout expires now.
    Timeout,
    /// The process dies, losing all unfinished disk writes.
    Crash,
    /// The other nodes' connections to this node are reset.
    Reset,
    /// The process starts.
    Start,
    /// The process is paused, and its inputs queue up.
    Pause,
    /// The process continues.
    Resume,
    /// The disk accepts writes but never completes them.
    Hold,
    /// The disk completes writes again.
    Release,
    /// The node starts for the first time, without being a member of the group.
    Join,
    /// The disk is low on space.
    Fill,
    /// The disk has room again.
    Free,
    /// The disk's next sync fails.
    Fail,
    /// The node crashes, and its log loses everything that was not checkpointed.
    Tear,
    /// The node crashes, and a page of finished jobs in its state database is corrupted. Startup does not read it.
    Corrupt,
    /// While the node runs, a bit flips in each job in its state database.
    Flip,
    /// The node crashes, and its data directory is emptied. The id file next to the directory remains.
    Wipe,
    /// The node crashes and gets a new disk.
    Lose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The percentage of messages that are lost.
    Loss(u8),
    /// The percentage that arrives twice.
    Duplicate(u8),
    /// The percentage that arrives again later.
    Replay(u8),
    /// The shortest and the longest delay in microseconds.
    Delay(u64, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockSetting {
    /// How many milliseconds the wall clock is ahead; negative if it is behind.
    Ahead(i64),
    /// The clock's speed, as a percentage of the other clocks' speed.
    Rate(u64),
}

/// A part of the state that can be printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// A line for each node.
    Status,
    /// The log of each node, as the terms of its entries.
    Log,
    /// The membership in the log of each node.
    Members,
    /// What a leader knows of each follower.
    Followers(NodeId),
}

/// A condition that `expect` checks and `until` waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expect {
    /// This node is the leader of the highest term.
    Leader(NodeId),
    /// Another node is the leader of the highest term.
    LeaderOtherThan(NodeId),
    /// This node leads a group.
    LeaderOf(GroupId, NodeId),
    /// The number of groups that match a filter.
    Groups(GroupFilter, Count),
    ALeader,
    NoLeader,
    /// The number of nodes that believe they are the leader.
    Leaders(Count),
    /// A node has this role.
    Role(NodeId, Role),
    /// A node is up, or not.
    Up(NodeId, bool),
    /// These nodes, or all that are up, have the same log, commit index and state.
    Equal(Vec<NodeId>),
    /// The number of unfinished jobs on every node that is up.
    Jobs(Count),
    Term(NodeId, Count),
    /// The number of corrupt records that a node has repaired.
    Repaired(NodeId, Count),
    LogIndex(LogIndex, NodeId, Count),
    /// These are the voters in a node's log, and no change is in flight.
    Members(NodeId, Vec<NodeId>),
    /// These are the learners in a node's log.
    Learners(NodeId, Vec<NodeId>),
    /// The membership in a node's log is joint.
    Joint(NodeId),
    /// The state of a client's request.
    Client(u64, RequestState),
    /// Two clients got the same answer.
    SameAnswer(u64, u64),
    /// Exactly these programs of a recipe believe that they hold its lock, or lead. The names are sorted.
    Holders(Recipe, Vec<String>),
    /// A number that a program reports, such as its wakeups, or the sum over all programs of one kind.
    Metric(Metric, String, Count),
}

/// A comparison with a number: equal, greater or less.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    pub is: Ordering,
    pub than: u64,
}

impl Count {
    /// Returns whether `found` satisfies the comparison.
    #[must_use]
    pub fn admits(self, found: u64) -> bool {
        found.cmp(&self.than) == self.is
    }
}

/// One of a node's log indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogIndex {
    /// The last index of its log.
    Last,
    /// The last index on its disk.
    Durable,
    Commit,
    Applied,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestState {
    Done,
    /// The request was definitely not executed.
    Refused,
    /// The request may or may not have been executed.
    Unknown,
    /// The request has no answer yet.
    Waiting,
}

/// A line that is not a valid command.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("line {line}: {message}")]
pub struct ParseError {
    /// The number of the line, from 1.
    pub line: usize,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Every line that is not indented.
    pub lines: Vec<Line>,
}

impl Scenario {
    /// Checks that the simulator can run this scenario.
    ///
    /// # Errors
    /// The scenario needs real nodes.
    pub fn check_simulated(&self) -> Result<(), ParseError> {
        let has_groups = |line: &&Line| matches!(line.command, Some(Statement::Cluster { groups: Some(_), .. }));
        let message = "a scenario with several groups runs only on real nodes, not in the simulator".into();
        self.lines.iter().find(has_groups).map_or(Ok(()), |line| Err(ParseError { line: line.number, message }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The line number in the file, starting at 1.
    pub number: usize,
    pub text: String,
    /// The line's command, if any. Values in braces are filled with placeholders here, so call [`Line::fill`] to get
    /// the command to run.
    pub command: Option<Statement>,
}
