//! `swarm dev`: clusters of this machine, made and driven as a user would.

#![cfg(test)]

mod alerts;
mod commands;
mod crashes;
mod doctor;
mod drill;
mod drill_keys;
mod failover;
mod forced;
mod images;
mod life;
mod members;
mod outages;
mod partitions;
mod reach;
mod roles;
mod rotation;
mod spare_images;
mod story;
