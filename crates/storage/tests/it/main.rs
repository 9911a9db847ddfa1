//! Tests with real programs, file systems and cgroups. They need root.

#![cfg(test)]

mod pool;
mod transfer;
