//! Decides which snapshots expire.
//!
//! The rules are those of `restic forget`, in UTC. restic cannot apply them itself, because a new
//! snapshot may displace only some of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use swarm_types::volume_policy::Retention;

use super::Snapshot;

/// The [`Snapshot::series`] of the backups that deployers start.
pub const DEPLOYER_SERIES: &str = "deployer";
/// This long after its last backup, a series counts as part of the present one.
const SERIES_LIFETIME: Duration = Duration::from_secs(366 * 24 * 3600);

/// The snapshots that `rules` no longer keep after the backup `new`.
///
/// Only snapshots with the origin and the path of `new` expire. So an empty database never displaces the data
/// from before a reset, and a dump never displaces a whole backup. Snapshots older than a snapshot of another
/// origin also stay, because restoring a state from before a reset gives new data the old origin.
pub fn expired<'s>(all: &'s [Snapshot], new: &Snapshot, rules: Retention) -> Vec<&'s Snapshot> {
    if rules == Retention::ALL {
        return Vec::new();
    }
    let competes = |it: &&Snapshot| {
        let may_displace = new.series != DEPLOYER_SERIES || it.series == DEPLOYER_SERIES;
        may_displace && it.path == new.path
    };
    // The rules count calendar periods, so the times order the snapshots here, and not the generations.
    let mut earlier = Vec::from_iter(all.iter().filter(|it| it.time <= new.time));
    earlier.sort_by_key(|it| it.time);
    let mut candidates: Vec<&Snapshot> = earlier
        .into_iter()
        .rev()
        .take_while(|it| it.origin() == new.origin())
        .filter(competes)
        .collect();
    // Each series counts alone, so that a faster schedule cannot displace earlier backups.
    let mut series = BTreeMap::<&str, Vec<&Snapshot>>::new();
    for &it in &candidates {
        let counts_alone =
            series.contains_key(it.series.as_str()) || age(it, new) < SERIES_LIFETIME;
        series
            .entry(if counts_alone { it.series.as_str() } else { new.series.as_str() })
            .or_default()
            .push(it);
    }
    // Deployers can start any number of backups, so their backups expire only by time.
    let by_time =
        Retention { within: Retention::default().within, daily: rules.last, ..Retention::ALL };
    let mut retained = BTreeSet::new();
    for (name, snapshots) in series {
        let rules = if name == DEPLOYER_SERIES { rules.union(by_time) } else { rules };
        retained.extend(retained_by(rules, &snapshots, new));
    }
    candidates.retain(|it| !retained.contains(it.id.as_str()));
    candidates
}

fn age(snapshot: &Snapshot, new: &Snapshot) -> Duration {
    new.time.duration_since(snapshot.time).unwrap_or_default()
}

/// Numbers the hour, day, week, month or year of a time.
type Period = fn(DateTime) -> (i16, i16);

/// The ids that any rule keeps. `snapshots` is newest first.
fn retained_by<'s>(
    rules: Retention,
    snapshots: &[&'s Snapshot],
    new: &Snapshot,
) -> BTreeSet<&'s str> {
    let mut periods: [(u32, Period); 5] = [
        (rules.hourly, |at| (at.year(), at.day_of_year() * 24 + i16::from(at.hour()))),
        (rules.daily, |at| (at.year(), at.day_of_year())),
        (rules.weekly, |at| {
            let date = at.date().iso_week_date();
            (date.year(), i16::from(date.week()))
        }),
        (rules.monthly, |at| (at.year(), i16::from(at.month()))),
        (rules.yearly, |at| (at.year(), 0)),
    ];
    let mut retained = BTreeSet::new();
    let mut newer: Option<DateTime> = None;
    for (count, &snapshot) in (1..).zip(snapshots) {
        let mut stays = rules.last >= count || age(snapshot, new) < rules.within;
        let at =
            Offset::UTC.to_datetime(jiff::Timestamp::try_from(snapshot.time).unwrap_or_default());
        for (left, period) in &mut periods {
            if *left > 0 && newer.map(*period) != Some(period(at)) {
                *left -= 1;
                stays = true;
            }
        }
        newer = Some(at);
        retained.extend(stays.then_some(snapshot.id.as_str()));
    }
    retained
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    const NONE: Retention = Retention::ALL;

    /// A snapshot at that hour after Thursday, 1970-01-01.
    fn at(hour: u64) -> Snapshot {
        let time = UNIX_EPOCH + Duration::from_secs(hour * 3600);
        Snapshot { id: hour.to_string(), time, volume: "v".into(), ..Snapshot::default() }
    }

    fn expired_ids(all: &[Snapshot], rules: Retention) -> String {
        let expired = expired(all, all.last().unwrap(), rules);
        Vec::from_iter(expired.iter().rev().map(|it| it.id.as_str())).join(" ")
    }

    #[test]
    fn slow_clock_of_a_later_node_uses_no_day_twice() {
        let of_generations = [at(0), at(46), at(49), at(47), at(50)];

        let gone = expired(&of_generations, &at(50), Retention { daily: 3, ..NONE });

        assert_eq!(Vec::from_iter(gone.iter().map(|it| it.id.as_str())), ["49", "46"]);
    }

    #[test]
    fn each_rule_keeps_the_newest_snapshot_of_its_periods() {
        let all = [1, 30, 100, 800, 801].map(at);
        for (rules, expected) in [
            (NONE, ""),
            (Retention { last: 2, ..NONE }, "1 30 100"),
            (Retention { within: Duration::from_secs(7200), ..NONE }, "1 30 100"),
            (Retention { hourly: 3, ..NONE }, "1 30"),
            (Retention { daily: 4, ..NONE }, "800"),
            (Retention { weekly: 9, ..NONE }, "1 800"),
            (Retention { monthly: 9, ..NONE }, "1 30 800"),
            (Retention { yearly: 9, ..NONE }, "1 30 100 800"),
        ] {
            assert_eq!(expired_ids(&all, rules), expected, "{rules:?}");
        }
    }

    #[test]
    fn origin_that_returns_displaces_nothing_from_before_the_reset() {
        for reset in [Snapshot { lineage: 2, ..at(2) }, Snapshot { volume: "w".into(), ..at(2) }] {
            let all = [at(1), reset, at(3), at(4)];

            assert_eq!(expired_ids(&all, Retention { last: 1, ..NONE }), "3");
        }
    }

    #[test]
    fn other_schedule_displaces_nothing_for_a_year_and_deployers_never() {
        for rules in [
            Retention { last: 1, ..NONE },
            Retention { hourly: 1, ..NONE },
            Retention { daily: 1, ..NONE },
        ] {
            for (series, hour, expected) in
                [("@hourly", 2, ""), ("@hourly", 9000, "1"), (DEPLOYER_SERIES, 9000, "")]
            {
                let all = [at(1), Snapshot { series: series.into(), ..at(hour) }];

                assert_eq!(expired_ids(&all, rules), expected, "{rules:?} {series} {hour}");
            }
        }
    }

    #[test]
    fn new_backups_displace_only_those_of_their_origin_path_and_series() {
        for (case, new, expected) in [
            ("move", Snapshot { generation: 2, ..at(0) }, "1 2"),
            ("reset", Snapshot { lineage: 2, ..at(0) }, "2"),
            ("created again", Snapshot { volume: "w".into(), ..at(0) }, "2"),
            ("dump", Snapshot { path: Some("dumps".into()), ..at(0) }, "2"),
            ("other schedule", Snapshot { series: "* * * * *".into(), ..at(0) }, "2"),
            ("flood", Snapshot { series: DEPLOYER_SERIES.into(), ..at(0) }, ""),
        ] {
            let new = |hour| Snapshot { id: at(hour).id, time: at(hour).time, ..new.clone() };
            let rules = Retention { last: 1, ..NONE };

            assert_eq!(expired_ids(&[at(1), new(2), new(3)], rules), expected, "{case}");
        }
    }
}
