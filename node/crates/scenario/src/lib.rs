//! The language of scenarios and lessons. It runs on a simulated cluster and on a real one.
//!
//! A [`statement::Scenario`] is parsed from text. A [`player::Player`] runs its statements on a [`world::World`], which is what a cluster must offer
//! for that. A [`lesson::Lesson`] is a scenario with texts and questions for its reader. [`observer`] is how a simulation shows itself.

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
