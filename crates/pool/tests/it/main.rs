//! Real pools on small loop devices.

#![cfg(test)]

mod faults;
mod innodb;
mod kinds;
mod rig;
mod shrinking;
mod space;
mod subvolumes;
