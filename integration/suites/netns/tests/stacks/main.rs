//! Stacks on clusters of several nodes, deployed from compose files as a user would.

#![cfg(test)]

mod deploy;
mod files;
mod folder;
mod health;
mod interrupted;
mod json;
mod names;
mod order;
mod secrets;
mod shop;
mod sidecars;
mod unanswered;
mod up;
mod volumes;
