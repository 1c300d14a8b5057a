//! The messages that `update` receives, and the effects that it returns.
//!
//! Each message carries its own timestamp, so feeding the same messages to a new model reproduces the same screens.
//!
//! A [`Slot`] is a node's index in the console's list of nodes. To *bind* a command is to look up what it would affect,
//! so that the confirmation dialog can show that.

use std::sync::Arc;

use crossterm::event::KeyEvent;
use raftdeck_admin::{command::Command, load::ledger::Tally};
use raftdeck_cluster::world::calls;
use raftdeck_cluster::{
    history::simulation::SimulationBatch,
    world::{
        fact::{KeysRead, NodeMsg, Slot, Time},
        submit_step::Step,
    },
};
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{ClusterClock, GetReply, JournalPage, SentMessage},
};

use super::{
    lesson::{RunnerReport, RunnerRequest},
    listing::FeedKind,
};
use crate::lists::{
    declaration::List,
    row::Table,
    source::{Query, Request},
};

/// Identifies a running command or request, so that its replies can be matched to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandId(pub(crate) u64);

#[derive(Clone, Debug)]
pub struct Msg {
    pub at: Time,
    pub body: Body,
}

#[derive(Clone, Debug)]
pub enum Body {
    Key(KeyEvent),
    Paste(String),
    /// The external editor has exited, leaving this text.
    Edited(String),
    /// The mouse wheel scrolled by this many lines. Negative is up.
    Wheel(isize),
    /// The left button was pressed in this column and row.
    Click(u16, u16),
    /// The terminal was resized to this many columns and rows.
    Resize(u16, u16),
    Node(Slot, NodeMsg),
    Journal(Arc<JournalPage>),
    /// A command has printed these lines.
    Output(CommandId, Vec<u8>),
    /// A command reported its progress.
    Progress(CommandId, String),
    /// A submit sent a request to a node, or received a reply.
    Submit(CommandId, Step),
    /// The demo has a new count of its jobs' outcomes.
    Tally(Tally),
    /// A node has answered a write or a read of the key `x`.
    Register(CommandId, calls::Outcome),
    /// The reply to `Effect::ReadJob`.
    Job(Result<Box<GetReply>, String>),
    /// The commands of a confirmation have been bound to the cluster's current state.
    Bound(CommandId, Result<Vec<Command>, String>),
    /// A command has finished, with its final output or its error.
    Done(CommandId, Result<String, String>),
    /// The reply to `Effect::ReadList`: the rows, count or details of the named list.
    Table(&'static str, FeedKind, Query, Result<Arc<Table>, String>),
    Keys(Slot, Option<KeysRead>),
    /// The last lines of a node's log.
    Log(Slot, Result<Vec<String>, String>),
    /// The outcome of one of the console's own actions, as a line to display.
    Notice(Result<String, String>),
    /// A node has refused a setting of the clock, for this reason.
    ClockRefused(String),
    /// Time has passed. Ticks arrive on their own timer, regardless of other messages.
    Tick,
    /// A report from the thread that runs the lesson.
    Lesson(RunnerReport),
    /// The simulator's output for the next period of simulated time.
    SimulationBatch(Box<SimulationBatch>),
}

/// IO that `update` asks the event loop to perform. Each command that runs is answered with [`Body::Done`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    Quit,
    /// Restore the terminal and suspend the process, like Ctrl-Z in other programs.
    Suspend,
    Repaint,
    /// Open this text in the editor. Answered with [`Body::Edited`].
    Edit(String),
    Screenshot,
    Copy(String),
    /// Capture or release the mouse.
    Mouse(bool),
    /// Start or stop recording to a file.
    Record(bool),
    /// Connect to the node in `slot` at this address, and watch it.
    Connect {
        slot: Slot,
        api: String,
    },
    /// Read what these commands would affect. Answered with [`Body::Bound`].
    Bind {
        command_id: CommandId,
        commands: Vec<Command>,
    },
    Run {
        command_id: CommandId,
        command: Box<Command>,
    },
    /// Show the terminal tab of a node, or close it.
    Tab {
        command_id: CommandId,
        node: NodeId,
        close: bool,
    },
    /// Write or read `x` on the node at this address. Answered with [`Body::Register`].
    Register {
        command_id: CommandId,
        api: String,
        group: Option<GroupId>,
        call: calls::Request,
    },
    /// Read a job from the replica of the node at this address. Answered with [`Body::Job`].
    ReadJob {
        api: String,
        job: u64,
    },
    /// Try the nodes that did not answer again, now.
    Reconnect,
    /// Stop a command, or the read that a confirmation is waiting for.
    Stop(CommandId),
    /// Send this clock setting to every node.
    SetClock(ClusterClock),
    /// Make the node at this address drop a message. Answered with [`Body::Notice`].
    DropMessage {
        api: String,
        message: SentMessage,
    },
    /// Switch to the cluster of the named context.
    Context(String),
    /// Pass the user's request to the thread that runs the lesson.
    Lesson(RunnerRequest),
    /// Request a list's rows, count or details. Answered with [`Body::Table`].
    ReadList(&'static List, FeedKind, Box<Request>),
    /// Read the end of a node's process log. Answered with [`Body::Log`].
    ReadLog {
        slot: Slot,
        id: NodeId,
        api: String,
    },
}
