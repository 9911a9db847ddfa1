//! Plans a deploy: compares the services of the files with those of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::Caller;
use swarm_state::Snapshot;
use swarm_types::host_access::gains_host_access;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::deployment::{DeployAction, DeployedService, PlannedObject};
use swarm_types::object::job::RunOutcome;
use swarm_types::object::service::{RunState, UpdateState, UpdateStatus};
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL};
use swarm_types::spec::service::{DependencyCondition, FailureAction, ServiceMode, ServiceSpec};
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::update::may_update;
use swarm_types::{Change, ClusterTime, IdSource, Service, ServiceKind};

use super::folders::FolderPlan;
use super::health::cut_short;
use super::objects::{ObjectChanges, bind_payloads};
use super::release::{Header, Release};
use super::renames::link_successors;
use super::replaced_binds::BindRestarts;
use super::restarts::{keeps_replicas, restarts_with};
use super::run_state::stays_stopped;
use super::{DeployError, DeployPlan, DeploymentOrigin, declarations, jobs, partial};
use crate::data::fork;
use crate::data::images::downgrade::Downgrade;
use crate::data::images::{order_again, release_warning};
use crate::data::operations::migration_guard;
use crate::data::policy::declaration::Declarer;
use crate::facts::known_image::is_paused_unread;
use crate::facts::one_shot::{is_cancelled, is_migration, is_undone};
use crate::facts::slots::{ServiceSlots, has_stopped_slot};
use crate::facts::stack::{is_same_release, newest, services_of};
use crate::review::conflicts::ConflictPolicy;
use crate::review::refusal::SpecConflict;

/// A service of the compose files, with the stored service of the same name.
struct Candidate<'a> {
    file: &'a StackServiceSpec,
    /// The spec to store.
    spec: ServiceSpec,
    present: Option<&'a Service>,
    action: DeployAction,
}

/// The changes of a deploy, before the checks for conflicts.
pub(crate) struct DeployDraft<'v> {
    release: Release<'v>,
    stack: &'v StackSpec,
    options: DeployOptions,
    /// By the name of the service.
    replaced_binds: BTreeMap<String, Vec<String>>,
}

impl<'v> DeployDraft<'v> {
    /// Compares a stack whose specs are validated with the cluster. `now` is the time of the cluster's clock.
    pub(crate) fn new(
        view: &'v Snapshot,
        stack: &'v StackSpec,
        options: &DeployOptions,
        policy: &ConflictPolicy,
        binds: BindRestarts,
        ids: &mut IdSource,
        now: ClusterTime,
    ) -> Result<Self, DeployError> {
        let mut release =
            Release::new(view, &stack.name, ObjectChanges::of(view, stack, ids)?, now);
        release.declared = declarations::of_files(stack);
        // Services refer to secrets and configs by id, so look those up in the state that has the new versions.
        let with_objects = view.after(&release.objects.changes)?;
        let mut candidates = Vec::new();
        for file in &stack.services {
            let candidate = Candidate::of(&release, &with_objects, file)?;
            match policy.downgrade(view, &candidate.spec) {
                Some(downgrade) => candidate.hold_back(&mut release, &downgrade)?,
                None => candidates.push(candidate),
            }
        }
        // `move_to` is the target of `--move-without-data`, and empty for a service that stays.
        let moves =
            Vec::from_iter(candidates.iter().map(|it| (&it.spec, it.file.move_to.as_str())));
        let folders = FolderPlan::of(view, &moves, options.node)?;
        for candidate in &mut candidates {
            // `--move-without-data` sends the service to another node.
            if folders.moved.contains(&candidate.spec.annotations.name) {
                candidate.replace_tasks();
            }
            // A bind mount's source was replaced on the host, and nothing else restarts the tasks.
            let has_replaced_bind = binds.sources.contains_key(&candidate.spec.annotations.name);
            if has_replaced_bind && candidate.keeps_tasks() {
                candidate.replace_tasks();
            }
        }
        restart_dependents(view, &mut candidates);
        await_migrations(view, &mut candidates);
        remove_undefined(&mut release, stack, options);
        for candidate in candidates {
            candidate.write(&mut release, options, ids, now);
        }
        link_successors(view, &mut release.changes);
        release.changes.extend(folders.changes);
        release.objects.warnings.extend(folders.warnings);
        release.objects.warnings.extend(binds.warnings);
        Ok(Self { release, stack, options: *options, replaced_binds: binds.sources })
    }

    /// Adds the volumes of a new fork. `after` is the state with [`Self::changes`].
    pub(crate) fn copy_data(
        &mut self,
        after: &Snapshot,
        caller: &Caller,
        ids: &mut IdSource,
        now: ClusterTime,
    ) -> Result<(), DeployError> {
        let Some(request) = &self.stack.data_from else { return Ok(()) };
        let object = format!("cannot fork stack {}", request.fork.source);
        let copies = fork::copies::start(after, &self.stack.name, request, caller, ids, now)
            .map_err(|reason| DeployError::conflict(object, reason))?;
        self.release.changes.extend(copies.changes);
        self.release.objects.warnings.extend(copies.warnings);
        Ok(())
    }

    pub(crate) fn changes(&self) -> Vec<Change> {
        self.release.all_changes()
    }

    /// Checks the changes for conflicts, and adds the deployment and the warnings. The plan is blocked while
    /// the stack is being removed, or while it would disturb a migration or another rollout.
    pub(crate) fn finish(
        self,
        origin: DeploymentOrigin,
        caller: &Caller,
        policy: &ConflictPolicy,
    ) -> Result<DeployPlan, DeployError> {
        let Self { mut release, stack, options, mut replaced_binds } = self;
        release.declarer = Some(Declarer { files: Some(stack), is_admin: caller.is_admin() });
        release.waives_restore_point = options.waives_restore_point;
        let view = release.view;
        let progress_deadline = options.progress_deadline;
        if let Some(removal) = crate::stack_removal::in_progress(view, &stack.name) {
            return Ok(DeployPlan {
                blocked_by: Some(removal.to_string()),
                ..DeployPlan::default()
            });
        }
        let provenance = stack.provenance.clone();
        let header = Header {
            origin,
            provenance,
            target_revision: None,
            progress_deadline,
            is_repeat: false,
        };
        let versions = release.objects.versions.clone();
        let mut plan = release.finish(header, policy)?;
        for service in plan.objects.iter_mut().filter(|it| it.kind == "service") {
            service.replaced_binds = replaced_binds.remove(&service.name).unwrap_or_default();
        }
        // `swarm up SERVICE` must leave the stack's other services as they are.
        if options.is_partial {
            partial::check_shared_payloads(view, stack, &versions, &plan.objects)?;
            plan.blocked_by = partial::other_rollout(view, stack);
            partial::check_unnamed(view, stack, &plan.objects)?;
        }
        if may_interrupt_migration(view, &stack.name, &plan) {
            // A migration must not stop halfway. `expect` makes the write fail if one starts in the meantime.
            match jobs::no_migration_runs(view, &stack.name) {
                Ok(expect) => plan.expect.extend(expect),
                Err(migration) => plan.blocked_by = Some(migration.to_string()),
            }
        }
        plan.warnings.extend(shortages(view, &plan));
        plan.warnings.extend(left_off(view, stack, &plan));
        Ok(plan)
    }
}

/// Whether an update to `spec` must start a service again that would otherwise stay down: a failed job, or a
/// service whose restart policy has given up. Without that, `docker stack deploy` would wait forever.
pub(crate) fn is_revival(
    view: &Snapshot,
    present: &Service,
    spec: &ServiceSpec,
    now: ClusterTime,
) -> bool {
    if let Some(job) = present.job {
        let has_failed = job.outcome().is_some_and(|it| it != RunOutcome::Succeeded);
        // The user retries the job by sending the same spec again, or one with another timeout. The timeout is
        // a label, so a new one wouldn't start a run by itself.
        let is_retry =
            !differs(spec, &present.spec) || spec.job_timeout() != present.spec.job_timeout();
        // A scheduled job is left to its next run.
        return has_failed && !present.waits_for_schedule() && is_retry;
    }
    // A new label is no reason to repeat the work of a one-shot.
    if present.kind == ServiceKind::OneShot && differs(spec, &present.spec) {
        return false;
    }
    // The update replaces the tasks anyway.
    if !present.runs_alike(&present.spec, spec) && differs(spec, &present.spec) {
        return false;
    }
    // Scaling must not restart the tasks that still serve.
    if spec.mode != present.spec.mode && ServiceSlots::of(view, present).ready() > 0 {
        return false;
    }
    // A new spec would end the pause, and replace the tasks that the failed update has spared.
    let mut tasks = view.tasks_of_service(&present.id);
    if present.is_paused() && tasks.any(|task| task.wanted() && !task.is_up_to_date(present)) {
        return false;
    }
    is_broken(view, present, now) && has_given_up(view, present, DeployAction::Keep, now)
}

/// Whether a slot stays empty because the restart policy allows no further task. `action` is what the deploy
/// does with the service.
fn has_given_up(
    view: &Snapshot,
    service: &Service,
    action: DeployAction,
    now: ClusterTime,
) -> bool {
    // A task was stopped, as for a drain, and no update is going to fill its slot.
    if action != DeployAction::Update && has_stopped_slot(view, service, now) {
        return true;
    }
    // A task has failed or was interrupted, and its slot has no attempt left.
    let rule = view.verdict_rule(service);
    let slots = ServiceSlots::of(view, service);
    slots.exhausted().any(|task| rule.is_failure(task) || task.was_interrupted())
}

/// Whether a service is down, crashes, or is outdated on a node that missed its update.
fn is_broken(view: &Snapshot, service: &Service, now: ClusterTime) -> bool {
    // Jobs and migrations are judged by whether they complete.
    if service.spec.mode.is_job() || service.is_awaited {
        return false;
    }
    // A stopped service has no tasks on purpose. It is only broken if a start would leave a slot empty.
    if service.is_stopped() {
        return has_given_up(view, service, DeployAction::Keep, now);
    }
    let slots = ServiceSlots::of(view, service);
    let has_failed = slots.failed_tasks().next().is_some();
    if slots.ready() >= slots.desired {
        // A task in a crash loop also runs briefly, so after a failure all tasks must be stable.
        return has_failed && slots.awaits_verdict();
    }
    if slots.ready() == 0 || has_failed {
        return true;
    }
    // A task runs, but doesn't pass its probe.
    if slots.any_fresh(|task| task.wanted() && task.fails_probe()) {
        return true;
    }
    // A task was stopped, as for a drain, and the restart policy allows no other one.
    if has_stopped_slot(view, service, now) {
        return true;
    }
    // A node has missed the update of a global service.
    if service.spec.mode.is_global() {
        return slots.all.iter().any(|slot| !slots.outdated(slot).is_empty());
    }
    // Replicas that only lack a node don't count, so that deploys work while a host is down.
    false
}

/// A warning for each unchanged server that is short of tasks. The deploy doesn't wait for these.
fn shortages(view: &Snapshot, plan: &DeployPlan) -> Vec<String> {
    let unchanged = plan.objects.iter().filter(|object| object.action == DeployAction::Keep);
    let services = unchanged.filter_map(|object| view.service_by_name(&object.name));
    Notices::from_iter(services.filter_map(|service| shortage(view, service))).lines()
}

/// The warning for a server that has fewer healthy tasks than it should.
fn shortage(view: &Snapshot, service: &Service) -> Option<Notice> {
    let slots = ServiceSlots::of(view, service);
    let ready = slots.ready();
    let desired = slots.desired;
    let runs_to_completion = service.spec.mode.is_job() || service.is_awaited;
    if runs_to_completion || service.is_stopped() || ready >= desired {
        return None;
    }
    Some(Notice::about(&service.spec.annotations.name, |name| {
        format!(
            "service {name} has {ready} of {desired} healthy tasks; see `swarm service ps {name}`"
        )
    }))
}

/// A warning for each service of the stack that has no task after the deploy, on purpose.
fn left_off(view: &Snapshot, stack: &StackSpec, plan: &DeployPlan) -> Vec<String> {
    let warnings = plan.objects.iter().filter_map(|object| why_left_off(view, stack, object));
    Notices::from_iter(warnings).lines()
}

/// The warning for a service that stays stopped or has 0 replicas; `None` for any other object.
fn why_left_off(view: &Snapshot, stack: &StackSpec, object: &PlannedObject) -> Option<Notice> {
    let name = &object.name;
    // Only services that exist after the deploy have a spec here.
    let spec = object.spec.as_ref()?;
    let Some(file) = stack.services.iter().find(|file| file.spec.annotations.name == *name) else {
        // A deploy only starts the services of its request.
        return stays_stopped(view.service_by_name(name)?);
    };
    if !matches!(spec.mode, ServiceMode::Replicated { replicas: 0 }) {
        return None;
    }
    Some(Notice::about(name, |name| {
        if file.keeps_scale {
            format!("service {name} stays at 0 replicas; run `swarm service scale {name}=1`")
        } else {
            format!("service {name} has 0 replicas, as the files say")
        }
    }))
}

impl<'a> Candidate<'a> {
    /// Compares a service of the files with the stored one, and chooses the action. `with_objects` is the
    /// state that already has the secrets and configs of the deployment.
    fn of(
        release: &Release<'a>,
        with_objects: &Snapshot,
        file: &'a StackServiceSpec,
    ) -> Result<Self, DeployError> {
        let mut spec = file.spec.clone();
        let name = &file.spec.annotations.name;
        release.objects.bind_networks(&mut spec);
        bind_payloads(with_objects, &mut spec)?;
        let Some(present) = release.view.service_by_name(name) else {
            return Ok(Self { file, spec, present: None, action: DeployAction::Create });
        };
        if present.spec.annotations.stack() != release.stack {
            return Err(DeployError::NameTaken { kind: "service", name: name.clone() });
        }
        may_update(&present.spec, &spec)
            .map_err(|reason| DeployError::NotUpdatable { service: name.clone(), reason })?;
        // The files leave the number of replicas open, so the current one stays.
        if file.keeps_scale {
            spec.keep_scale(&present.spec);
        }
        inherit(&mut spec, &present.spec);
        let action = if differs(&spec, &present.spec) {
            DeployAction::Update
        } else if has_open_work(release, present, &spec) {
            DeployAction::Await
        } else {
            DeployAction::Keep
        };
        // An update has paused on an image that nobody had read, and this deploy brings its metadata.
        let learns_image = spec.image() == present.spec.image()
            && spec.image_metadata().is_some()
            && is_paused_unread(release.view, present);
        let mut candidate = Self { file, spec, present: Some(present), action };
        // Comparisons ignore the metadata, and only a spec that differs is stored and reviewed.
        if learns_image {
            candidate.replace_tasks();
        }
        Ok(candidate)
    }

    /// Leaves a database on its current spec. The deploy is refused if there is none.
    fn hold_back(
        &self,
        release: &mut Release<'_>,
        downgrade: &Downgrade<'_>,
    ) -> Result<(), DeployError> {
        let name = &self.spec.annotations.name;
        // Only the user knows the files and options of the command.
        let action = "deploy again with --allow-downgrade";
        let Some(present) = self.present else {
            let reason = SpecConflict::Downgrade { why: downgrade.refusal(action) };
            return Err(DeployError::conflict(format!("service {name}"), reason));
        };
        release.hold_back(name, downgrade, action);
        if present.is_stopped() {
            release.changes.push(Change::SetRunState(present.id, RunState::Starting));
        }
        Ok(())
    }

    /// Whether the service exists and the deploy may leave some of its tasks running. The placement is ignored,
    /// because a new one only replaces the tasks whose nodes no longer qualify.
    fn keeps_tasks(&self) -> bool {
        self.present.is_some_and(|present| {
            let mut spec = self.spec.clone();
            spec.task.placement.clone_from(&present.spec.task.placement);
            present.runs_alike(&present.spec, &spec)
        })
    }

    /// Forces new tasks for an existing service. A job is exempt, because it would run again.
    fn replace_tasks(&mut self) {
        if self.present.is_some() && !self.spec.mode.is_job() {
            self.force_update();
        }
    }

    /// Makes the deploy update the service, even if its spec is otherwise the same.
    fn force_update(&mut self) {
        self.spec.task.force_update = self.spec.task.force_update.saturating_add(1);
        self.action = DeployAction::Update;
    }

    /// Adds the service to the release: the changes that create, update or start it, and its entry in the
    /// deployment.
    fn write(
        mut self,
        release: &mut Release<'_>,
        options: &DeployOptions,
        ids: &mut IdSource,
        now: ClusterTime,
    ) {
        let view = release.view;
        let was_broken = self.await_if_broken(release, now);
        if self.present.is_some_and(|present| self.runs_again(view, present, options, now)) {
            self.force_update();
        }
        match self.present {
            Some(present) => release.changes.extend(self.update(view, present, now)),
            None => {
                let service = Service::new(ids.draw(), self.spec.clone());
                release.changes.push(Change::CreateService(Box::new(service)));
            }
        }
        // A deploy also starts a service that `swarm stack stop` has stopped.
        if let Some(present) = self.present
            && present.is_stopped()
        {
            release.changes.push(Change::SetRunState(present.id, RunState::Starting));
        }
        let failure_action = match self.own_failure_action() {
            Some(action) => action,
            // The release hasn't broken the service, so its failure rolls nothing back.
            None if was_broken => FailureAction::Continue,
            None => options.failure_action,
        };
        // Warn if a rollback may not be able to return to the image that runs now.
        if let Some(present) = self.present
            && failure_action == FailureAction::Rollback
            && present.kind != ServiceKind::OneShot
        {
            release.objects.warnings.extend(release_warning(view, present, &self.spec));
        }
        // `record` fills in `before`, `kind`, `deployer` and `is_declared`.
        let entry = DeployedService {
            name: self.spec.annotations.name.clone(),
            action: self.action,
            spec: Some(self.spec),
            before: None,
            keeps_scale: self.file.keeps_scale,
            failure_action,
            kind: ServiceKind::Undecided,
            deployer: String::new(),
            is_declared: false,
        };
        release.record(entry, self.present);
    }

    /// `pause` or `continue`, if the file names one of them for this service.
    fn own_failure_action(&self) -> Option<FailureAction> {
        if !self.file.names_failure_action {
            return None;
        }
        let action = self.spec.update.as_ref()?.failure_action;
        (action != FailureAction::Rollback).then_some(action)
    }

    /// Makes the deploy wait for an unchanged service that is broken, because it succeeds only if those are
    /// healthy too. Returns whether the service was broken without this release.
    fn await_if_broken(&mut self, release: &Release<'_>, now: ClusterTime) -> bool {
        let Some(present) = self.present else { return false };
        // An unfinished deployment may have found the service broken already. It then gave it the failure
        // action `continue`, which still applies.
        if self.action == DeployAction::Await {
            let unfinished = release.unfinished(&present.spec.annotations.name, Some(present));
            return unfinished
                .is_some_and(|(entry, _)| entry.failure_action == FailureAction::Continue);
        }
        if self.action == DeployAction::Keep && is_broken(release.view, present, now) {
            self.action = DeployAction::Await;
            // If the last rollback had to leave the service on this image, this is the release that broke it.
            return release.retained(&self.spec).is_none();
        }
        false
    }

    /// Whether the deploy replaces tasks that have ended and would not be restarted.
    fn runs_again(
        &self,
        view: &Snapshot,
        present: &Service,
        options: &DeployOptions,
        now: ClusterTime,
    ) -> bool {
        // A scheduled job is left to its next run.
        if present.waits_for_schedule() {
            return false;
        }
        // Unlike `swarm up`, `stack deploy` only restarts a service that the deployment waits for.
        if !options.run_ended && self.action == DeployAction::Keep {
            return false;
        }
        // The job's run was stopped before its end, or a restore has undone its work.
        if cut_short(present).is_some() || is_undone(view, present) {
            return true;
        }
        if has_given_up(view, present, self.action, now) {
            return true;
        }
        // Tasks that have succeeded run again for `swarm up`, or for new data in a secret or config. A spec of
        // the same release can only need new tasks for such data, or for a forced restart.
        let has_new_data =
            is_same_release(present, &self.spec) && !present.runs_alike(&present.spec, &self.spec);
        if !options.run_ended && !has_new_data {
            return false;
        }
        let slots = ServiceSlots::of(view, present);
        slots.exhausted().next().is_some()
    }

    /// Whether the deploy stores its spec for an existing service.
    fn writes_spec(&self, present: &Service) -> bool {
        if self.action == DeployAction::Update {
            return true;
        }
        // Otherwise the specs can only differ in their registry credentials (see `differs`). Those are stored
        // too, except for a job, which would run again.
        self.spec != present.spec && !present.spec.mode.is_job()
    }

    /// The changes for an existing service: they write the spec, resume a paused update, and allow an image
    /// that a node has refused.
    fn update(&self, view: &Snapshot, present: &Service, now: ClusterTime) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.writes_spec(present) {
            changes.push(Change::UpdateService(present.id, Box::new(self.spec.clone())));
        }
        // The spec starts no new update, so the paused one continues in the same direction.
        if let Some(paused) = present.update_status().filter(|status| status.state.is_paused())
            && present.runs_alike(&present.spec, &self.spec)
        {
            let state = if paused.state.is_rollback() {
                UpdateState::RollbackStarted
            } else {
                UpdateState::Updating
            };
            let status = Box::new(UpdateStatus::new(state, now));
            changes.push(Change::SetUpdateStatus(present.id, status));
        }
        changes.extend(order_again(view, present, &self.spec));
        changes
    }
}

/// Whether a deploy must wait for a service although its spec stays the same.
fn has_open_work(release: &Release<'_>, present: &Service, spec: &ServiceSpec) -> bool {
    let view = release.view;
    // The last deployment wrote this spec, but didn't complete.
    if release.unfinished(&spec.annotations.name, Some(present)).is_some() {
        return true;
    }
    // A rollback has cancelled the job's run, or a restore has undone its work.
    if is_cancelled(view, present) || is_undone(view, present) {
        return true;
    }
    // The migration of an earlier update still lacks its restore point.
    if migration_guard::refusal(view, present).is_some() {
        return true;
    }
    // An earlier update still runs. Jobs and migrations are judged by whether they complete instead.
    if present.is_updating() && !present.blocks_release() {
        return true;
    }
    // An earlier update is paused, and this deploy resumes it.
    if present.is_paused() {
        return true;
    }
    // A node has refused to start the image on its volume, and this deploy allows it.
    order_again(view, present, spec).is_some()
}

/// Takes over the parts of the present spec that the files do not determine.
fn inherit(spec: &mut ServiceSpec, present: &ServiceSpec) {
    // This counts forced restarts. Any other value would replace the tasks.
    spec.task.force_update = present.task.force_update;
    // Omitted rollback settings are equivalent to explicit defaults.
    let rollback = |it: &ServiceSpec| it.rollback.clone().unwrap_or_default();
    if !spec.mode.is_job() && rollback(spec) == rollback(present) {
        spec.rollback.clone_from(&present.rollback);
    }
    // Without this label, the next tasks would start with empty anonymous volumes.
    if present.annotations.fields.compose_volumes {
        spec.annotations.labels.insert(RULES_LABEL.to_owned(), COMPOSE_RULES.to_owned());
        spec.annotations.fields.compose_volumes = true;
    }
    // If no registry answered, the request has a bare tag. The stored digest then stays while the files name
    // the same image, unless the service gains host access: a deployer may have chosen that digest.
    let is_same_image = spec.annotations.fields.file_image == present.annotations.fields.file_image;
    let present_adds_digest =
        present.image().strip_prefix(spec.image()).is_some_and(|suffix| suffix.starts_with('@'));
    if is_same_image
        && present_adds_digest
        && !gains_host_access(present, spec)
        && let TaskRuntime::Container(container) = &mut spec.task.runtime
    {
        present.image().clone_into(&mut container.image);
        spec.task.placement.platforms.clone_from(&present.task.placement.platforms);
        spec.set_image_metadata(present.image_metadata().cloned());
    }
}

/// Whether the specs differ in more than their credentials, which many registries renew for each login.
fn differs(spec: &ServiceSpec, present: &ServiceSpec) -> bool {
    let mut spec = spec.clone();
    if let (TaskRuntime::Container(new), Some(old)) =
        (&mut spec.task.runtime, present.task.container())
    {
        new.pull.clone_from(&old.pull);
    }
    spec != *present
}

/// Applies `restart: true` of `depends_on`: a service restarts when that dependency gets new tasks. As in
/// Compose, such a restart causes no further one.
fn restart_dependents(view: &Snapshot, candidates: &mut [Candidate<'_>]) {
    let mut replaced = BTreeSet::new();
    for candidate in candidates.iter() {
        let Some(present) = candidate.present else { continue };
        let spec = &candidate.spec;
        if keeps_replicas(present, spec) && !present.runs_alike(&present.spec, spec) {
            replaced.insert(spec.annotations.name.clone());
        }
    }
    for candidate in candidates {
        if let Some(present) = candidate.present
            && restarts_with(view, present, &candidate.spec, &replaced)
        {
            candidate.replace_tasks();
        }
    }
}

/// Makes the deployment wait for each unchanged migration that a changing service needs, and that has not
/// completed.
fn await_migrations(view: &Snapshot, candidates: &mut [Candidate<'_>]) {
    // A migration that is awaited may in turn need another one.
    while let Some(position) = next_migration_to_await(view, candidates) {
        candidates[position].action = DeployAction::Await;
    }
}

/// The position of the first unchanged, incomplete migration that a changing service depends on.
fn next_migration_to_await(view: &Snapshot, candidates: &[Candidate<'_>]) -> Option<usize> {
    let needed: BTreeSet<&str> = candidates
        .iter()
        .filter(|candidate| candidate.action != DeployAction::Keep)
        .flat_map(|candidate| &candidate.spec.depends_on)
        .filter(|dependency| dependency.condition == DependencyCondition::Completed)
        .map(|dependency| dependency.service.as_str())
        .collect();
    let is_incomplete = |migration: &Service| {
        let slots = ServiceSlots::of(view, migration);
        slots.ready() < slots.desired
    };
    candidates.iter().position(|candidate| {
        candidate.action == DeployAction::Keep
            && needed.contains(candidate.spec.annotations.name.as_str())
            && candidate.present.is_some_and(is_incomplete)
    })
}

/// Prunes the services that the files do not define. Also takes over the removals of an unfinished
/// deployment, so that a rollback creates these services again.
fn remove_undefined(release: &mut Release<'_>, stack: &StackSpec, options: &DeployOptions) {
    let defined = declarations::of_files(stack);
    let present = services_of(release.view, release.stack);
    let mut removed: Vec<(&str, Option<&Service>)> = Vec::new();
    if options.prune {
        removed.extend(present.iter().map(|(name, service)| (*name, Some(*service))));
    }
    for entry in newest(release.view, release.stack).into_iter().flat_map(|it| &it.services) {
        let name = entry.name.as_str();
        // The unfinished deployment has already removed this service.
        if !present.contains_key(name) && release.unfinished(name, None).is_some() {
            removed.push((name, None));
        }
    }
    for (name, service) in removed {
        // The files define the service, possibly in an inactive profile, so it isn't pruned.
        if defined.contains(name) {
            continue;
        }
        if let Some(service) = service {
            release.changes.push(Change::RemoveService(service.id));
        }
        release.record(removal_entry(name, options.failure_action), service);
    }
}

/// The deployment's entry for a service that it removes.
fn removal_entry(name: &str, failure_action: FailureAction) -> DeployedService {
    DeployedService {
        name: name.to_owned(),
        action: DeployAction::Remove,
        spec: None,
        before: None,
        keeps_scale: false,
        failure_action,
        kind: ServiceKind::Undecided,
        deployer: String::new(),
        is_declared: false,
    }
}

/// Whether the plan supersedes a deployment, starts a job, or changes a migration.
fn may_interrupt_migration(view: &Snapshot, stack: &str, plan: &DeployPlan) -> bool {
    if newest(view, stack).is_some_and(|deployment| deployment.status.state.is_active()) {
        return true;
    }
    for object in plan.objects.iter().filter(|object| object.kind == "service") {
        if object.runs_job {
            return true;
        }
        if matches!(object.action, DeployAction::Update | DeployAction::Remove)
            && let Some(service) = view.service_by_name(&object.name)
            && is_migration(view, service)
        {
            return true;
        }
    }
    false
}
