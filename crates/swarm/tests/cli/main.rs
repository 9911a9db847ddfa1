//! Snapshot tests of what the commands print. They need no root and no other program.
//!
//! Each scenario runs the real `swarm` binary against a cluster inside the test process: a real
//! manager with its Raft store and planner, and three real agents (`m1`, `w1`, `w2`) whose
//! containers are simulated. It compares a transcript of the commands with a file in `snapshots/`.
//!
//! After a change of the output, rewrite all snapshots and review them with `git diff`:
//!
//! ```text
//! SNAPSHOTS=overwrite cargo test -p swarm --test cli
//! ```
//!
//! # Add a scenario
//!
//! Copy a test, give it another snapshot name, and run the command above. [`harness::Scenario`] has
//! the steps, and [`harness::Image`] says what an image declares and how its containers behave.
//! The stack is always named `shop`. Push each image before a command uses it.
//!
//! The cluster runs in real time, so a scenario must not depend on which of two things is faster:
//!
//! - A release that succeeds waits for `update_config.monitor`, so keep that short.
//! - A release whose containers exit needs a long monitor period, unless they have a health check.
//!   Otherwise it could complete before the node reports the exit. It still fails at once.
//! - Each step waits until the cluster has settled, which a crash loop never does. Give a service
//!   that keeps crashing a long `restart_policy.delay`.
//! - The order in which services are scheduled is random. If a stack has several, pin them to nodes:
//!   `placement: {constraints: [node.hostname==w1]}`.
//!
//! # What a transcript leaves out
//!
//! Random ids become `[id]`, and ages become `[age]`. Stderr is a terminal, on which a command
//! redraws its progress table, so a transcript has only the last version of that table. Tables
//! with ids or ages are aligned again after the redaction, so their column widths aren't the real ones.
//!
//! Networks, routes, builds and volume operations such as backups aren't simulated. The suites in
//! `integration/` test them.

#![cfg(test)]
#![cfg(target_os = "linux")]

mod harness;
mod images;
mod inputs;
mod nodes;
mod output;
mod rehearsals;
mod releases;
mod stops;
mod volumes;
