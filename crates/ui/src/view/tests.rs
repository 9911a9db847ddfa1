mod timeline;

use swarm_client::{ClusterVolume, ServiceRow, VolumeState};
use swarm_docker_json::view::fixture;
use swarm_types::fault::Fault;
use swarm_types::object::deployment::{DeploymentFailure, DeploymentState, DeploymentView};
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume::ReportedVolume;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{IdSource, Rights, Role, Stacks, Task, TaskState};

use super::parts::short_digests;
use super::*;

const DIGEST: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn row(name: &str) -> ServiceRow {
    let service = fixture::service(name, 1);
    let outdated = Default::default();
    ServiceRow {
        service,
        running: 1,
        desired: 2,
        outdated,
        has_registry_auth: false,
        is_completed: false,
        job: None,
    }
}

/// Tasks of the service `web`, the newest of a slot first: slot, and error. Without an error it runs.
fn cluster(tasks: &[(u64, &str)]) -> Cluster {
    let mut ids = IdSource::seeded(7);
    let task = |(slot, error): &(u64, &str)| {
        let state = if error.is_empty() { TaskState::Running } else { TaskState::Failed };
        let mut task = Task { id: ids.draw(), slot: *slot, ..fixture::task(state) };
        let fault = Fault { text: error.replace("ID", task.id.as_str()), ..Fault::default() };
        task.status.fault = (!error.is_empty()).then(|| fault.into());
        task
    };
    let tasks = tasks.iter().map(task).collect();
    Cluster { services: vec![row("web")], tasks, ..Cluster::default() }
}

fn problem(kind: ProblemKind, object: &str, text: &str) -> Problem {
    Problem {
        key: object.to_owned(),
        kind,
        severity: Severity::Fault,
        object: object.to_owned(),
        node: None,
        stack: String::new(),
        since: None,
        text: text.to_owned(),
        advice: "".into(),
        cause: None,
        fault: None,
    }
}

fn deployment(revision: u64) -> DeploymentView {
    DeploymentView {
        id: IdSource::seeded(1).draw(),
        stack: "shop".to_owned(),
        revision,
        caller: String::new(),
        provenance: Default::default(),
        fork_source: String::new(),
        build_commits: Vec::new(),
        is_first: false,
        is_rollback: false,
        target_revision: 0,
        undo_revision: None,
        data_undo_revision: None,
        index: 0,
        created_at: Timestamp(0),
        state: DeploymentState::Completed,
        failures: Vec::new(),
        services: Vec::new(),
        offers_data_rollback: false,
        drifted_services: Vec::new(),
        stopped_services: Vec::new(),
        lost_images: Vec::new(),
    }
}

fn html_for(role: Role, address: &Address, cluster: &Cluster) -> String {
    let visitor = &Visitor::with(Rights::new(role, Stacks::All));
    let readings = &Readings::default();
    let now = Timestamp(0);
    update(address, &Scene { visitor, cluster, feed: None, readings, now }).into_string()
}

fn html_of(address: &Address, cluster: &Cluster) -> String {
    html_for(Role::Admin, address, cluster)
}

fn web() -> Address {
    Address::Service("web".to_owned())
}

#[track_caller]
fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { panic!("no {part} in {rest}") };
        rest = after;
    }
}

#[tokio::test]
async fn names_and_errors_cannot_become_markup() {
    let evil = "\"><script>`<script>`";
    let mut cluster = cluster(&[(1, evil)]);
    cluster.services.push(row(evil));
    cluster.problems.push(problem(ProblemKind::CrashLoop, evil, evil));

    let service = Address::Service(evil.to_owned());
    let task = Address::Task(cluster.tasks[0].id);
    for address in [Address::Overview, Address::Stacks, web(), service, task] {
        let page = html_of(&address, &cluster);
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script"), "{page}");
    }
}

#[tokio::test]
async fn outage_leads_the_overview_and_folds_the_warnings() {
    let mut cluster = cluster(&[]);
    let reminder = problem(ProblemKind::NoBackup, "pg", "pg has no backup");
    let reminder = Problem { severity: Severity::Warning, ..reminder };
    cluster.problems = vec![problem(ProblemKind::CrashLoop, "web", "exit 3"), reminder];
    assert!(!html_of(&Address::Overview, &cluster).contains("is down"), "one task still serves");

    cluster.services[0].running = 0;

    let parts =
        ["is down: web crashes", "Restart", "<h2>2 problems", "<summary>1 warning", "no backup"];
    assert_in_order(&html_of(&Address::Overview, &cluster), &parts);
}

#[tokio::test]
async fn failing_route_is_an_outage_although_its_tasks_run() {
    let mut cluster = cluster(&[]);
    cluster.problems = vec![problem(ProblemKind::RouteFailing, "web", "247 of 247")];

    assert_in_order(&html_of(&Address::Overview, &cluster), &["is down: requests to web fail"]);
}

#[tokio::test]
async fn outage_blames_the_root_cause_and_offers_no_action_on_an_effect() {
    let mut cluster = cluster(&[]);
    let node = problem(ProblemKind::NodeDown, "w1", "node w1 is down");
    let node = Problem { advice: "wait for the automatic failover".into(), ..node };
    let effect = problem(ProblemKind::RouteFailing, "web", "247 of 247");
    cluster.problems = vec![node, Problem { cause: Some("w1".to_owned()), ..effect }];

    let page = html_of(&Address::Overview, &cluster);

    assert_in_order(&page, &["web is down: node w1 is down", "wait for the automatic failover"]);
    assert!(!page.contains("Restart") && !page.contains("Roll back"), "{page}");
}

#[tokio::test]
async fn outage_blames_no_service_while_a_lost_node_may_be_undetected() {
    for (nodes, age_secs, is_blamed) in [(2, 3, false), (2, 20, true), (1, 3, true)] {
        let mut cluster = cluster(&[]);
        let mut ids = IdSource::seeded(1);
        let role = swarm_types::spec::node::NodeRole::Worker;
        cluster.nodes = (0..nodes).map(|_| testkit::objects::node(ids.draw(), role)).collect();
        cluster.services[0].running = 0;
        let since = Some(Timestamp(-age_secs * 1_000_000_000));
        cluster.problems =
            vec![Problem { since, ..problem(ProblemKind::Unhealthy, "web", "no db") }];

        let page = html_of(&Address::Overview, &cluster);

        assert_in_order(&page, &["web is down", "no db"]);
        assert_eq!(page.contains("is down: web is unhealthy"), is_blamed, "{page}");
        assert_eq!(page.contains("Restart"), is_blamed, "{page}");
    }
}

#[tokio::test]
async fn outage_after_a_release_blames_the_release() {
    let mut cluster = cluster(&[]);
    cluster.services[0].running = 0;
    let release = problem(ProblemKind::DeploymentFailed, "shop", "revision 2 was not rolled back");
    let effect = problem(ProblemKind::CrashLoop, "web", "exit 3");
    cluster.problems = vec![Problem { cause: Some("shop".to_owned()), ..effect }, release];

    let page = html_of(&Address::Overview, &cluster);

    assert_in_order(&page, &["the release of web has failed", "was not rolled back", "1 effect"]);
    assert!(!page.contains("Restart"), "{page}");
}

#[tokio::test]
async fn page_of_a_deployment_says_that_it_was_not_rolled_back_and_why() {
    use swarm_types::fault::RolloutFault;
    let changed = RolloutFault::DataChanged {
        service: "db".into(),
        volume: "pg".into(),
        image: "pg:18".into(),
    };
    let mut cluster = cluster(&[]);
    cluster.deployments = vec![DeploymentView {
        state: DeploymentState::NotRolledBack,
        failures: vec![DeploymentFailure::new("db", changed)],
        ..deployment(2)
    }];

    let page = html_of(&Address::Deployment("shop".to_owned(), 2), &cluster);

    assert_in_order(
        &page,
        &["bad", ">not rolled back<", "db was not rolled back: volume pg may have"],
    );
}

#[tokio::test]
async fn pages_of_a_crash_show_the_end_of_its_log() {
    let mut cluster = cluster(&[(1, "exit 1")]);
    let task = cluster.tasks[0].id;
    cluster.output = Some((task, vec!["Error: <old> data".to_owned(), "bye".to_owned()]));

    for address in [web(), Address::Task(task)] {
        let parts = ["Last output of web.1", "Error: &lt;old&gt; data\nbye"];
        assert_in_order(&html_of(&address, &cluster), &parts);
    }
}

#[tokio::test]
async fn finished_migration_does_not_count_as_down() {
    let mut cluster = cluster(&[]);
    cluster.services[0].running = 2;
    cluster.services.push(ServiceRow { running: 0, is_completed: true, ..row("migrate") });

    let parts = ["Services up</small><b>1</b> of 1", "migrate", "completed"];
    assert_in_order(&html_of(&Address::Overview, &cluster), &parts);
}

#[tokio::test]
async fn overview_begins_with_the_problems_and_folds_their_effects() {
    let mut cluster = cluster(&[]);
    assert_in_order(&html_of(&Address::Overview, &cluster), &["No problems", "Services up"]);

    let effect = problem(ProblemKind::ShortOfTasks, "web", "web is short");
    let effect = Problem { cause: Some("w1".to_owned()), ..effect };
    cluster.problems = vec![effect, problem(ProblemKind::NodeDown, "w1", "w1 is down")];

    let parts = ["<h2>1 problem", "w1 is down", "<details>", "web is short", "Services up"];
    assert_in_order(&html_of(&Address::Overview, &cluster), &parts);
    assert_in_order(
        &html_of(&web(), &cluster),
        &["short of tasks", "<h2>1 problem", "w1 is down", "web is short"],
    );
}

#[tokio::test]
async fn equal_errors_are_one_row_and_solved_ones_are_folded() {
    let exit = "container ID ended";
    let pull = "no such image";
    let mut cluster = cluster(&[(1, exit), (1, exit), (2, ""), (2, pull), (2, exit)]);

    let page = html_of(&web(), &cluster);
    assert_in_order(&page, &["Errors", "3×", "container … ended", "1 solved error", "1×", pull]);

    cluster.problems.push(problem(ProblemKind::CrashLoop, "web", "web crashes"));
    assert!(!html_of(&web(), &cluster).contains("solved"), "a task of a crash loop runs briefly");
}

#[tokio::test]
async fn viewer_gets_no_buttons_and_learns_why_values_are_hidden() {
    let mut cluster = cluster(&[]);
    if let TaskRuntime::Container(container) = &mut cluster.services[0].service.spec.task.runtime {
        container.env = vec!["PASSWORD=".to_owned()];
    }

    for (role, is_viewer) in [(Role::Viewer, true), (Role::Admin, false)] {
        let page = html_for(role, &web(), &cluster);
        assert_eq!(page.contains("does not see the values"), is_viewer, "{page}");
        assert_eq!(page.contains("data-ask"), !is_viewer, "{page}");
    }
}

/// Volume pg is in the first node's pool, and has a standby copy in the second node's.
fn pooled_cluster() -> Cluster {
    let mut ids = IdSource::seeded(1);
    let role = swarm_types::spec::node::NodeRole::Worker;
    let mut nodes = [1_000, 2_000].map(|used| swarm_types::Node {
        pool: Some(PoolReport { size: 3_000, used, room: 6_000, ..PoolReport::default() }),
        ..testkit::objects::node(ids.draw(), role)
    });
    let name = "pg".to_owned();
    nodes[0].volumes = vec![ReportedVolume { name, is_pooled: true, ..ReportedVolume::default() }];
    let mut volume = testkit::objects::volume(nodes[0].id);
    volume.activity.standby = Some(testkit::objects::standby(nodes[1].id));
    let listed = ClusterVolume {
        backup_schedule: volume.policy().schedule.clone(),
        node: volume.node,
        volume,
        state: VolumeState::Ready,
        hostname: String::new(),
        problem: None,
        services: Vec::new(),
        copies: Vec::new(),
        faults: Vec::new(),
        standby_problem: None,
        failover_node: None,
        restore_node: None,
        history: None,
        history_fault: None,
        needs_conversion: false,
        log_awaits_stop: false,
        export_warnings: Vec::new(),
    };
    let node_indexes = [(nodes[0].id, 0), (nodes[1].id, 1)].into();
    Cluster { nodes: nodes.into(), node_indexes, volumes: vec![listed], ..Cluster::default() }
}

#[tokio::test]
async fn pages_show_the_pools_and_the_time_of_the_standby_copy() {
    let cluster = pooled_cluster();
    let taken = "1970-01-01T00:00:00Z";

    let page = html_of(&Address::Volume("pg".to_owned()), &cluster);

    assert_in_order(&page, &["Pool", "1kB of 9kB", "Standby copy", taken, "2kB of 9kB"]);
    assert_in_order(&html_of(&Address::Volumes, &cluster), &["Standby", taken]);
    assert_in_order(&html_of(&Address::Node(cluster.nodes[1].id), &cluster), &["2kB of 9kB"]);
}

#[tokio::test]
async fn volume_page_shows_the_progress_of_a_conversion_and_a_first_copy() {
    for (kind, node, title) in [
        (OperationKind::Convert, 0, "The conversion runs"),
        (OperationKind::Standby, 1, "The standby copy runs"),
    ] {
        let mut cluster = pooled_cluster();
        let activity = &mut cluster.volumes[0].volume.activity;
        activity.standby = None;
        *activity.running_mut(kind) =
            Some(testkit::objects::operation(kind, cluster.nodes[node].id));

        let page = html_of(&Address::Volume("pg".to_owned()), &cluster);

        assert_in_order(&page, &[title, "1kB of 4kB"]);
    }
}

#[tokio::test]
async fn pages_without_objects_say_so() {
    let name = || "x".to_owned();
    let mut ids = IdSource::seeded(1);
    for (address, text) in [
        (Address::Overview, "No services yet"),
        (Address::Volumes, "No volumes"),
        (Address::Jobs, "No jobs"),
        (Address::Routes, "No routes"),
        (Address::Stack(name()), "Not found"),
        (Address::Deployment(name(), 1), "Not found"),
        (Address::Service(name()), "Not found"),
        (Address::Logs(Source::Service(name())), "removed or unknown"),
        (Address::Task(ids.draw()), "Not found"),
        (Address::Node(ids.draw()), "Not found"),
        (Address::Volume(name()), "Not found"),
    ] {
        assert_in_order(&html_of(&address, &Cluster::default()), &[text]);
    }
}

#[test]
fn digests_are_short_and_other_numbers_stay() {
    for (text, expected) in [
        (format!("pull web@sha256:{DIGEST}: ä"), "pull web@sha256:0123456789ab: ä"),
        (format!("layer {DIGEST}"), "layer 0123456789ab"),
        ("sha256:0123456789abcdef01…".to_owned(), "sha256:0123456789ab…"),
        ("17179869184000 bytes".to_owned(), "17179869184000 bytes"),
    ] {
        assert_eq!(short_digests(&text), expected);
    }
}
