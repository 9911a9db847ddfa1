//! Checks on real clusters that the managers' API is linearizable.
//!
//! Clients write and read through every manager, and repeat each write with the same request id
//! until it is answered. Meanwhile managers are killed, paused or partitioned, get a bad disk or a
//! wrong clock, or lose their store. A checker then looks for an order of each object's calls in
//! which every call took effect once, between its start and its answer.
//!
//! `SWARM_HISTORY_SEED` repeats the faults of a printed seed, but not their timing. `directed.rs`
//! covers stale replicas.

#![cfg(test)]

mod directed;
mod drawn;
mod rolling;
