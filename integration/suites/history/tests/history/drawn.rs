//! Random faults from a seed.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use history::nemesis::Nemesis;
use history::recorder::Recorder;

/// Many: whoever asks a manager that is cut off is held up by it for seconds.
const CLIENTS: u64 = 12;
const MAX_SLOWDOWN: u32 = 5;

/// A number from the environment, for who repeats a run or wants a longer one.
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Set by `SWARM_HISTORY_SEED`, `SWARM_HISTORY_SECONDS` and `SWARM_HISTORY_MANAGERS`.
#[test]
#[ignore = "needs root"]
fn story_history_is_linearizable_under_manager_faults() {
    let drawn = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() % 1_000_000;
    let seed = setting("SWARM_HISTORY_SEED").unwrap_or_else(drawn);
    let length = Duration::from_secs(setting("SWARM_HISTORY_SECONDS").unwrap_or(60));
    let managers = u8::try_from(setting("SWARM_HISTORY_MANAGERS").unwrap_or(3)).unwrap();
    println!("seed {seed}, {} s, {managers} managers", length.as_secs());
    let cluster = history::cluster(managers);
    let mut nemesis = Nemesis::new(&cluster, managers, seed);
    let socket = |number| cluster.dir().join(format!("m{number}/run/swarm.sock"));

    let recorder = Recorder::start(seed, (1..=managers).map(socket).collect(), CLIENTS);
    let began = Instant::now();
    // A run with hardly any writes would prove nothing, so a slow machine gets more time.
    let has_enough_writes = || recorder.acknowledged() > length.as_secs();
    while began.elapsed() < if has_enough_writes() { length } else { length * MAX_SLOWDOWN } {
        let fault = nemesis.draw();
        let writes = recorder.acknowledged();
        let gap = recorder.longest_gap().as_millis();
        println!("{:>7} ms, {writes} writes, gap {gap}: {fault}", began.elapsed().as_millis());
        nemesis.strike(&fault);
    }
    nemesis.await_whole();
    let acknowledged = recorder.acknowledged();
    let gap = recorder.longest_gap();
    let history = recorder.end().unwrap();

    println!("{history}; longest time without an acknowledged write: {} ms", gap.as_millis());
    if let Err((object, violation)) = history.check() {
        panic!("seed {seed}, {object}: {violation}");
    }
    assert!(acknowledged > length.as_secs(), "{acknowledged} writes acknowledged");
}
