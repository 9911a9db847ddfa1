//! Copies with the real programs.

mod archive;
mod blocks;
mod btrfs;
mod fixture;
mod freeze;
mod mirror;
mod receiver;
mod restic;
mod snapshot;
