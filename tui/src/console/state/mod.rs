//! The state of the console: a model that only messages change.
//!
//! `fact` lists what comes from the nodes and from the operator, and `world` is the cluster that follows from it. Most other files
//! derive one thing about the cluster: its overview, elections, events, jobs. `model` adds what the operator looks at, and `update`
//! takes the messages of `msg`.

pub(crate) mod checks;
pub(crate) mod event_text;
pub(crate) mod events;
pub(crate) mod fact;
pub(crate) mod fault;
pub(crate) mod filter;
pub(crate) mod flow;
pub(crate) mod groups;
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod leadership;
pub(crate) mod lesson;
pub(crate) mod lists;
pub(crate) mod log_tail;
pub(crate) mod lost;
pub(crate) mod members;
pub(crate) mod model;
pub(crate) mod msg;
pub(crate) mod node;
pub(crate) mod order;
pub(crate) mod outage;
pub(crate) mod overview;
pub(crate) mod placement;
pub(crate) mod status;
pub(crate) mod throughput;
pub(crate) mod trace;
pub(crate) mod update;
pub(crate) mod view;
pub(crate) mod votes;
pub(crate) mod world;

pub(crate) use raftdeck_shared::ids::{Index, NodeId, Term};

pub(crate) use self::{
    events::{Events, Stamp},
    fact::{Fact, KeysRead, NEVER, NodeMsg, Record, Slot, Time},
    filter::Filter,
    lost::Loss,
    model::{Button, Confirm, Dialog, Model, Source},
    msg::{Body, Cmd, Msg},
    node::{Conn, Node},
    order::Order,
    overview::Overview,
    status::Status,
    view::{Pane, View},
    votes::Election,
    world::World,
};
use crate::console::{Tone, clean};
