//! The runtime against a real, private containerd. Needs root, containerd and runc.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]

mod archives;
mod attach;
mod commits;
mod disk_space;
mod exec;
mod life;
mod links;
mod logs;
mod mock;
mod options;
mod pids;
mod power_cuts;
mod pulls;
mod registry;
mod registry_answers;
mod restarts;
mod seccomp;
mod stats;
mod volumes;
mod world;
