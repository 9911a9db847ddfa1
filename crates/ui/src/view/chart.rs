//! Graphs of CPU and memory over the last hour.
//!
//! The lines are an SVG that stretches to its card. The labels of the axes are text beside it, so
//! they keep their size on a phone.

use std::collections::BTreeMap;

use maud::{Markup, html};
use swarm_client::{Client, Usage, UsagePoint};
use swarm_types::{Node, NodeId, TaskId, Timestamp};

/// Periods of an hour, and the width of the SVG.
const PERIODS: u32 = 120;
/// Age in periods of a point that still counts as the present usage. Nodes record every period, and
/// the page reads at the same rate.
const PRESENT: u32 = 4;
/// Intervals of the vertical axis.
const STEPS: u64 = 4;
/// Most tasks in one request for usage.
const TASKS_PER_CALL: usize = 1000;

/// What to read the usage of.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    Tasks(&'a [TaskId]),
    Nodes(&'a [NodeId]),
}

/// The recorded usage. The default was not read yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Graphs(Option<Vec<Usage>>);

impl Graphs {
    /// Reads the usage. What cannot be read is left out.
    pub(crate) async fn read(client: &Client, subject: Subject<'_>) -> Self {
        let mut usage = Vec::new();
        match subject {
            Subject::Nodes(nodes) => usage = client.usage(&[], nodes).await.unwrap_or_default(),
            Subject::Tasks(tasks) => {
                for tasks in tasks.chunks(TASKS_PER_CALL) {
                    usage.extend(client.usage(tasks, &[]).await.unwrap_or_default());
                }
            }
        }
        Self(Some(usage))
    }

    /// Graphs of the sum of the tasks. A limit of 0 means none.
    pub(crate) fn of_tasks(&self, memory_limit_bytes: u64, now: Timestamp) -> Markup {
        let points = sum(self.0.as_deref().unwrap_or_default());
        let lines = [Line { name: "Tasks", points: &points }];
        html! {
            div class="charts" {
                (self.graph(Axis::Cpu { cores: 0 }, &lines, now))
                (self.graph(Axis::Memory { limit_kib: memory_limit_bytes / 1024 }, &lines, now))
            }
        }
    }

    /// Graphs of the whole host, and of the node's tasks within it.
    pub(crate) fn of_node(&self, node: &Node, now: Timestamp) -> Markup {
        let lines = self.lines_of(node);
        html! {
            div class="charts" {
                @for axis in Axis::of_node(node) { (self.graph(axis, &lines, now)) }
            }
        }
    }

    /// Bars of the host's present load.
    pub(crate) fn meters(&self, node: &Node, now: Timestamp) -> Markup {
        let [host, _] = self.lines_of(node);
        html! {
            div class="meters" {
                @for axis in Axis::of_node(node) {
                    @let value = host.present(axis, now);
                    @let percent = value.unwrap_or_default() * 100 / axis.limit().max(1);
                    div {
                        span { (axis.title()) }
                        meter aria-label=(axis.title()) max="100" low="80" high="92" optimum="0" value=(percent) {}
                        span { @if value.is_some() { (percent) "%" } @else { "–" } }
                    }
                }
            }
        }
    }

    fn lines_of(&self, node: &Node) -> [Line<'_>; 2] {
        let usage = self.0.iter().flatten().find(|usage| usage.node == Some(node.id));
        [
            Line { name: "Host", points: usage.map(|it| it.host.as_slice()).unwrap_or_default() },
            Line {
                name: "Tasks",
                points: usage.map(|it| it.points.as_slice()).unwrap_or_default(),
            },
        ]
    }

    fn graph(&self, axis: Axis, lines: &[Line<'_>], now: Timestamp) -> Markup {
        let highest = lines.iter().flat_map(|line| line.corners(axis, now)).map(|(_, it)| it).max();
        let top = axis.top(highest.unwrap_or_default());
        html! {
            figure class="card chart" {
                figcaption {
                    b { (axis.title()) }
                    span class="dim" { (axis.scale()) }
                    @for (index, line) in lines.iter().enumerate() {
                        @if let Some(value) = line.present(axis, now) {
                            span class={ "key series-" (index) } {
                                @if lines.len() > 1 { (line.name) " " }
                                b { (axis.label(value)) }
                            }
                        }
                    }
                }
                div class="y-axis" aria-hidden="true" {
                    @for step in (0..=STEPS).rev() { span { (axis.label(top * step / STEPS)) } }
                }
                div class="plot" {
                    svg viewBox="0 0 120 100" preserveAspectRatio="none" aria-hidden="true" {
                        path class="rules" d="M0,0H120M0,25H120M0,50H120M0,75H120M0,100H120" {}
                        @for (index, line) in lines.iter().enumerate() {
                            @let (stroke, area) = paths(&line.corners(axis, now), top);
                            g class={ "series-" (index) } {
                                path class="area" d=(area) {}
                                path class="stroke" d=(stroke) {}
                            }
                        }
                    }
                    @if highest.is_none() && self.0.is_some() {
                        p { "No measurements were received" }
                    }
                }
                div class="x-axis" aria-hidden="true" {
                    @for label in ["−60 min", "−45", "−30", "−15", "now"] { span { (label) } }
                }
            }
        }
    }
}

/// A vertical axis. Its values are thousandths of a core, or KiB.
#[derive(Clone, Copy, Debug)]
enum Axis {
    /// In percent of all `cores`. With 0, in percent of one core and without a limit.
    Cpu { cores: u64 },
    /// A limit of 0 means none.
    Memory { limit_kib: u64 },
}

impl Axis {
    fn of_node(node: &Node) -> [Self; 2] {
        let amount = |amount: i64| u64::try_from(amount).unwrap_or_default();
        [
            Self::Cpu { cores: amount(node.description.nano_cpus / 1_000_000_000) },
            Self::Memory { limit_kib: amount(node.description.memory_bytes / 1024) },
        ]
    }

    const fn title(self) -> &'static str {
        match self {
            Self::Cpu { .. } => "CPU",
            Self::Memory { .. } => "Memory",
        }
    }

    /// What the values are a part of.
    fn scale(self) -> String {
        match self {
            Self::Cpu { cores: 0 | 1 } => "of one core".to_owned(),
            Self::Cpu { cores } => format!("of {cores} cores"),
            Self::Memory { limit_kib: 0 } => String::new(),
            Self::Memory { limit_kib } => format!("of {}", self.label(limit_kib)),
        }
    }

    const fn limit(self) -> u64 {
        match self {
            Self::Cpu { cores } => cores * 1000,
            Self::Memory { limit_kib } => limit_kib,
        }
    }

    fn value(self, point: &UsagePoint) -> u64 {
        u64::from(match self {
            Self::Cpu { .. } => point.cpu_millis,
            Self::Memory { .. } => point.memory_kib,
        })
    }

    /// The value at the top: the limit, or else the first with round steps that has room for `highest`.
    fn top(self, highest: u64) -> u64 {
        let (mut step, factors): (u64, &[u64]) = match self {
            Self::Cpu { cores: 1.. } => return self.limit(),
            Self::Memory { limit_kib } if limit_kib >= highest.max(1) => return limit_kib,
            Self::Cpu { .. } => (10, &[1, 2, 5, 10][..]),
            Self::Memory { .. } => (256, &[1, 2][..]),
        };
        loop {
            let mut tops = factors.iter().map(|factor| step * factor * STEPS);
            if let Some(top) = tops.find(|top| *top >= highest) {
                return top;
            }
            step *= factors[factors.len() - 1];
        }
    }

    /// A value with its unit, such as `2.5%` or `212 MiB`.
    fn label(self, value: u64) -> String {
        let (tenths, unit) = match self {
            Self::Cpu { cores } => (value / cores.max(1), "%"),
            Self::Memory { .. } => match value {
                0 => (0, ""),
                1..1024 => (value * 10, " KiB"),
                1024..1_048_576 => ((value * 10 + 512) >> 10, " MiB"),
                _ => ((value * 10 + (1 << 19)) >> 20, " GiB"),
            },
        };
        match (tenths / 10, tenths % 10) {
            (whole, 0) | (whole @ 100.., _) => format!("{whole}{unit}"),
            (whole, tenth) => format!("{whole}.{tenth}{unit}"),
        }
    }
}

/// One line of a graph.
#[derive(Debug)]
struct Line<'a> {
    name: &'static str,
    points: &'a [UsagePoint],
}

impl Line<'_> {
    /// The last value; `None` if it is outdated.
    fn present(&self, axis: Axis, now: Timestamp) -> Option<u64> {
        let last = self.points.last().filter(|it| period(now) < it.period.saturating_add(PRESENT));
        last.map(|point| axis.value(point))
    }

    /// The column and the value of each point of the last hour.
    fn corners(&self, axis: Axis, now: Timestamp) -> Vec<(u32, u64)> {
        let corner = |point: &UsagePoint| {
            let age = period(now).checked_sub(point.period).filter(|age| *age < PERIODS)?;
            Some((PERIODS - age, axis.value(point)))
        };
        self.points.iter().filter_map(corner).collect()
    }
}

fn period(at: Timestamp) -> u32 {
    u32::try_from(at.0 / UsagePoint::PERIOD_NS).unwrap_or_default()
}

/// The SVG paths of a line and of the area below it. Periods without a point are gaps.
fn paths(corners: &[(u32, u64)], top: u64) -> (String, String) {
    let (mut stroke, mut area) = (String::new(), String::new());
    let corner =
        |column: u32, value: u64| format!("{column},{}", 100 - (value * 100 / top).min(100));
    for run in corners.chunk_by(|before, after| before.0 + 1 == after.0) {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
        // A point covers the period before its time, so the line starts one column earlier.
        let start = first.0 - 1;
        let mut line = vec![corner(start, first.1)];
        line.extend(run.iter().map(|(column, value)| corner(*column, *value)));
        let line = line.join(" ");
        stroke.push_str(&format!("M{line}"));
        area.push_str(&format!("M{start},100 {line} {},100Z", last.0));
    }
    (stroke, area)
}

/// Adds up the points of several tasks.
fn sum(usage: &[Usage]) -> Vec<UsagePoint> {
    let mut sums = BTreeMap::<u32, UsagePoint>::new();
    for point in usage.iter().flat_map(|it| &it.points) {
        let zero = UsagePoint { period: point.period, cpu_millis: 0, memory_kib: 0 };
        let sum = sums.entry(point.period).or_insert(zero);
        sum.cpu_millis = sum.cpu_millis.saturating_add(point.cpu_millis);
        sum.memory_kib = sum.memory_kib.saturating_add(point.memory_kib);
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(points: &[(u32, u32)]) -> Usage {
        let point = |&(period, cpu_millis): &(u32, u32)| UsagePoint {
            period,
            cpu_millis,
            memory_kib: 1536 << 10,
        };
        Usage {
            task: None,
            node: None,
            points: points.iter().map(point).collect(),
            host: Vec::new(),
        }
    }

    #[test]
    fn graph_shows_the_sum_of_the_last_hour_with_gaps() {
        let now = Timestamp(1000 * UsagePoint::PERIOD_NS + 5);
        let tasks =
            vec![usage(&[(7, 9000), (990, 500), (991, 1000)]), usage(&[(991, 500), (1000, 1000)])];

        let html = Graphs(Some(tasks)).of_tasks(0, now).into_string();

        assert!(html.contains("d=\"M109,75 110,75 111,25M119,50 120,50\""), "{html}");
        assert!(html.contains("<span>200%</span><span>150%</span>"), "{html}");
        assert!(html.contains("<b>100%</b>") && html.contains("<b>1.5 GiB</b>"), "{html}");
    }

    #[test]
    fn only_a_graph_that_was_read_says_that_it_is_empty() {
        let says =
            |graphs: Graphs| graphs.of_tasks(0, Timestamp(0)).into_string().contains("No meas");

        assert!(says(Graphs(Some(Vec::new()))));
        assert!(!says(Graphs::default()));
    }

    #[test]
    fn axes_end_at_the_limit_or_at_a_round_value() {
        for (axis, highest, top) in [
            (Axis::Cpu { cores: 0 }, 0, "4%"),
            (Axis::Cpu { cores: 0 }, 410, "80%"),
            (Axis::Cpu { cores: 8 }, 410, "100%"),
            (Axis::Memory { limit_kib: 0 }, 0, "1 MiB"),
            (Axis::Memory { limit_kib: 0 }, 300 << 10, "512 MiB"),
            (Axis::Memory { limit_kib: 1536 << 10 }, 300 << 10, "1.5 GiB"),
            (Axis::Memory { limit_kib: 100 << 10 }, 300 << 10, "512 MiB"),
        ] {
            assert_eq!(axis.label(axis.top(highest)), top, "{axis:?} {highest}");
        }
    }
}
