//! Tests the planner with the real state. Each plan is applied, and the result is planned again.

#![allow(clippy::expect_used, reason = "helpers of tests are not recognized as tests")]

mod admission_cost;
mod dependencies;
mod deployments;
mod devices;
mod disconnect;
mod drain;
mod drill;
mod evict;
mod explain;
mod failure;
mod fixed_addresses;
mod global;
mod health;
mod job_runs;
mod jobs;
mod laws;
mod networks;
mod no_node;
mod nodes;
mod pace;
mod port_probe;
mod preferences;
mod problems;
mod proxy;
mod readiness;
mod reap;
mod rebalance;
mod removal;
mod replaced;
mod replicated;
mod reservations;
mod restart;
mod restore;
mod rotation;
mod route_status;
mod schedule;
mod scheduled_runs;
mod sidecars;
mod stopped_nodes;
mod stops;
mod update;
mod verdicts;
mod volumes;
mod world;
