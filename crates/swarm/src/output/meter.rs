//! Shows that a command still waits, and for how long it has waited.
//!
//! A terminal redraws the lines. Other outputs keep every line, so the pauses between them grow: a wait of a
//! day takes about 25 lines.

use std::fmt::Display;
use std::pin::pin;
use std::time::{Duration, Instant};

use swarm_types::text::format_duration;

use super::Printer;

/// Time between two lines on a terminal.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(100);
/// Shortest time between two lines on other outputs.
const PLAIN_INTERVAL: Duration = Duration::from_secs(5);
/// From this time on, a terminal shows each wait, and the lines have their time.
const SHORT_WAIT: Duration = Duration::from_secs(2);

/// The progress of one wait.
#[derive(Debug)]
pub(crate) struct Meter {
    started: Instant,
    /// When the last lines were shown, counted from the start.
    shown_at: Option<Duration>,
    is_silent_at_first: bool,
}

/// Shows the first lines at once.
impl Default for Meter {
    fn default() -> Self {
        Self { started: Instant::now(), shown_at: None, is_silent_at_first: false }
    }
}

impl Meter {
    /// Shows nothing during a short wait.
    pub(crate) fn delayed() -> Self {
        Self { is_silent_at_first: true, ..Self::default() }
    }

    /// Shows the lines if it is time. Call it at least once a second, also if they haven't changed.
    pub(crate) fn show(&mut self, mut lines: Vec<String>, out: &mut Printer) {
        let elapsed = self.started.elapsed();
        let due_at = if out.is_terminal { self.due_on_terminal() } else { self.due_in_log() };
        if elapsed < due_at {
            return;
        }
        self.shown_at = Some(elapsed);
        if elapsed >= SHORT_WAIT {
            let time = format_duration(Duration::from_secs(elapsed.as_secs()));
            lines.iter_mut().for_each(|line| *line = format!("{line} ({time})"));
        }
        out.progress(lines);
    }

    /// Shows the current `line` until the future is ready.
    pub(crate) async fn until<T>(
        &mut self,
        future: impl Future<Output = T>,
        line: impl Fn() -> String,
        out: &mut Printer,
    ) -> T {
        with_ticks(future, || self.show(vec![line()], out)).await
    }

    fn due_on_terminal(&self) -> Duration {
        match self.shown_at {
            Some(at) => at + TERMINAL_INTERVAL,
            None if self.is_silent_at_first => SHORT_WAIT,
            None => Duration::ZERO,
        }
    }

    fn due_in_log(&self) -> Duration {
        match self.shown_at {
            Some(at) => at + PLAIN_INTERVAL.max(at / 2),
            None if self.is_silent_at_first => PLAIN_INTERVAL,
            None => Duration::ZERO,
        }
    }
}

impl Printer {
    /// Awaits a step that reports no progress, and says `what` it does if it takes long.
    pub(crate) async fn during<T>(
        &mut self,
        what: impl Display,
        step: impl Future<Output = T>,
    ) -> T {
        Meter::delayed().until(step, || what.to_string(), self).await
    }
}

/// Calls `tick` at once, and then often enough for a [`Meter`], until the future is ready.
pub(crate) async fn with_ticks<T>(future: impl Future<Output = T>, mut tick: impl FnMut()) -> T {
    let mut future = pin!(future);
    loop {
        tick();
        if let Ok(result) = tokio::time::timeout(TERMINAL_INTERVAL, &mut future).await {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::printer;

    #[test]
    fn wait_of_a_day_takes_few_lines_in_a_log() {
        let mut meter = Meter::delayed();
        let mut seconds = Vec::new();

        while meter.due_in_log() < Duration::from_secs(24 * 3600) {
            seconds.push(meter.due_in_log().as_secs());
            meter.shown_at = Some(meter.due_in_log());
        }

        assert_eq!(seconds[..5], [5, 10, 15, 22, 33]);
        assert!(seconds.len() <= 25, "{seconds:?}");
    }

    #[tokio::test]
    async fn only_a_long_wait_is_shown_and_only_on_stderr() {
        let (mut out, stdout, stderr) = printer(None, false);
        let started = Instant::now().checked_sub(PLAIN_INTERVAL).unwrap();

        out.during("short", async {}).await;
        Meter { started, ..Meter::delayed() }.until(async {}, || "long".to_owned(), &mut out).await;

        assert_eq!(stdout.text(), "");
        assert!(stderr.text().starts_with("long ("), "{}", stderr.text());
    }
}
