//! Networks of a cluster, used as a user would: names, virtual addresses and published ports over
//! several nodes.

#![cfg(test)]

mod attachments;
mod cycles;
mod data_path;
mod healing;
mod hosts;
mod leaving;
mod mesh;
mod names;
mod proxy;
mod readiness;
mod service;
mod stopping;
