//! Decides which nodes hold the replicas of each Raft group, and moves replicas between nodes.
//!
//! The controller ([`plan`]) looks at the placement [`Table`] and at what it has [`Observed`], and issues an [`Order`]
//! that changes the table. On each group's leader, a [`Reconciler`] carries out the [`Move`] in the group's row, and
//! the leader sends back a [`Report`].
//!
//! Invariants:
//! - The controller is stateless, so a new controller can continue from the table.
//! - The table refuses orders from a deposed controller, and orders planned for another epoch.
//! - A group has one move at a time. A node takes part in at most two moves, not counting abandoned ones.
//! - A move ends only when its group reports back, so a group without a move has exactly the voters in the table.
//! - While the nodes do not change, every move gets closer to a best placement, so the controller converges.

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
    compare::{Change, Comparison, Load, compare},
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
