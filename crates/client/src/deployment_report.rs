//! The table of a deployment, and the sentences about its result.

use swarm_types::fault::RolloutFault;
use swarm_types::image::familiar;
use swarm_types::object::deployment::{
    DeployAction, DeploymentFailure, DeploymentState, DeploymentView, RolloutState, ServiceView,
    rollback_arguments,
};
use swarm_types::provenance::{Commit, Provenance};
use swarm_types::text::short_id;

/// A header, and a row for each service that changes. Empty if none does.
///
/// The column of tasks has a fixed width, so that a row only changes with its own service.
#[must_use]
pub fn table(deployment: &DeploymentView) -> Vec<String> {
    if deployment.services.is_empty() {
        return Vec::new();
    }
    let rows = deployment.services.iter().map(|service| {
        [service.name.clone(), versions(service), tasks(service), status(deployment, service)]
    });
    let header = ["SERVICE", "VERSION", "SERVING", "STATUS"].map(str::to_owned);
    let rows: Vec<[String; 4]> = [header].into_iter().chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let first = width(0).unwrap_or(0);
    let second = width(1).unwrap_or(0);
    let line = |[name, versions, tasks, status]: &[String; 4]| {
        format!("{name:<first$}   {versions:<second$}   {tasks:<7}   {status}")
    };
    rows.iter().map(line).collect()
}

/// The names of the services that a deployment changes, or the target of a rollback.
#[must_use]
pub fn summary(deployment: &DeploymentView) -> String {
    let changed = deployment.services.iter().filter(|it| it.action != DeployAction::Keep);
    match (deployment.is_rollback, deployment.target_revision) {
        (false, _) => Vec::from_iter(changed.map(|it| it.name.as_str())).join(", "),
        (true, 0) => "rollback".to_owned(),
        (true, revision) => format!("rollback to {revision}"),
    }
}

/// The name of a release for people: its commit, and its message or else the subject of the commit. Also
/// names the commits of images that were built from another one. Empty if nothing is known.
#[must_use]
pub fn release_name(deployment: &DeploymentView) -> String {
    let Provenance { commit, subject, message } = &deployment.provenance;
    let others = deployment.build_commits.iter().filter(|it| Some(*it) != commit.as_ref());
    let others = Vec::from_iter(others.map(Commit::short)).join(", ");
    let parts = [
        commit.as_ref().map(Commit::short).unwrap_or_default(),
        if message.is_empty() { subject } else { message }.clone(),
        if others.is_empty() { others } else { format!("(images of {others})") },
    ];
    Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(" ")
}

/// A revision, with its [`release_name`] if `deployments` have it. 0 is the state that no deployment recorded.
#[must_use]
pub fn revision_name(revision: u64, deployments: &[DeploymentView]) -> String {
    let name = deployments.iter().find(|it| it.revision == revision).map(release_name);
    match name.filter(|it| !it.is_empty()) {
        _ if revision == 0 => "its earlier specs".to_owned(),
        Some(name) => format!("revision {revision}: {name}"),
        None => format!("revision {revision}"),
    }
}

/// An image for people. A build has its commit in place of the tag `latest`, or after another tag.
#[must_use]
pub fn version(image: &str, commit: Option<&Commit>) -> String {
    let name = familiar(image);
    match commit {
        Some(commit) => format!("{} {}", name.trim_end_matches(":latest"), commit.short()),
        None => name,
    }
}

/// The [`failures`], and as the last line the result with the next command.
#[must_use]
pub fn result(deployment: &DeploymentView) -> Vec<String> {
    let mut lines = failures(deployment);
    lines.push(last_line(deployment));
    lines
}

/// The failures, and what a rollback could not undo.
#[must_use]
pub fn failures(deployment: &DeploymentView) -> Vec<String> {
    let is_listed = |it: &&DeploymentFailure| !matches!(it.fault, RolloutFault::Superseded { .. });
    let mut lines: Vec<String> =
        deployment.failures.iter().filter(is_listed).map(ToString::to_string).collect();
    if deployment.state != DeploymentState::Completed && !deployment.failures.is_empty() {
        lines.extend(deployment.services.iter().filter_map(not_undone));
    }
    if deployment.offers_data_rollback {
        lines.push(format!(
            "if this release has damaged the data, set aside all writes since the restore point with `swarm stack rollback --data {}`",
            rollback_arguments(&deployment.stack, deployment.data_undo_revision)
        ));
    }
    lines
}

fn not_undone(service: &ServiceView) -> Option<String> {
    let name = &service.name;
    match service.state {
        RolloutState::Healthy if service.is_job && service.is_irreversible => {
            Some(format!("job {name} has already run, and its work is not undone"))
        }
        _ if service.is_job && service.is_irreversible && service.serving > 0 => {
            Some(format!("job {name} still runs, and its work is not undone"))
        }
        _ if service.is_job && service.is_irreversible => {
            Some(format!("job {name} has started, and may have done a part of its work"))
        }
        _ => None,
    }
}

fn last_line(deployment: &DeploymentView) -> String {
    let stack = &deployment.stack;
    let revision = deployment.revision;
    let subject = format!("Revision {revision} of stack {stack}");
    let inspect = match deployment.failures.iter().find(|it| !it.service.is_empty()) {
        Some(it)
            if it.task.is_some() || matches!(it.fault, RolloutFault::RequestsFailed { .. }) =>
        {
            format!("`swarm service logs {}`", it.service)
        }
        Some(it) => format!("`swarm service ps {}`", it.service),
        None => format!("`swarm stack ps {stack}`"),
    };
    match deployment.state {
        DeploymentState::Running => {
            format!("{subject} continues: follow it with `swarm stack status --wait {stack}`")
        }
        DeploymentState::Completed if deployment.is_rollback && deployment.target_revision > 0 => {
            let target = deployment.target_revision;
            format!(
                "Stack {stack} is back at revision {target}, as revision {revision}: see {inspect}"
            )
        }
        DeploymentState::Completed => format!("{subject} is complete: see {inspect}"),
        DeploymentState::RollingBack => {
            format!(
                "{subject} failed and rolls back: follow it with `swarm stack status --wait {stack}`"
            )
        }
        DeploymentState::NotRolledBack => {
            let retained =
                deployment.services.iter().filter(|it| it.state == RolloutState::Retained);
            let retained = Vec::from_iter(retained.map(|it| it.name.as_str())).join(", ");
            format!(
                "{subject} failed and was not rolled back for {retained}: see {inspect}. If the \
                 earlier image can read what the new one wrote, run `swarm stack rollback \
                 --allow-downgrade {}`",
                rollback_arguments(stack, deployment.undo_revision)
            )
        }
        DeploymentState::RolledBack => {
            format!("{subject} failed and was rolled back: see {inspect}")
        }
        DeploymentState::Failed => format!("{subject}{}", failed(deployment, &inspect)),
        DeploymentState::Superseded => {
            let by = deployment.failures.last().filter(|it| it.service.is_empty());
            let by = by.map(|it| format!(" ({})", it.fault)).unwrap_or_default();
            format!("{subject} was superseded{by}: see `swarm stack status --wait {stack}`")
        }
    }
}

/// The end of the last line of a deployment that has failed.
fn failed(deployment: &DeploymentView, inspect: &str) -> String {
    if deployment.is_first || deployment.is_rollback {
        let kind = if deployment.is_rollback { ", a rollback," } else { "" };
        return format!("{kind} failed and stays in place: see {inspect}, and deploy again");
    }
    let has_tried = |it: &DeploymentFailure| it.is_of_rollback && !it.fault.prevents_rollback();
    let and = if deployment.failures.iter().any(has_tried) {
        ", and so did its rollback"
    } else {
        " and was not rolled back"
    };
    format!(
        " failed{and}. Its services may run mixed versions: see {inspect}, and deploy again or run \
         `swarm stack rollback {}`",
        rollback_arguments(&deployment.stack, deployment.undo_revision)
    )
}

/// The old and the new image. Two builds of one tag and commit are told apart by their digests.
#[must_use]
pub fn versions(service: &ServiceView) -> String {
    let old = version(&service.old_image, service.old_commit.as_ref());
    let new = version(&service.new_image, service.new_commit.as_ref());
    let digest = |image: &str| {
        image.split_once("@sha256:").map(|(_, it)| format!("@{}", short_id(it))).unwrap_or_default()
    };
    match (service.old_image.as_str(), service.new_image.as_str()) {
        (before, after) if before == after || before.is_empty() => new,
        (_, "") => old,
        (before, after) if old == new => {
            format!("{old}{} -> {new}{}", digest(before), digest(after))
        }
        _ => format!("{old} -> {new}"),
    }
}

/// Running and desired tasks, as in `2/3`; `-` for a job and a removed service.
#[must_use]
pub fn tasks(service: &ServiceView) -> String {
    let is_removed = service.action == DeployAction::Remove && service.desired == 0;
    if service.is_job || service.is_periodic || is_removed {
        "-".to_owned()
    } else {
        format!("{}/{}", service.serving, service.desired)
    }
}

/// The sentence about services that have gone down since the deployment completed; `None` without any.
#[must_use]
pub fn outage(deployment: &DeploymentView) -> Option<String> {
    let down = deployment.services.iter().filter(|it| is_short(deployment, it) && it.serving == 0);
    let names = Vec::from_iter(down.map(|it| it.name.as_str())).join(", ");
    let DeploymentView { revision, stack, .. } = deployment;
    (!names.is_empty()).then(|| {
        format!(
            "Revision {revision} of stack {stack} had completed, but no task of {names} runs now: \
             see `swarm doctor`"
        )
    })
}

/// The sentence about the stack's stopped services; `None` without any.
#[must_use]
pub fn stopped(deployment: &DeploymentView) -> Option<String> {
    let names = deployment.stopped_services.join(", ");
    let stack = &deployment.stack;
    (!names.is_empty())
        .then(|| format!("Stopped: {names}. To start, run `swarm stack start {stack}`."))
}

/// Whether the service has lost tasks since the deployment completed.
#[must_use]
pub fn is_short(deployment: &DeploymentView, service: &ServiceView) -> bool {
    deployment.state == DeploymentState::Completed && service.waits_for.is_some()
}

/// How far a service has come, and what it waits for.
#[must_use]
pub fn status(deployment: &DeploymentView, service: &ServiceView) -> String {
    let state = progress(deployment, service);
    match &service.waits_for {
        // `swarm doctor` has the advice for the root cause.
        Some(cause) if is_short(deployment, service) => format!("{state}: {cause}"),
        Some(cause) => format!("{state}: {}", cause.with_advice()),
        None => state,
    }
}

/// How far a service has come, in a few words.
#[must_use]
pub fn progress(deployment: &DeploymentView, service: &ServiceView) -> String {
    let ready = service.ready;
    let desired = service.desired;
    let failure = deployment.failures.iter().rfind(|it| it.service == service.name);
    let failure = failure.filter(|it| {
        !matches!(
            it.fault,
            RolloutFault::ServiceChanged
                | RolloutFault::ServiceRemoved
                | RolloutFault::ServiceStopped
        )
    });
    match service.state {
        _ if deployment.stopped_services.contains(&service.name) && !service.is_job => {
            "stopped".to_owned()
        }
        _ if is_short(deployment, service) && service.serving == 0 => "down".to_owned(),
        _ if is_short(deployment, service) => "degraded".to_owned(),
        RolloutState::InProgress | RolloutState::RollingBack if !deployment.state.is_active() => {
            "unfinished".to_owned()
        }
        RolloutState::InProgress if service.is_job => format!("{ready}/{desired} completed"),
        RolloutState::InProgress if service.action == DeployAction::Create => "starting".to_owned(),
        RolloutState::InProgress => format!("{ready}/{desired} updated"),
        // The node can still refuse the earlier image, and then the ready tasks have the newer one.
        RolloutState::RollingBack => "trying to roll back".to_owned(),
        RolloutState::Healthy if service.action == DeployAction::Remove => "removed".to_owned(),
        RolloutState::Healthy if service.is_job && service.serving == 0 => "completed".to_owned(),
        RolloutState::Healthy if service.is_periodic => "saved, not run".to_owned(),
        RolloutState::Healthy if service.waits_for.is_some() => "running".to_owned(),
        RolloutState::Healthy => "done".to_owned(),
        RolloutState::RolledBack if service.old_image.is_empty() => "removed again".to_owned(),
        RolloutState::RolledBack => "rolled back".to_owned(),
        RolloutState::Failed if failure.is_some_and(|it| it.is_of_rollback) => {
            "rollback failed".to_owned()
        }
        RolloutState::Failed => "failed".to_owned(),
        RolloutState::Retained => "not rolled back".to_owned(),
        RolloutState::Cancelled if service.serving > 0 => "still runs".to_owned(),
        RolloutState::Cancelled if failure.is_some() => "failed".to_owned(),
        RolloutState::Cancelled if service.is_irreversible => "started, no retry".to_owned(),
        RolloutState::Cancelled => "cancelled".to_owned(),
        RolloutState::Unchanged => "unchanged".to_owned(),
    }
}

/// The state of a deployment in lists.
#[must_use]
pub fn state_name(deployment: &DeploymentView) -> String {
    let state = deployment.state.as_str();
    if deployment.lost_images.is_empty() {
        state.to_owned()
    } else {
        format!("{state}, not restorable")
    }
}

/// Why a rollback cannot return to a completed deployment; `None` if it can.
#[must_use]
pub fn lost_images(deployment: &DeploymentView) -> Option<String> {
    let images = Vec::from_iter(deployment.lost_images.iter().map(|it| familiar(it)));
    (!images.is_empty()).then(|| {
        format!(
            "Revision {} cannot be restored: no running node and no registry has its build of {}.",
            deployment.revision,
            images.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::deployment;

    fn service(name: &str, images: [&str; 2], state: RolloutState) -> ServiceView {
        ServiceView {
            name: name.to_owned(),
            action: DeployAction::Update,
            state,
            is_irreversible: false,
            is_job: false,
            is_periodic: false,
            old_image: images[0].to_owned(),
            new_image: images[1].to_owned(),
            old_commit: None,
            new_commit: None,
            serving: 3,
            ready: 1,
            desired: 3,
            waits_for: None,
            warning: String::new(),
        }
    }

    #[test]
    fn table_shows_versions_and_counts_old_tasks_as_serving() {
        let builds = [1, 2].map(|digit| format!("web:8@sha256:{}", digit.to_string().repeat(64)));
        let mut app = service("app", ["app:7", "app:8"], RolloutState::InProgress);
        app.waits_for = Some(swarm_types::fault::Fault::note("a task starts"));
        let web = service("web", [&builds[0], &builds[1]], RolloutState::Healthy);

        let lines = table(&deployment(DeploymentState::Running, vec![app, web]));

        let expected = [
            "SERVICE   VERSION                                    SERVING   STATUS",
            "app       app:7 -> app:8                             3/3       1/3 updated: a task starts",
            "web       web:8@111111111111 -> web:8@222222222222   3/3       done",
        ];
        assert_eq!(lines, expected);
        assert!(table(&deployment(DeploymentState::Completed, Vec::new())).is_empty());
    }

    #[test]
    fn check_or_scheduled_job_is_not_shown_as_done() {
        let check = service("check", ["app:7", "app:8"], RolloutState::Healthy);
        let check = ServiceView { is_periodic: true, serving: 0, ready: 0, desired: 1, ..check };
        let release = deployment(DeploymentState::Completed, vec![check.clone()]);

        assert_eq!([tasks(&check), status(&release, &check)], ["-", "saved, not run"]);
    }

    #[test]
    fn release_is_named_by_its_commit_and_by_those_of_older_builds() {
        let [old, new] = ["1111111aaa", "2222222bbb+dirty"].map(|it| it.parse::<Commit>().ok());
        let web =
            service("web", ["web:latest@sha256:1", "web:latest@sha256:2"], RolloutState::Healthy);
        let web = ServiceView { old_commit: old.clone(), new_commit: new.clone(), ..web };
        let mut release = deployment(DeploymentState::Completed, Vec::new());
        assert_eq!(revision_name(8, std::slice::from_ref(&release)), "revision 8");
        release.build_commits = [old, new.clone()].into_iter().flatten().collect();
        release.provenance =
            Provenance { commit: new, subject: "Add a cart".into(), message: String::new() };

        assert_eq!(versions(&web), "web 1111111 -> web 2222222+dirty");
        assert_eq!(release_name(&release), "2222222+dirty Add a cart (images of 1111111)");
        release.provenance.message = "hotfix".into();
        assert_eq!(
            revision_name(8, &[release]),
            "revision 8: 2222222+dirty hotfix (images of 1111111)"
        );
    }

    #[test]
    fn result_of_a_rollback_names_the_retained_service_and_the_migration() {
        let db = service("db", ["pg:16", "pg:17"], RolloutState::Retained);
        let migrate = service("migrate", ["app:7", "app:8"], RolloutState::Healthy);
        let migrate = ServiceView { is_job: true, is_irreversible: true, ..migrate };
        let mut failed = deployment(DeploymentState::NotRolledBack, vec![db, migrate]);
        let service = "db".to_owned();
        let changed =
            RolloutFault::DataChanged { service, volume: "pg".into(), image: "pg:17".into() };
        failed.failures = vec![failure_of("app", false), DeploymentFailure::new("db", changed)];

        let expected = [
            "service app: why",
            "service db was not rolled back: volume pg may have changed since pg:17 started",
            "job migrate has already run, and its work is not undone",
            "Revision 8 of stack shop failed and was not rolled back for db: see `swarm service ps \
             app`. If the earlier image can read what the new one wrote, run `swarm stack rollback \
             --allow-downgrade shop`",
        ];
        assert_eq!(result(&failed), expected);
    }

    #[test]
    fn service_is_not_called_rolled_back_before_its_rollback_has_ended() {
        for (state, expected) in [
            (RolloutState::RollingBack, "trying to roll back"),
            (RolloutState::RolledBack, "rolled back"),
            (RolloutState::Retained, "not rolled back"),
        ] {
            let worker = service("worker", ["app:7", "app:8"], state);
            let failed = deployment(DeploymentState::RollingBack, vec![worker]);

            assert_eq!(progress(&failed, &failed.services[0]), expected);
        }
    }

    #[test]
    fn printed_rollbacks_name_their_revision() {
        for (state, command) in [
            (DeploymentState::Failed, "`swarm stack rollback --revision 5 shop`"),
            (
                DeploymentState::NotRolledBack,
                "`swarm stack rollback --allow-downgrade --revision 5 shop`",
            ),
        ] {
            let mut failed = deployment(state, Vec::new());
            failed.undo_revision = Some(5);
            failed.data_undo_revision = Some(7);
            failed.offers_data_rollback = true;

            let lines = result(&failed);

            assert!(
                lines[0].ends_with("`swarm stack rollback --data --revision 7 shop`"),
                "{lines:?}"
            );
            assert!(lines[1].ends_with(command), "{lines:?}");
        }
    }

    fn failure_of(service: &str, is_of_rollback: bool) -> DeploymentFailure {
        let fault = RolloutFault::NoNodeForSpec { why: "why".to_owned() };
        DeploymentFailure { is_of_rollback, ..DeploymentFailure::new(service, fault) }
    }

    #[test]
    fn only_a_migration_that_never_started_is_printed_as_cancelled() {
        for (serving, is_irreversible, failed, expected) in [
            (0, false, "app", "cancelled"),
            (0, true, "app", "started, no retry"),
            (0, true, "migrate", "failed"),
            (1, true, "migrate", "still runs"),
        ] {
            let migrate = service("migrate", ["app:7", "app:8"], RolloutState::Cancelled);
            let migrate = ServiceView { is_job: true, is_irreversible, serving, ..migrate };
            let mut undone = deployment(DeploymentState::RolledBack, Vec::new());
            undone.failures.push(failure_of(failed, false));

            assert_eq!(status(&undone, &migrate), expected);
        }
    }

    #[test]
    fn failed_rollback_is_named_in_the_row_the_failure_and_the_last_line() {
        let app = service("app", ["app:7", "app:8"], RolloutState::Failed);
        let mut failed = deployment(DeploymentState::Failed, vec![app]);
        failed.failures = vec![failure_of("app", false), failure_of("app", true)];

        let lines = result(&failed);

        assert!(table(&failed)[1].ends_with("rollback failed"));
        assert_eq!(lines[..2], ["service app: why", "the rollback of service app failed: why"]);
        assert!(lines[2].starts_with("Revision 8 of stack shop failed, and so did its rollback."));
    }
}
