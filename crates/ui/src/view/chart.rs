//! CPU and memory over the last hour, as lines.

use swarm_client::{Usage, UsagePoint};
use swarm_types::{Node, Timestamp};

use crate::html::{Html, html};

/// Periods of an hour.
const PERIODS: u32 = 120;
/// Age in periods of a point that still counts as the present usage. Nodes record every period, and
/// the page reads them every two.
const PRESENT: u32 = 4;

/// The values at the top of the charts' vertical axes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Limits {
    /// Thousandths of a CPU; 0 if unknown.
    pub(crate) cpu_millis: u32,
    /// 0 if unknown.
    pub(crate) memory_kib: u32,
}

/// Resolution of a chart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Detail {
    /// A point for two minutes.
    Low,
    /// Every point.
    High,
}

impl Limits {
    pub(crate) fn of_node(node: &Node) -> Self {
        let amount = |amount: i64| u32::try_from(amount).unwrap_or_default();
        Self {
            cpu_millis: amount(node.description.nano_cpus / 1_000_000),
            memory_kib: amount(node.description.memory_bytes / 1024),
        }
    }
}

/// Adds up the points of several tasks.
pub(crate) fn sum(usage: &[Usage]) -> Vec<UsagePoint> {
    let mut sums: Vec<UsagePoint> = Vec::new();
    let mut points: Vec<UsagePoint> = usage.iter().flat_map(|it| it.points.clone()).collect();
    points.sort_by_key(|point| point.period);
    for point in points {
        match sums.last_mut().filter(|sum| sum.period == point.period) {
            Some(sum) => {
                sum.cpu_millis = sum.cpu_millis.saturating_add(point.cpu_millis);
                sum.memory_kib = sum.memory_kib.saturating_add(point.memory_kib);
            }
            None => sums.push(point),
        }
    }
    sums
}

/// The present CPU usage, such as `14%` of the node or `0.42 CPUs`.
pub(crate) fn cpu_now(points: &[UsagePoint], limits: Limits, now: Timestamp) -> String {
    let now = present(points, now).map_or(0, |point| point.cpu_millis);
    match limits.cpu_millis {
        0 if now < 100 => format!("0.{now:03} CPUs"),
        0 => format!("{}.{:02} CPUs", now / 1000, now % 1000 / 10),
        all => format!("{}%", u64::from(now) * 100 / u64::from(all)),
    }
}

/// The present memory usage, such as `2.3 of 8 GiB` or `512 MiB`.
pub(crate) fn memory_now(points: &[UsagePoint], limits: Limits, now: Timestamp) -> String {
    let now = present(points, now).map_or(0, |point| point.memory_kib);
    match limits.memory_kib {
        0 => size(now),
        all => {
            let (now, all) = (size(now), size(all));
            let unit = &all[all.len() - 4..];
            format!("{} of {all}", now.strip_suffix(unit).unwrap_or(&now))
        }
    }
}

/// The last point; `None` if it is outdated because no task has run since.
fn present(points: &[UsagePoint], now: Timestamp) -> Option<&UsagePoint> {
    points.last().filter(|point| period(now) < point.period.saturating_add(PRESENT))
}

fn period(at: Timestamp) -> u32 {
    u32::try_from(at.0 / UsagePoint::PERIOD_NS).unwrap_or_default()
}

/// With two digits that matter, such as `212 MiB` or `2.3 GiB`.
fn size(kib: u32) -> String {
    match kib {
        0..1024 => format!("{kib} KiB"),
        1024..1_048_576 => format!("{} MiB", kib / 1024),
        _ => match ((kib & 0xf_ffff) * 10) >> 20 {
            0 => format!("{} GiB", kib >> 20),
            tenths => format!("{}.{tenths} GiB", kib >> 20),
        },
    }
}

pub(crate) fn cpu(points: &[UsagePoint], limits: Limits, detail: Detail, now: Timestamp) -> Html {
    line(points, |point| point.cpu_millis, limits.cpu_millis, detail, now)
}

pub(crate) fn memory(
    points: &[UsagePoint],
    limits: Limits,
    detail: Detail,
    now: Timestamp,
) -> Html {
    line(points, |point| point.memory_kib, limits.memory_kib, detail, now)
}

/// The line reaches the top at `top`, or at its highest point if that is unknown.
fn line(
    points: &[UsagePoint],
    value: impl Fn(&UsagePoint) -> u32,
    top: u32,
    detail: Detail,
    now: Timestamp,
) -> Html {
    let mut html = Html::default();
    let newest = period(now);
    let highest = points.iter().map(&value).max().unwrap_or_default();
    let top = u64::from(if top == 0 { highest.max(1) } else { top });
    let step = if detail == Detail::Low { 4 } else { 1 };
    let mut corners: Vec<(u32, u64)> = Vec::new();
    for point in points {
        let Some(age) = newest.checked_sub(point.period).filter(|age| *age < PERIODS) else {
            continue;
        };
        let column = (PERIODS - age) / step * step;
        let row = 100 - (u64::from(value(point)) * 100 / top).min(100);
        match corners.last_mut().filter(|last| last.0 == column) {
            // The peak of several points counts.
            Some(last) => last.1 = last.1.min(row),
            None => corners.push((column, row)),
        }
    }
    let (Some(first), Some(last)) = (corners.first(), corners.last()) else { return html };
    // A point covers the period before its time, so the line starts one step earlier.
    let first = (first.0.saturating_sub(step), first.1);
    let corner = |(column, row): &(u32, u64)| format!("{column},{row}");
    let path = std::iter::once(&first).chain(&corners).map(corner).collect::<Vec<_>>().join(" ");
    html!(
        html,
        "<svg class=line viewBox=\"0 0 120 100\" preserveAspectRatio=none aria-hidden=true>\
         <polygon points=\"" {first.0} ",100 " {path} " " {last.0} ",100\"/><polyline points=\""
        {path} "\"/></svg>"
    );
    html
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(period: u32, cpu_millis: u32) -> UsagePoint {
        UsagePoint { period, cpu_millis, memory_kib: 1536 << 10 }
    }

    #[test]
    fn a_line_has_the_points_of_the_last_hour() {
        let now = Timestamp(1000 * UsagePoint::PERIOD_NS + 5);
        let points = [point(7, 9000), point(990, 500), point(991, 1500), point(1000, 1000)];
        let limits = Limits { cpu_millis: 2000, memory_kib: 0 };

        let svg = |detail| cpu(&points, limits, detail, now).as_str().to_owned();

        assert!(svg(Detail::High).contains("<polyline points=\"109,75 110,75 111,25 120,50\"/>"));
        assert!(svg(Detail::Low).contains("<polyline points=\"104,25 108,25 120,50\"/>"));
        assert_eq!(cpu(&[], limits, Detail::Low, now), Html::default());
        let of_8 = Limits { memory_kib: 8 << 20, ..limits };
        assert_eq!(memory_now(&points, of_8, now), "1.5 of 8 GiB");
        assert_eq!(
            (cpu_now(&points, limits, now), memory_now(&points, limits, now)),
            ("50%".into(), "1.5 GiB".into())
        );
        assert_eq!(cpu_now(&points[..3], limits, now), "0%", "nothing has run since");
    }

    #[test]
    fn tasks_add_up_by_time() {
        let usage = |points: &[(u32, u32)]| {
            let points = points.iter().map(|(period, cpu)| point(*period, *cpu)).collect();
            Usage { task: None, node: None, points }
        };

        let sums = sum(&[usage(&[(1, 10), (2, 20)]), usage(&[(2, 5), (3, 7)])]);

        let cpu: Vec<_> = sums.iter().map(|it| (it.period, it.cpu_millis)).collect();
        assert_eq!(cpu, [(1, 10), (2, 25), (3, 7)]);
    }
}
