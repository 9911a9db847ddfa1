//! Real pools on small loop devices.

mod faults;
mod innodb;
mod kinds;
mod rig;
mod shrinking;
mod space;
mod subvolumes;
