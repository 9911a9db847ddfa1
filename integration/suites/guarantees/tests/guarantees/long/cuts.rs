//! Databases keep their data when a fault hits a move, a backup, a restore or a failover.
//!
//! Each round starts one operation, makes one [`cut`] at a random time, undoes it, and then compares
//! the databases and their copies with what clients have seen ([`ledger`]). A power cut ends all
//! processes of a node, and its volumes lose what was not synced.

mod cut;
mod folders;
mod ledger;
mod operation;
mod rig;
mod shrink;
mod steps;

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use netns_test::Cluster;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::setting;
use cut::{Cut, Fault};
use operation::Operation;
use rig::Rig;

#[test]
#[ignore = "needs root"]
fn plain_databases_and_their_copies_survive_random_cuts() {
    cut_randomly(&[Operation::Move, Operation::Backup, Operation::Restore]);
}

#[test]
#[ignore = "needs root"]
fn pooled_databases_and_their_copies_survive_random_cuts() {
    cut_randomly(&Operation::ALL);
}

/// Set by `SWARM_VOLUME_SEED` and `SWARM_VOLUME_CUTS`. Each of the two tests makes half of the cuts.
fn cut_randomly(operations: &[Operation]) {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() % 1_000_000;
    let seed = setting("SWARM_VOLUME_SEED").unwrap_or_else(now);
    let rounds = setting("SWARM_VOLUME_CUTS").unwrap_or(5).div_ceil(2);
    println!("seed {seed}, {rounds} cuts");
    let mut random = StdRng::seed_from_u64(seed);
    let cluster = Cluster::of(3, 2);
    let mut rig = Rig::new(&cluster);

    // Without a cut, each operation succeeds. Its duration is the range for the time of its cuts.
    let mut durations = BTreeMap::new();
    for &operation in operations {
        let ended = rig.round(operation, None);
        println!("{operation:?} without a cut: {} ms", ended.duration.as_millis());
        durations.insert(operation, ended.duration);
    }

    let mut pairs = Vec::new();
    let mut failed = 0;
    for round in 1..=rounds {
        // Every fault hits every operation before a pair repeats.
        if pairs.is_empty() {
            pairs.extend(operations.iter().flat_map(|it| Fault::ALL.map(|fault| (*it, fault))));
            pairs.shuffle(&mut random);
        }
        let (operation, fault) = pairs.pop().unwrap();
        // Managers notice only the longer cuts.
        let length = if random.random_ratio(1, 3) { 0..300 } else { 300..12_000 };
        let cut = Cut {
            fault,
            hits_target: operation.has_target() && random.random(),
            delay: durations[&operation].mul_f64(random.random()),
            length: Duration::from_millis(random.random_range(length)),
        };
        println!("seed {seed}, round {round}: {operation:?}, {cut}");
        let start = Instant::now();
        let ended = rig.round(operation, Some(&cut));
        failed += u64::from(ended.error.is_some());
        let result = ended.error.unwrap_or_else(|| "succeeded".to_owned());
        println!("    {result} ({} s)", start.elapsed().as_secs());
    }
    println!("{rounds} cuts, {failed} operations failed; {}", rig.summary());
}
