//! The Docker API as its clients see it: on one node, and on a cluster of `swarm dev`.

#![cfg(test)]

mod applications;
mod audit;
mod build;
mod commands;
mod compose;
mod containers;
mod cuts;
mod departures;
mod devices;
mod files;
mod followers;
mod full_disk;
mod hostile;
mod http_proxy;
mod images;
mod import;
mod macvlan;
mod networks;
mod policy;
mod python;
mod redis;
mod refusals;
mod requests;
mod socket;
mod stack;
mod streams;
mod testcontainers;
mod tools;
