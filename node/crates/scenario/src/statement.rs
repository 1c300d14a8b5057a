//! The commands of the scenario language as values. `parse` reads them, `play` runs them on a simulated or a real cluster,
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
    part::Part,
    programs::{Figure, Program, Recipe},
    shell::ShellLine,
};

/// One command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statement {
    /// Starts a cluster.
    Cluster {
        nodes: u64,
        /// The largest number of entries in an append.
        batch: Option<usize>,
        timing: Timing,
        /// If there are several groups.
        groups: Option<GroupSettings>,
    },
    /// Lets so many microseconds pass.
    Run(u64),
    /// Lets time pass until something is so, at most so many microseconds.
    Until(Expect, u64),
    /// Makes a node the leader.
    Lead(NodeId),
    /// Names a node in the placement table as the leader of a group.
    MoveLeader(GroupId, NodeId),
    /// From now on a client submits so many jobs a second to the leader.
    Load(u64),
    /// Starts programs, each when the one before it is ready.
    Spawn(Vec<Program>),
    /// Ends programs. A lease that is not revoked has to expire.
    End { names: Vec<String>, revoke: bool },
    /// Gives a name to a value: `{name}` in a later line stands for it.
    Let(String, String),
    /// Sends a request to a node. The answer comes later.
    Ask(NodeId, Request),
    /// Loses messages of a kind between two sides.
    Cut {
        left: Vec<NodeId>,
        /// Empty: all other nodes.
        right: Vec<NodeId>,
        /// Only messages from left to right.
        one_way: bool,
        traffic: Traffic,
    },
    /// A fault command or a submit, as it is typed in a shell.
    Shell(ShellLine),
    /// Ends all cuts, and the faults of [`Statement::Shell`].
    Heal,
    /// Lets messages from one node to another wait on their way.
    Clog(NodeId, NodeId, Traffic),
    /// Delivers the messages that waited.
    Unclog(NodeId, NodeId, Arrival),
    /// Delivers a message that no correct node sends, in the name of the first node.
    Forge(NodeId, NodeId, Forgery),
    /// Changes a condition of the network.
    Network(Condition),
    /// Does something to each of these nodes.
    Do(NodeAction, Vec<NodeId>),
    /// Each write of a node's log takes so many microseconds from now on.
    Disk(NodeId, u64),
    /// Sets a node's clock.
    Clock(NodeId, ClockSetting),
    /// Crashes a node and restores an old entry in its log, as if the write that replaced it had been lost.
    Age(NodeId, u64),
    /// Prints a part of the state.
    Show(View),
    /// Stops the scenario if something is not so.
    Expect(Expect),
    /// A part of a lesson, for its reader.
    Lesson(Part),
}

/// A request of a client or an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Submit so many jobs, with a request each.
    Submit(u64),
    Read,
    /// Open a session for the client with this name.
    Session(String),
    /// Submit a job, as the next call of the client's session.
    Call(String),
    /// Send a call of the client's session again: the last one, or the one with this number.
    Again(String, Option<u64>),
    /// Claim a job for a worker, with a lease of so many milliseconds.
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
    /// Compact the log.
    Compact,
}

/// Something that is done to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAction {
    /// Its election timeout expires now.
    Timeout,
    /// Its process ends, with everything that its disk had not finished.
    Crash,
    /// The connections of the others to it are reset.
    Reset,
    /// Its process starts.
    Start,
    /// Its process is paused, and its inputs wait.
    Pause,
    /// Its process continues.
    Resume,
    /// Its disk accepts writes and completes none.
    Hold,
    /// Its disk works again.
    Release,
    /// It starts for the first time and is no member of the group.
    Join,
    /// It is low on disk space.
    Fill,
    /// Its disk has room again.
    Free,
    /// The next sync of its disk fails.
    Fail,
    /// It crashes, and its log loses what was not checkpointed into its database.
    Tear,
    /// It crashes, and a page of its state database becomes corrupt that a start does not read: that of the finished jobs.
    Corrupt,
    /// A bit flips in each job that its state database has, while it runs.
    Flip,
    /// It crashes, and its data directory is emptied. The storage id beside the directory stays.
    Wipe,
    /// It crashes and gets a new disk.
    Lose,
}

/// A condition of the network.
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

/// A setting of a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockSetting {
    /// How many milliseconds the wall clock is ahead; negative if it is behind.
    Ahead(i64),
    /// The speed in percent of the others' speed.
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

/// Something that may be so or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expect {
    /// This node is the leader of the highest term.
    Leader(NodeId),
    /// Another node is the leader of the highest term.
    LeaderOtherThan(NodeId),
    /// This node leads a group.
    LeaderOf(GroupId, NodeId),
    /// There are so many groups of a kind.
    Groups(GroupFilter, Count),
    ALeader,
    NoLeader,
    /// So many nodes take themselves for the leader.
    Leaders(Count),
    /// A node has this role.
    Role(NodeId, Role),
    /// A node is up, or not.
    Up(NodeId, bool),
    /// These nodes, or all that are up, have the same log, commit index and state.
    Equal(Vec<NodeId>),
    /// Every node that is up has so many unfinished jobs.
    Jobs(Count),
    Term(NodeId, Count),
    /// The corrupt records that a node has repaired.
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
    /// A figure of a program, or its sum for a recipe.
    Figure(Figure, String, Count),
}

/// A number, or all above or below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    pub is: Ordering,
    pub than: u64,
}

impl Count {
    /// Whether a number is one of these.
    #[must_use]
    pub fn admits(self, found: u64) -> bool {
        found.cmp(&self.than) == self.is
    }
}

/// An index of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogIndex {
    /// The last index of its log.
    Last,
    /// The last index on its disk.
    Durable,
    Commit,
    Applied,
}

/// The state of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestState {
    Done,
    /// It was certainly not executed.
    Refused,
    /// It may have been executed or not.
    Unknown,
    /// It has no answer yet.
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

/// A parsed scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Every line that is not indented.
    pub lines: Vec<Line>,
}

impl Scenario {
    /// Checks that the simulator can run it.
    ///
    /// # Errors
    /// It needs real nodes.
    pub fn check_simulated(&self) -> Result<(), ParseError> {
        let has_groups = |line: &&Line| matches!(line.command, Some(Statement::Cluster { groups: Some(_), .. }));
        let message = "a scenario with several groups runs only on real nodes, not in the simulator".into();
        self.lines.iter().find(has_groups).map_or(Ok(()), |line| Err(ParseError { line: line.number, message }))
    }
}

/// A line of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Its number in the file, from 1.
    pub number: usize,
    pub text: String,
    /// Its command, if it has one. If the line has values in braces, the command has samples of them:
    /// [`Line::fill`] returns the command to run.
    pub command: Option<Statement>,
}
