//! Tests of the whole console: messages and keys, screens, random sessions, and a gRPC server.

mod bindings;
mod commands;
mod consistency;
mod display;
mod fake;
mod fixture;
mod fuzz;
mod groups;
mod guidance;
mod journal;
mod leaving;
mod lesson;
mod lists;
mod live;
mod lost_messages;
mod observations;
mod overview;
mod picture;
mod playback;
mod problems;
mod screens;
mod simulated;
mod simulation;
mod targets;
mod text;
mod verbs;
