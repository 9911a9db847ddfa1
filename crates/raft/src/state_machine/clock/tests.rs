use swarm_types::LEVEL;

use super::*;

const HOUR: i64 = 3600;
const STEPS: [i64; 5] = [0, 2 * HOUR, -2 * HOUR, 5, -5];

/// The cluster's time that many seconds after the start of a test.
fn at(second: i64) -> ClusterTime {
    ClusterTime((1_790_000_000 + second) * 1_000_000_000)
}

/// A host that has booted at `boot`, and whose wall clock is `wrong` seconds fast.
fn host(boot: i64, second: i64, wrong: i64) -> HostTime {
    HostTime { wall: at(second + wrong).latest_wall(), uptime: at(second).since(at(boot)) }
}

fn entry(reading: ClockReading) -> LastEntry {
    LastEntry { at: reading.now, ahead: reading.ahead, level: LEVEL }
}

/// A leader and its entry at second 0.
fn founded() -> (Memory, LastEntry) {
    let mut leader = Memory::default();
    let empty = LastEntry { at: ClusterTime::default(), ahead: ClockOffset::ZERO, level: LEVEL };
    let first = leader.stamp(host(-HOUR, 0, 0), empty);
    (leader, entry(first))
}

#[test]
fn step_moves_the_wall_time_but_not_the_clusters() {
    for step in STEPS {
        let (mut leader, last) = founded();

        let stepped = leader.stamp(host(-HOUR, 10, step), last);
        let corrected = leader.stamp(host(-HOUR, 100 * HOUR, 0), entry(stepped));

        assert_eq!((stepped.now, stepped.wall()), (at(10), at(10 + step).latest_wall()));
        assert_eq!(corrected, ClockReading { now: at(100 * HOUR), ahead: ClockOffset::ZERO });
    }
}

#[test]
fn new_leader_with_a_wrong_clock_counts_the_time_without_a_leader() {
    for wrong in STEPS {
        let (_, last) = founded();
        let mut next = Memory::default();
        next.read(host(5, 10, wrong), last);
        next.follow(host(5, 20, wrong), at(20));

        assert_eq!(next.stamp(host(5, 900, wrong), last).now, at(900), "{wrong}");
    }
}

#[test]
fn reboot_counts_the_outage_but_no_earlier_step() {
    for step in STEPS {
        let (mut leader, last) = founded();
        let last = entry(leader.stamp(host(-HOUR, 10, step), last));

        let rebooted = Memory::default().stamp(host(800, 900, step), last);

        assert_eq!(rebooted.now, at(900), "{step}");
    }
}

#[test]
fn time_continues_from_the_state_if_the_wall_clock_is_behind_after_a_reboot() {
    let (_, last) = founded();
    let mut rebooted = Memory::default();

    let first = rebooted.stamp(host(50, 60, -100 * HOUR), last);
    let corrected = rebooted.stamp(host(50, 70, 0), entry(first));

    assert_eq!([first.now, corrected.now], [at(0), at(10)]);
}

#[test]
fn follower_takes_the_leaders_time_but_ignores_a_short_delay() {
    for (leaders, expected) in [(10, 10), (9, 10), (11, 11), (HOUR, HOUR), (5, 5)] {
        let (mut follower, last) = founded();

        follower.follow(host(-HOUR, 10, 0), at(leaders));

        assert_eq!(follower.read(host(-HOUR, 10, 0), last).now, at(expected), "{leaders}");
    }
}

#[test]
fn clock_is_never_behind_the_wall_clock_at_level_2() {
    let (mut leader, last) = founded();
    let last = LastEntry { level: 2, ..last };

    let stepped = leader.stamp(host(-HOUR, 10, HOUR), last);
    let uncommitted = leader.read(host(-HOUR, 20, 0), last);

    assert_eq!(stepped, ClockReading { now: at(10 + HOUR), ahead: ClockOffset::ZERO });
    assert_eq!(uncommitted.now, at(20));
}

#[test]
fn step_is_reported_once_in_either_direction() {
    let mut memory = Memory::default();
    let wrong = [0, 0, HOUR, HOUR, 0, 0];

    let steps = (0..).zip(wrong).map(|(second, wrong)| memory.note_step(host(0, second, wrong)));

    assert_eq!(Vec::from_iter(steps), [0, 0, HOUR, 0, -HOUR, 0]);
}

#[test]
fn origin_survives_a_restart_but_not_a_reboot() {
    let dir = tempfile::tempdir().unwrap();
    Clock::open(dir.path()).follow(at(0));

    let restarted = Clock::open(dir.path()).known().unwrap();

    assert!((at(0)..at(HOUR)).contains(&restarted), "{restarted:?}");
    assert_eq!(load(&dir.path().join(FILE), "another boot\n"), None);
}
