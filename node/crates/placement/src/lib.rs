//! Which nodes hold the replicas of each Raft group, and the controller that moves them.
//!
//! The controller, [`plan`], turns the [`Table`] and what it has [`Observed`] into an [`Order`], which changes the
//! table. The [`Reconciler`] on the leader of each group executes the [`Move`] that it finds there, and makes a [`Report`].
//!
//! Invariants:
//! - the controller has no state, so a new one continues from the table;
//! - the table refuses an order from a deposed controller, or one that was planned for another epoch;
//! - a group has one move at a time, and a node takes part in at most two that are not abandoned;
//! - only a report of its group ends a move, so a group without a move has the voters that the table lists;
//! - while the nodes stay as they are, each move brings the table closer to a best placement, so the moves end.

mod bootstrap;
mod compare;
mod config;
mod controller;
mod goal;
mod hashing;
mod lineage;
mod min_cost_flow;
mod observed;
mod reconciler;
mod restart;
mod roll_call;
mod service;
mod survey;
mod table;

pub use self::{
    compare::{Change, Comparison, Load, compare, compare_running},
    config::{AgreedSettings, ConfigChange, RecordedFiles, StoredConfig},
    controller::plan,
    lineage::{GENERATIONS_MAX, Lineage, PER_GENERATION, Recovery},
    observed::{Observed, Report},
    reconciler::{Reconciler, Step, report},
    restart::{Obstacle, ObstacleKind, Readiness, RestartStep, next_restart},
    roll_call::{Blocker, GroupMembers, NoMajority, RollCall, check_majority},
    service::{Op, Placement},
    survey::{Survey, Timeouts},
    table::{Epoch, Group, Move, Node, Order, Refusal, State, Table, Zone},
};
