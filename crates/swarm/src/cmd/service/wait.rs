//! Waits until a service runs, and prints its progress.
//!
//! A terminal shows one line per slot, for up to twenty slots. Other outputs get a new line for each
//! change of the totals and for each error.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use swarm_client::{Changed, Client, ClusterVolume, Consistency};
use swarm_types::TaskState;
use swarm_types::convergence::{ConvergenceState, ServiceProgress, SlotProgress};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::text::short_id;

use crate::cmd::route;
use crate::cmd::volume::conversion::{self, Cause, Subject};
use crate::cmd::waiting::{self, Timeout};
use crate::output::{self, Printer};
use crate::view::schedule;

/// Maximum number of slots that get a line each.
const MAX_BARS: u64 = 20;
/// Maximum number of errors that are shown for a service with more slots.
const MAX_ERRORS: usize = 3;
/// Number of states from NEW to RUNNING.
const STATES: u64 = 9;
/// Minimum width of a terminal in which bars are shown.
const BAR_TERMINAL: usize = 110;

/// Flags that say whether and how long a command waits.
#[derive(clap::Args, Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Wait {
    /// Return as soon as the managers have accepted the change
    #[arg(long, short, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, action = clap::ArgAction::Set)]
    pub(crate) detach: bool,
    #[command(flatten)]
    pub(crate) timeout: Timeout,
}

impl Wait {
    /// Refuses flags that exclude each other, before anything is changed.
    pub(crate) fn check(self) -> anyhow::Result<()> {
        self.timeout.check(self.detach, "leave out --detach")
    }
}

/// Waits until every task of the service runs, unless `--detach` is given. Does not wait for a job that
/// the change did not run, because it has or had a schedule.
///
/// # Errors
///
/// As [`until_done`].
pub(crate) async fn converged(
    wait: Wait,
    changed: &Changed,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let service = &changed.service;
    match schedule::next_run(service, swarm_types::Timestamp::now()) {
        Some(next) if !wait.detach => out.note(format_args!("next run: {next}")),
        None if !service.waits_for_schedule() => until_done(wait, changed, client, out).await?,
        _ => {}
    }
    Ok(())
}

/// Waits until every task of the service runs or, for a job, has completed. Ctrl-C ends only the
/// waiting, not the change.
///
/// # Errors
///
/// When the service fails, or does not run in time.
pub(crate) async fn until_done(
    wait: Wait,
    changed: &Changed,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    // The managers' warning has said that a stopped service gets no task.
    if wait.detach || changed.service.is_stopped() {
        return Ok(());
    }
    let service = &changed.service;
    let name = &service.spec.annotations.name;
    let mut last = None;
    let mut was_ready = false;
    let show = |progress: &ServiceProgress| {
        let width = out.terminal().map(|size| usize::from(size.columns));
        was_ready |= progress.stable_in_secs.is_some();
        out.progress(
            lines(progress, width).into_iter().chain(setback(progress, was_ready)).collect(),
        );
        last = Some(progress.clone());
    };
    let verdict = tokio::select! {
        verdict = client.wait_converged(changed, show) => verdict?,
        after = wait.timeout.over() => return Err(waiting::late(name, &after, last.as_ref(), client).await),
        _ = tokio::signal::ctrl_c() => {
            out.note("Operation continuing in background.");
            out.note(format_args!("Use `swarm service ps {name}` to check progress."));
            return Ok(());
        }
    };
    if !verdict.warning.is_empty() {
        out.warn(format_args!("service {name}: {}", verdict.warning));
    }
    if verdict.state == ConvergenceState::Failed {
        return Err(waiting::failed(name, &verdict, client).await);
    }
    if service.spec.mode.is_job() {
        out.note("job complete");
        return Ok(());
    }
    out.note(format_args!("verify: Service {} converged", service.id));
    if let Some(update) = service.update_status().filter(|it| it.state.is_paused()) {
        out.warn(format_args!("an earlier update has stalled: {}", update.message()));
    }
    // A route that was not served before does not fail an unrelated change.
    let old = service.previous_spec().map(|it| &it.annotations.fields);
    let new = &service.spec.annotations.fields;
    if old.is_none_or(|old| old.routes != new.routes || old.route_options != new.route_options) {
        let specs = std::slice::from_ref(&service.spec);
        for route in route::served(specs, wait.timeout, client, out).await? {
            out.note(format_args!("https://{}", route.address));
        }
    }
    Ok(())
}

/// Waits for the conversions that a change of the service's mounts has caused, unless `--detach` is given.
/// `before` has all volumes from before that change, or is `None` if it adds no mount.
pub(super) async fn converted(
    wait: Wait,
    changed: &Changed,
    before: Option<&[ClusterVolume]>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match before {
        Some(before) if !wait.detach => {
            let name = std::slice::from_ref(&changed.service.spec.annotations.name);
            let cause = Cause { subject: Subject::Services(name), before };
            conversion::follow(&cause, wait.timeout, client, out).await
        }
        _ => Ok(()),
    }
}

/// The volumes for [`converted`], before a change that adds these mounts.
pub(super) async fn volumes_before(
    added: &[Mount],
    client: &Client,
) -> anyhow::Result<Option<Vec<ClusterVolume>>> {
    if added.iter().all(|it| it.kind != MountKind::Volume) {
        return Ok(None);
    }
    Ok(Some(client.cluster_volumes(Consistency::Linearizable).await?.value))
}

/// Formats the progress. `width` is that of the terminal, if there is one; bars need enough of it.
fn lines(progress: &ServiceProgress, width: Option<usize>) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(rollback) = &progress.rolling_back {
        lines.push(format!("rollback: {}", rollback.message()));
    }
    let prefix = if progress.rolling_back.is_some() { "rolling back update: " } else { "" };
    if let Some(concurrent) = progress.concurrent {
        let completed = progress.running;
        let wanted = progress.wanted;
        let active = progress.slots.iter().filter(|it| !it.state.is_terminal()).count();
        let most = concurrent.min(wanted.saturating_sub(completed));
        lines.push(format!("job progress: {completed} out of {wanted} complete"));
        lines.push(format!("active tasks: {active} out of {most} tasks"));
    } else if progress.wanted == 0 && progress.is_global {
        lines.push("overall progress: waiting for new tasks".to_owned());
    } else {
        let running = progress.running;
        let wanted = progress.wanted;
        lines.push(format!("{prefix}overall progress: {running} out of {wanted} tasks"));
    }
    lines.extend(progress.unplaced.clone());
    if progress.wanted > MAX_BARS {
        lines.extend(errors(&progress.slots));
    } else {
        for slot in &progress.slots {
            let name = match slot.node {
                Some(node) => short_id(node.as_str()).to_owned(),
                // Slots above the wanted number are about to be removed.
                None if slot.number > progress.wanted => continue,
                None => format!("{}/{}", slot.number, progress.wanted),
            };
            if let Some(error) = slot.reason() {
                lines.push(format!("{name}: {error}"));
            } else if let Some(width) = width {
                lines.push(format!("{name}: {}", bar(slot.state, width)));
            }
        }
    }
    lines.extend(progress.draining.clone());
    if let Some(seconds) = progress.stable_in_secs {
        let time = if width.is_some() { format!("{seconds} seconds ") } else { String::new() };
        lines.push(format!("verify: Waiting {time}to verify that tasks are stable..."));
    }
    lines
}

/// The line for a task that has failed after all slots were ready.
fn setback(progress: &ServiceProgress, was_ready: bool) -> Option<String> {
    let has_failed = was_ready && progress.running < progress.wanted;
    has_failed.then(|| "verify: Detected task failure".to_owned())
}

/// Returns the first errors, each only once.
fn errors(slots: &[SlotProgress]) -> impl Iterator<Item = String> {
    let errors: BTreeSet<String> = slots.iter().filter_map(SlotProgress::reason).collect();
    errors.into_iter().take(MAX_ERRORS)
}

/// Returns the name of the state, with a bar if there is room.
fn bar(state: TaskState, width: usize) -> String {
    // Docker's numbers of the states. ALLOCATED is 2.
    let position = match state {
        TaskState::New => 1,
        TaskState::Pending => 3,
        TaskState::Assigned => 4,
        TaskState::Accepted => 5,
        TaskState::Preparing => 6,
        TaskState::Ready => 7,
        TaskState::Starting => 8,
        _ => STATES,
    };
    let mut text = format!("{:<9}", state.as_str());
    if width > BAR_TERMINAL {
        let _ = write!(text, " {}", output::bar(position, STATES));
    }
    text
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::Fault;
    use swarm_types::object::service::{UpdateState, UpdateStatus};

    use super::*;

    fn progress() -> ServiceProgress {
        let slot = |number, state, error: &str| SlotProgress {
            number,
            node: None,
            state,
            fault: (!error.is_empty()).then(|| Fault::note(error)),
        };
        ServiceProgress {
            running: 1,
            wanted: 2,
            slots: vec![
                slot(1, TaskState::Running, ""),
                slot(2, TaskState::Pending, "no suitable node (x)"),
            ],
            ..ServiceProgress::default()
        }
    }

    #[test]
    fn progress_without_terminal_prints_only_totals_and_errors() {
        let expected = ["overall progress: 1 out of 2 tasks", "2/2: no suitable node (x)"];
        assert_eq!(lines(&progress(), None), expected);
        let draining = "task web.1 is draining, for at most 30m0s";
        let progress = ServiceProgress { draining: Some(draining.to_owned()), ..progress() };
        assert_eq!(lines(&progress, None).last().unwrap(), draining);
    }

    #[test]
    fn a_job_shows_how_many_tasks_have_completed() {
        let job = ServiceProgress { wanted: 5, concurrent: Some(3), ..progress() };
        let expected = ["job progress: 1 out of 5 complete", "active tasks: 2 out of 3 tasks"];
        assert_eq!(lines(&job, None)[..2], expected);
    }

    #[test]
    fn a_terminal_gets_a_line_per_slot_and_a_wide_one_bars() {
        let narrow = lines(&progress(), Some(80));
        assert_eq!(narrow[1], "1/2: running  ");
        let wide = lines(&progress(), Some(120));
        assert_eq!(wide[1], format!("1/2: running   [{}]", "=".repeat(50)));
        assert_eq!(bar(TaskState::New, 120).matches('=').count(), 5);
    }

    #[test]
    fn stability_is_announced_as_docker_does() {
        let waiting = ServiceProgress { stable_in_secs: Some(5), ..progress() };
        assert!(lines(&waiting, Some(80))[3].starts_with("verify: Waiting 5 seconds"));
        assert!(lines(&waiting, None)[2].starts_with("verify: Waiting to verify"));
        assert_eq!(setback(&progress(), true).unwrap(), "verify: Detected task failure");
        assert_eq!(setback(&progress(), false), None);
        let rollback = UpdateStatus::new(UpdateState::RollbackStarted, Default::default());
        let back = ServiceProgress { rolling_back: Some(rollback), ..progress() };
        assert_eq!(
            lines(&back, None)[..2],
            [
                "rollback: manually requested rollback",
                "rolling back update: overall progress: 1 out of 2 tasks"
            ]
        );
    }

    #[test]
    fn a_global_service_without_tasks_waits_for_them() {
        let none = ServiceProgress { wanted: 0, is_global: true, slots: Vec::new(), ..progress() };
        assert_eq!(lines(&none, None), ["overall progress: waiting for new tasks"]);
        let unplaced = ServiceProgress { unplaced: Some("no suitable node".into()), ..none };
        assert_eq!(lines(&unplaced, None)[1], "no suitable node");
    }

    #[test]
    fn many_slots_share_a_line_for_each_error() {
        let lines = lines(&ServiceProgress { wanted: 21, ..progress() }, Some(80));
        assert_eq!(lines, ["overall progress: 1 out of 21 tasks", "no suitable node (x)"]);
    }

    #[test]
    fn slots_beyond_those_that_are_wanted_get_no_lines() {
        assert_eq!(lines(&ServiceProgress { wanted: 1, ..progress() }, Some(80)).len(), 2);
    }
}
