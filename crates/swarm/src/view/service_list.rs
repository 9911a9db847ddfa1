//! The table that `swarm service ls` prints.

use std::collections::BTreeMap;

use swarm_client::ServiceRow;
use swarm_types::Timestamp;
use swarm_types::spec::service::ServiceMode;
use swarm_types::text::{natural_cmp, short_id};

use super::{familiar, ports, schedule};
use crate::output::{List, ListKind, Row};

static KIND: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}",
    headers: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Mode", "MODE"),
        ("Replicas", "REPLICAS"),
        ("Image", "IMAGE"),
        ("Ports", "PORTS"),
        ("LastRun", "LAST RUN"),
        ("NextRun", "NEXT RUN"),
        ("ForkOf", "FORK OF"),
    ],
    raw: &[
        ("id", "{{.ID}}"),
        ("name", "{{.Name}}"),
        ("mode", "{{.Mode}}"),
        ("replicas", "{{.Replicas}}"),
        ("image", "{{.Image}}"),
        ("ports", "{{.Ports}}"),
    ],
    quiet: "{{.ID}}",
    config_key: "servicesFormat",
};

/// The table for a list with jobs.
static WITH_JOBS: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}\t{{.LastRun}}\t{{.NextRun}}",
    ..KIND
};

/// Returns the rows, sorted by name.
pub(crate) fn list(mut services: Vec<ServiceRow>) -> List {
    services.sort_by(|a, b| natural_cmp(name(a), name(b)));
    let has_jobs = services.iter().any(|row| row.service.job.is_some());
    List::new(if has_jobs { &WITH_JOBS } else { &KIND }, services.iter().map(row).collect())
        .with_optional_columns(&["ForkOf"], "")
}

fn row(row: &ServiceRow) -> Row {
    let spec = &row.service.spec;
    let image = spec.task.container().map_or("", |it| it.image.as_str());
    Row::new([
        ("ID", short_id(row.service.id.as_str()).to_owned()),
        ("Name", name(row).to_owned()),
        ("Mode", spec.mode.as_str().replace('-', " ")),
        ("Replicas", replicas(row)),
        ("Image", familiar(image)),
        ("Ports", ports::of_service(&row.service.endpoint.ports)),
        ("LastRun", schedule::last_run(&row.service, Timestamp::now()).unwrap_or_default()),
        ("NextRun", schedule::next_run(&row.service, Timestamp::now()).unwrap_or_default()),
        ("ForkOf", spec.annotations.fork_source().to_owned()),
    ])
    .in_tables("Image", with_outdated(image, row))
}

/// The image of the spec, and what the tasks run that an update has not replaced.
fn with_outdated(image: &str, row: &ServiceRow) -> String {
    let name = familiar(image);
    let mut counts = BTreeMap::<String, u64>::new();
    for (other, count) in &row.outdated {
        let version = match familiar(other) {
            _ if other == image => "an earlier spec".to_owned(),
            other if other == name => "an earlier build".to_owned(),
            other => other,
        };
        *counts.entry(version).or_default() += count;
    }
    let phrase = |(version, count): (String, u64)| match count {
        1 => format!("1 task runs {version}"),
        _ => format!("{count} tasks run {version}"),
    };
    match Vec::from_iter(counts.into_iter().map(phrase)).join(", ") {
        phrases if phrases.is_empty() => name,
        phrases => format!("{name} ({phrases})"),
    }
}

fn name(row: &ServiceRow) -> &str {
    &row.service.spec.annotations.name
}

fn replicas(row: &ServiceRow) -> String {
    if row.service.is_stopped() {
        let running = row.job.map_or(row.running, |job| job.running);
        return format!("{running}/0 (stopped)");
    }
    if let Some(job) = row.job {
        let most = row.concurrent();
        let total = row.desired;
        return format!("{}/{most} ({}/{total} completed)", job.running, job.completed);
    }
    let counts = format!("{}/{}", row.running, row.desired);
    match (row.service.spec.task.placement.max_replicas, row.service.spec.mode) {
        (0, _) => counts,
        (most, ServiceMode::Replicated { .. }) => format!("{counts} (max {most} per node)"),
        _ => counts,
    }
}

#[cfg(test)]
mod tests {
    use swarm_client::JobProgress;
    use swarm_types::Service;

    use super::*;
    use crate::output::tests::render_list;
    use crate::view::fixture;

    fn row(service: Service, running: u64, job: Option<JobProgress>) -> ServiceRow {
        let (outdated, has_registry_auth) = Default::default();
        ServiceRow {
            service,
            running,
            desired: 3,
            outdated,
            has_registry_auth,
            is_completed: false,
            job,
        }
    }

    #[test]
    fn table_says_what_outdated_tasks_run() {
        let same = "docker.io/library/web:1";
        let build = "web:1@sha256:0";
        for (outdated, expected) in [
            (vec![], "web:1"),
            (vec![("web:0@sha256:0", 2), ("web:0", 1)], "web:1 (3 tasks run web:0)"),
            (vec![(build, 1)], "web:1 (1 task runs an earlier build)"),
            (
                vec![(same, 2), ("web:0", 1)],
                "web:1 (2 tasks run an earlier spec, 1 task runs web:0)",
            ),
        ] {
            let outdated = outdated.into_iter().map(|(image, n)| (image.to_owned(), n)).collect();
            let web = row(fixture::service("web", 1), 3, None);
            let list = list(vec![ServiceRow { outdated, ..web }]);

            assert_eq!(render_list(&list, "table {{.Image}}"), format!("IMAGE\n{expected}\n"));
            assert_eq!(render_list(&list, "{{.Image}}"), "web:1\n");
        }
    }

    #[test]
    fn services_look_as_dockers_do() {
        let mut web = fixture::service("web-10", 1);
        web.spec.task.placement.max_replicas = 2;
        let api = fixture::service("web-2", 2);
        let mut job = fixture::service("job", 3);
        job.spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 3 };
        let runs = JobProgress { running: 2, completed: 1 };
        let list = list(vec![row(web, 2, None), row(api, 3, None), row(job, 3, Some(runs))]);

        let expected = "\
ID             NAME      MODE             REPLICAS               IMAGE     PORTS
ID3            job       replicated job   2/2 (1/3 completed)    web:1     *:8080->80/tcp
ID2            web-2     replicated       3/3                    web:1     *:8080->80/tcp
ID1            web-10    replicated       2/3 (max 2 per node)   web:1     *:8080->80/tcp
"
        .replace("ID3         ", &fixture::short_id::<swarm_types::ServiceId>(3))
        .replace("ID2         ", &fixture::short_id::<swarm_types::ServiceId>(2))
        .replace("ID1         ", &fixture::short_id::<swarm_types::ServiceId>(1));
        assert_eq!(render_list(&list, "table"), expected);
        let modes = "job replicated job\nweb-2 replicated\nweb-10 replicated\n";
        assert_eq!(render_list(&list, "{{.Name}} {{.Mode}}"), modes);
        assert!(render_list(&list, "raw").starts_with("id: "));
    }
}
