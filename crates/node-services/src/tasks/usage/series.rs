//! The recorded usage of this node: an hour by periods of 30 s, and a week by steps of 30 minutes. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Time between two points. The periods of all nodes begin at the same time.
pub(super) const PERIOD: Duration = Duration::from_secs(30);
/// Points of an hour.
const HOUR: u32 = 120;
/// Periods of one point of the week.
const STEP: u32 = 60;
/// Points of a week.
pub(super) const WEEK: u32 = 336;
/// Number of series of the week, not counting series measured in the last hour.
const MAX_ENDED_SERIES: usize = 1000;

/// The subject of a series.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) enum Key {
    /// All processes of the host.
    Host,
    /// All tasks of the node.
    Tasks,
    Stack(String),
    /// By name, so that the series outlives tasks and deployments.
    Service {
        stack: String,
        name: String,
    },
    Task(String),
}

/// The number of a period or step since the epoch, thousandths of a CPU, and KiB of memory.
pub(super) type Point = (u32, u32, u32);
/// The oldest point comes first.
pub(super) type Series = BTreeMap<Key, Vec<Point>>;

/// The counters of a task or the host at one time.
pub(super) struct Counts {
    pub(super) key: Key,
    /// The series that include it.
    pub(super) sums: Vec<Key>,
    pub(super) cpu_ns: u64,
    pub(super) memory_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Recording {
    pub(super) hour: Series,
    /// The mean of the CPU and the peak of the memory.
    pub(super) week: Series,
    /// The CPU times of the last measurement, in nanoseconds.
    cpu: BTreeMap<Key, u64>,
    /// Time of the last measurement, since the epoch.
    measured: Duration,
}

impl Recording {
    /// Continues stored series. `week` may lack the last step of `hour`.
    pub(super) fn resume(hour: Series, week: Series) -> Self {
        let mut recording = Self { hour, week, ..Self::default() };
        let last = recording.hour.values().filter_map(|it| it.last()).map(|it| it.0).max();
        recording.summarize(last.unwrap_or_default() / STEP);
        recording
    }

    /// Adds a measurement, and drops old points. Returns true if it is the first in its step.
    pub(super) fn add(&mut self, counts: Vec<Counts>, now: Duration) -> bool {
        let before = std::mem::replace(&mut self.measured, now);
        let earlier = std::mem::take(&mut self.cpu);
        let period = period_of(now);
        let mut sums = BTreeMap::<Key, (u128, u64)>::new();
        for Counts { key, sums: keys, cpu_ns, memory_bytes } in counts {
            self.cpu.insert(key.clone(), cpu_ns);
            if now <= before {
                continue;
            }
            // The CPU usage is the difference between two counts.
            let Some(earlier) = earlier.get(&key) else { continue };
            for key in keys.into_iter().chain([key]) {
                let (cpu, memory) = sums.entry(key).or_default();
                *cpu += u128::from(cpu_ns.saturating_sub(*earlier));
                *memory = memory.saturating_add(memory_bytes);
            }
        }
        let passed = now.saturating_sub(before).as_micros().max(1);
        for (key, (cpu_ns, memory)) in sums {
            let point = (period, capped(cpu_ns / passed), capped(memory / 1024));
            put(self.hour.entry(key).or_default(), point, HOUR);
        }
        self.summarize(period / STEP);
        self.expire(period);
        period_of(before) / STEP != period / STEP
    }

    /// Computes a step of the week from the points of the hour.
    fn summarize(&mut self, step: u32) {
        let of_step = |it: &&Point| it.0 / STEP == step;
        // A task that ran for a part of the step used no CPU in the other periods.
        let periods = self.hour.values().map(|it| it.iter().filter(of_step).count()).max();
        for (key, points) in &self.hour {
            let points = points.iter().filter(of_step);
            let Some(memory) = points.clone().map(|it| it.2).max() else { continue };
            let cpu = points.map(|it| u64::from(it.1)).sum::<u64>() / periods.unwrap_or(1) as u64;
            put(self.week.entry(key.clone()).or_default(), (step, capped(cpu), memory), WEEK);
        }
    }

    fn expire(&mut self, period: u32) {
        let Self { hour, week, .. } = self;
        for (series, now, span) in [(&mut *hour, period, HOUR), (&mut *week, period / STEP, WEEK)] {
            series.retain(|_, points| {
                points.retain(|point| point.0.saturating_add(span) > now);
                !points.is_empty()
            });
        }
        // Evict ended tasks first, so that a crash loop does not displace the series of services.
        let ended = week.iter().filter(|(key, _)| !hour.contains_key(key));
        let mut ended = Vec::from_iter(ended.map(|(key, points)| {
            (!matches!(key, Key::Task(_)), points.last().map(|it| it.0), key.clone())
        }));
        ended.sort_unstable();
        for (_, _, key) in ended.iter().rev().skip(MAX_ENDED_SERIES) {
            week.remove(key);
        }
    }
}

/// Adds or replaces a point. After the clock has stepped back, it is not the last one.
fn put(points: &mut Vec<Point>, point: Point, span: u32) {
    match points.binary_search_by_key(&point.0, |it| it.0) {
        Ok(index) => points[index] = point,
        Err(index) => points.insert(index, point),
    }
    points.retain(|it| it.0.saturating_add(span) > point.0);
    points.truncate(span as usize);
}

fn period_of(time: Duration) -> u32 {
    capped(time.as_secs() / PERIOD.as_secs())
}

fn capped(value: impl TryInto<u32>) -> u32 {
    value.try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each task uses half a CPU and 1 MiB.
    fn run(recording: &mut Recording, tasks: &[&str], periods: std::ops::Range<u32>) {
        for period in periods {
            let counts = tasks.iter().map(|task| Counts {
                key: Key::Task((*task).to_owned()),
                sums: vec![Key::Tasks],
                cpu_ns: u64::from(period) * 15_000_000_000,
                memory_bytes: 1 << 20,
            });
            recording.add(counts.collect(), PERIOD * period);
        }
    }

    #[test]
    fn week_has_mean_cpu_and_peak_memory_of_ended_tasks() {
        let mut recording = Recording::default();

        run(&mut recording, &["a", "b"], 599..630);
        run(&mut recording, &["b"], 630..840);

        let hour = &recording.hour[&Key::Tasks];
        assert_eq!((hour.len(), hour[0]), (120, (720, 500, 1024)));
        assert_eq!(recording.week[&Key::Tasks][..2], [(10, 750, 2048), (11, 500, 1024)]);
        recording.add(Vec::new(), PERIOD * STEP * (12 + WEEK));
        assert_eq!(recording.week[&Key::Tasks], [(13, 500, 1024)]);
        assert!(recording.hour.is_empty());
    }

    #[test]
    fn restart_completes_the_week_from_the_hour() {
        let mut recording = Recording::default();
        run(&mut recording, &["a"], 599..661);
        let stored_week = recording.week.clone();
        run(&mut recording, &["a", "b"], 661..700);

        assert_ne!(stored_week, recording.week);
        assert_eq!(Recording::resume(recording.hour, stored_week).week, recording.week);
    }
}
