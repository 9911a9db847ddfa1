//! Watches the requests of a service with an [`ErrorLimit`] during a deployment of its stack.
//!
//! The service itself may be unchanged: visitors see a broken backend through it. The times and the
//! baseline are in the deployment's status, so another leader continues the watch.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::deployment::DeployAction;
use swarm_types::proxy::retry_time;
use swarm_types::route::requests::{ErrorLimit, MAX_ERROR_RATE_LABEL, RequestWatch, Tally};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ClusterTime, Deployment, Service};

use super::service_of;
use crate::RequestSeries;
use crate::facts::slots::ServiceSlots;
use crate::proxy::requests::error_rate::{self, Finding, MIN_REQUESTS};

/// Polling interval for the request counts, whose changes cause no events.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// How long the proxy needs to reload, and to report its counts.
const REPORT_TIME: Duration = Duration::from_secs(5);
/// Shortest time whose requests can fail a release, so that a single report cannot.
const MIN_WINDOW: Duration = Duration::from_secs(4);

/// The verdict on a deployment, from the current errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// Unknown. No new task serves yet, a service has a gap, or old tasks may use migrated data.
    Inconclusive,
    /// Old and new tasks serve.
    Mixed,
    /// The rollout has ended.
    RolledOut,
}

impl Phase {
    /// The phase of a rollout that has not ended.
    pub(super) fn of_rollout(view: &Snapshot, deployment: &Deployment) -> Self {
        let mut has_new_server = false;
        let mut has_pending_slot = false;
        let mut has_job = false;
        for entry in deployment.services.iter().filter(|entry| entry.action != DeployAction::Keep) {
            let Some(service) = service_of(view, deployment.stack(), &entry.name) else { continue };
            let slots = ServiceSlots::of(view, service);
            if entry.is_one_shot(Some(service)) {
                has_job = true;
            } else if slots.desired > 0 && slots.serving() == 0 && slots.ready() == 0 {
                // This new service hasn't started yet, but no request depends on it.
                if entry.action == DeployAction::Create && !serves_visitors(deployment, service) {
                    continue;
                }
                // The service has a gap, which causes errors even in a good release.
                return Self::Inconclusive;
            } else {
                has_new_server |= slots.ready() > 0;
            }
            has_pending_slot |= slots.ready() < slots.desired;
        }
        // All errors so far come from the old tasks.
        if !has_new_server {
            return Self::Inconclusive;
        }
        // Old tasks may fail on data that the job has migrated.
        if has_job && has_pending_slot {
            return Self::Inconclusive;
        }
        Self::Mixed
    }
}

/// Whether the service has a route, or another service depends on it.
fn serves_visitors(deployment: &Deployment, service: &Service) -> bool {
    let specs = deployment.services.iter().filter_map(|it| it.spec.as_ref());
    service.spec.is_routed()
        || specs.flat_map(|it| &it.depends_on).any(|it| it.service == service.spec.annotations.name)
}

/// One evaluation of a service's requests.
pub(super) struct Look<'a> {
    pub(super) view: &'a Snapshot,
    pub(super) series: &'a RequestSeries,
    pub(super) service: &'a Service,
    pub(super) limit: ErrorLimit,
    pub(super) now: ClusterTime,
}

impl Look<'_> {
    /// The watch at the beginning of a deployment.
    pub(super) fn begin(&self, deployment: &Deployment) -> RequestWatch {
        if deployment.is_rollback {
            let warning = format!("{} does not apply to a rollback", self.limit);
            return RequestWatch { has_ended: true, warning, ..RequestWatch::default() };
        }
        let size = error_rate::baseline_size(self.limit);
        let baseline = self.series.before(self.service, deployment.meta.created_at, size);
        RequestWatch { baseline, ..RequestWatch::default() }
    }

    /// Why the login of the service fails all its requests, if it does.
    fn login_fault(&self) -> Option<String> {
        // An error means that the routes are closed. Without an auth service, there is nothing that could be
        // down.
        let auth = match self.view.route_auth(&self.service.spec) {
            Ok(auth) => self.view.service(&auth.service?)?,
            Err(closed) => return Some(closed.with_advice()),
        };
        (ServiceSlots::of(self.view, auth).serving() == 0)
            .then(|| format!("auth service {} has no running task", auth.spec.annotations.name))
    }

    /// How long errors keep arriving after a gap in service.
    fn settle_time(&self) -> Duration {
        retry_time(ServiceSlots::of(self.view, self.service).desired) + REPORT_TIME
    }

    /// Advances a watch that has not ended.
    ///
    /// # Errors
    ///
    /// The counts, if the release has failed.
    pub(super) fn advance(
        &self,
        watch: &mut RequestWatch,
        phase: Phase,
    ) -> Result<(), LimitExceeded> {
        let limit = self.limit;
        let now = self.now;
        // The route's login is broken and fails every request, so the counts say nothing about the release.
        // Counting starts over if it recovers during the rollout; after that, the watch gives up.
        if let Some(why) = self.login_fault() {
            watch.counts_from = None;
            if phase == Phase::RolledOut || watch.rolled_out_at.is_some() {
                watch.has_ended = true;
                watch.warning = format!("{limit} was not checked: {why}");
            }
            return Ok(());
        }
        if watch.rolled_out_at.is_none() {
            self.follow_rollout(watch, phase);
        }
        // Errors can't be blamed on the release yet.
        let Some(counts_from) = watch.counts_from else { return Ok(()) };
        // A manager that has restarted lacks the earlier counts, and watches for the whole time again.
        let from = counts_from.max(self.series.started_at);
        let is_over = watch.rolled_out_at.is_some_and(|at| now.since(at.max(from)) >= limit.watch);
        // Only the last `limit.watch` of a long rollout counts.
        let recent = self.series.since(self.service, from.max(now.before(limit.watch)));
        let finding = error_rate::judge(limit, watch.baseline, recent);
        let fails_early = finding == Finding::FarWorse && now.since(from) >= MIN_WINDOW;
        watch.has_ended = is_over || fails_early;
        if watch.has_ended {
            watch.warning = conclusion(finding, limit, watch.baseline, recent)?;
        }
        Ok(())
    }

    /// Counts requests only while errors can be blamed on the release, and records the rollout's end.
    fn follow_rollout(&self, watch: &mut RequestWatch, phase: Phase) {
        let blames_release = match phase {
            Phase::Inconclusive => false,
            // Otherwise errors from the old tasks would roll back the release that fixes them.
            Phase::Mixed => watch.baseline.error_rate() <= self.limit.rate(),
            Phase::RolledOut => true,
        };
        if !blames_release {
            watch.counts_from = None;
        } else if watch.counts_from.is_none() {
            watch.counts_from = Some(self.now.after(self.settle_time()));
        }
        watch.rolled_out_at = (phase == Phase::RolledOut).then_some(self.now);
    }
}

/// The release fails clearly more requests than its limit allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{limit} is exceeded: {after} got a 5xx or no answer, and {before} before the release")]
pub(super) struct LimitExceeded {
    limit: ErrorLimit,
    before: Tally,
    after: Tally,
}

/// The warning of a release that passes, which is empty within the limit, or the failure.
fn conclusion(
    finding: Finding,
    limit: ErrorLimit,
    before: Tally,
    after: Tally,
) -> Result<String, LimitExceeded> {
    let counts = format!("{after} got a 5xx or no answer, and {before} before the release");
    match finding {
        Finding::WithinLimit => Ok(String::new()),
        Finding::TooFew if after.requests == 0 => {
            Ok(format!("{limit} was not checked: no proxy has reported a request"))
        }
        Finding::TooFew => Ok(format!(
            "{limit} was not checked: too few requests, it needs {MIN_REQUESTS}; {after} got a 5xx or no answer"
        )),
        Finding::NotClearlyWorse => {
            Ok(format!("{limit} is exceeded, but the release is not clearly worse: {counts}"))
        }
        Finding::Worse | Finding::FarWorse => Err(LimitExceeded { limit, before, after }),
    }
}

/// The warning for a service whose error limit is not watched, because its tasks or the limit change outside
/// a deployment.
pub(crate) fn unwatched_warning(old: Option<&ServiceSpec>, new: &ServiceSpec) -> Option<String> {
    let limit = new.annotations.fields.error_limit?;
    let is_same = |old: &ServiceSpec| {
        let fields = &old.annotations.fields;
        old.task == new.task
            && fields.error_limit == Some(limit)
            && fields.routes == new.annotations.fields.routes
    };
    if old.is_some_and(is_same) {
        return None;
    }
    Some(format!(
        "label {MAX_ERROR_RATE_LABEL} of service {} has no effect on this change: only `swarm up` \
         and `swarm stack deploy` watch requests",
        new.annotations.name
    ))
}
