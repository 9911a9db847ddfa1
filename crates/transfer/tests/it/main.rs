//! Tests with the real programs, file systems and cgroups. They need root.

#![cfg(test)]

mod archive;
mod blocks;
mod btrfs;
mod fixture;
mod freeze;
mod mirror;
mod receiver;
mod restic;
mod snapshot;
