//! The language of scenarios and lessons, which run on both simulated and real clusters.
//!
//! A [`statement::Scenario`] is parsed from text. A [`player::Player`] runs its statements on a [`world::World`], the
//! interface that a cluster must implement. A [`lesson::Lesson`] is a scenario with explanations and questions for a
//! reader. [`observer`] defines what a simulation reports while it runs.

pub mod action;
pub mod expect;
pub mod group_rows;
pub mod lesson;
pub mod messages;
pub mod observer;
pub mod parse;
pub mod part;
pub mod player;
pub mod programs;
pub mod shell;
pub mod statement;
pub mod value;
pub mod words;
pub mod world;
