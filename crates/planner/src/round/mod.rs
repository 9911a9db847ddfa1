//! The entry point of the leader: one round of planning.
//!
//! [`dirty`] collects the objects to plan from events, and [`stages`] runs each stage for them. A round with
//! nothing to decide may [`rebalance`] tasks, as often as the [`rebalance_timer`] allows.

pub(crate) mod dirty;
mod rebalance;
mod rebalance_timer;
mod stages;

pub use stages::{plan, round};
