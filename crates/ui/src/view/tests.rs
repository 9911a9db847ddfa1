use std::io::Write;
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use swarm_client::{Managers, ServiceRow};
use swarm_types::object::node::NodeState;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::object::task::TaskStatus;
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{IdSource, Meta, Node, Service, Task, TaskId, TaskState, Template};

use super::detail::{Extra, Subject, element};
use super::*;

const NOW: Timestamp = Timestamp(1 << 60);

fn service(name: &str, desired: u64, running: u64) -> ServiceRow {
    let mut spec = ServiceSpec::default();
    spec.annotations.name = name.to_owned();
    let service = Service {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        spec,
        previous: None,
        endpoint: Default::default(),
        update_status: None,
        job: None,
    };
    let (outdated, has_registry_auth) = Default::default();
    ServiceRow { service, running, desired, outdated, has_registry_auth, job: None }
}

fn task(of: &ServiceRow, slot: u64, node: Option<&Node>, state: TaskState) -> Task {
    let of = &of.service;
    Task {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        template: Arc::new(Template::of(of.id, of.meta.spec_version, &of.spec)),
        slot,
        node: node.map(|node| node.id),
        desired: TaskState::Running,
        desired_reason: None,
        status: TaskStatus { state, ..TaskStatus::default() },
        replaces: None,
        start_after: Timestamp::default(),
        ran_at: Timestamp::default(),
        networks: Vec::new(),
        generic: Vec::new(),
        job_iteration: None,
        earlier_attempts: 0,
        earlier_starts: Vec::new(),
        is_move: false,
        primary: None,
        volumes: Vec::new(),
    }
}

fn node(name: &str) -> Node {
    let mut node = Node {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        spec: NodeSpec::default(),
        description: Default::default(),
        status: Default::default(),
        role: NodeRole::Worker,
        key_fingerprint: Vec::new(),
        manager_key: Vec::new(),
        revoked_at: None,
        session: None,
        attachments: Vec::new(),
        volumes: Vec::new(),
        unreported_since: 0,
    };
    name.clone_into(&mut node.description.hostname);
    node.status.state = NodeState::Ready;
    node
}

fn cluster(services: Vec<ServiceRow>, nodes: Vec<Node>, tasks: Vec<Task>) -> Cluster {
    let leader = Some(IdSource::system().draw());
    let managers = Managers { leader, ..Managers::default() };
    Cluster::new(services, nodes, tasks, managers, NOW)
}

fn html_of(cluster: &Cluster) -> String {
    let (feed, now) = (&Feed::default(), Timestamp::now());
    let overview = Overview { cluster, feed, usage: &[], failure: None, now };
    document(&Page::first(overview.parts(), now)).as_str().to_owned()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
fn a_service_that_fails_says_why() {
    let (web, w1) = (service("<web>", 2, 1), node("w1"));
    let mut failed = task(&web, 2, Some(&w1), TaskState::Failed);
    failed.status.err = "task: non-zero exit (1)".to_owned();
    let mut next = task(&web, 2, Some(&w1), TaskState::Ready);
    (next.replaces, next.meta.created_at) = (Some(failed.id), Timestamp(1));
    let (first, id) = (task(&web, 1, Some(&w1), TaskState::Running), next.id);
    let cluster = cluster(vec![web], vec![w1], vec![first, next, failed]);

    let page = html_of(&cluster);
    assert_has(
        &page,
        &[
            "<h1 id=headline>1 service needs attention</h1>",
            "<b>&lt;web&gt;</b><small>1 of 2 run</small><p>last try: non-zero exit (1)</p>",
            "1 running</button>",
            "1 failing</button>",
            &format!("<i id=t{id} class=\"t f\">2</i>"),
        ],
    );
    let detail = element(Subject::Task(id), &cluster, &Extra::default(), Timestamp(0));
    let why = "<p class=\"why\">last try: non-zero exit (1)</p>";
    assert_has(detail.as_str(), &[why, "<h3>Last failures</h3>", "<p>non-zero exit (1)</p>"]);
}

#[test]
fn a_slot_fails_until_its_next_task_has_run_for_a_while() {
    let (web, w1) = (service("web", 1, 1), node("w1"));
    let mut failed = task(&web, 1, Some(&w1), TaskState::Failed);
    failed.status.err = "task: non-zero exit (1)".to_owned();
    let mut next = task(&web, 1, Some(&w1), TaskState::Running);
    (next.replaces, next.meta.created_at) = (Some(failed.id), Timestamp(1));
    let page = |next: &Task| {
        html_of(&cluster(vec![web.clone()], vec![w1.clone()], vec![failed.clone(), next.clone()]))
    };

    next.ran_at = Timestamp(NOW.0 - 9_000_000_000);
    let why = "<p>last try: non-zero exit (1)</p>";
    assert_has(&page(&next), &["1 service needs attention", "1 failing</button>", why]);
    next.ran_at = Timestamp(NOW.0 - 10_000_000_000);
    assert_has(&page(&next), &["1 service runs", "1 running</button>"]);
}

#[test]
fn an_update_shows_how_far_it_is() {
    let (mut web, w1) = (service("web", 2, 2), node("w1"));
    let old = task(&web, 1, Some(&w1), TaskState::Running);
    web.service.meta.spec_version = 1;
    web.service.spec.task.force_update = 1;
    let (state, message) = (UpdateState::Updating, String::new());
    let update =
        UpdateStatus { state, started_at: None, completed_at: None, unplaced_tasks: 0, message };
    web.service.update_status = Some(update);
    let new = task(&web, 2, Some(&w1), TaskState::Running);

    let page = html_of(&cluster(vec![web], vec![w1], vec![old, new]));

    assert_has(&page, &["1 service, 1 changing", "Updating: 1 of 2 tasks replaced<progress"]);
}

#[test]
fn a_new_swarm_says_what_to_do() {
    let page = html_of(&cluster(Vec::new(), vec![node("m1")], Vec::new()));

    assert_has(&page, &["No services yet", "<code>swarm up</code>", "No tasks"]);
    let gone: TaskId = IdSource::seeded(1).draw();
    let subject = format!("task/{gone}").parse().unwrap();
    let detail = element(subject, &Cluster::default(), &Extra::default(), Timestamp(0));
    assert_has(detail.as_str(), &["<h2>Gone</h2>"]);
}

/// Each task adds about 60 bytes, of which 16 cannot be compressed.
#[test]
fn a_page_with_a_thousand_tasks_is_small() {
    let nodes: Vec<Node> = (1..=10).map(|number| node(&format!("w{number}"))).collect();
    let services: Vec<ServiceRow> =
        (1..=20).map(|number| service(&format!("service-{number}"), 50, 50)).collect();
    let places = services.iter().flat_map(|service| (1..=50).map(move |slot| (service, slot)));
    let tasks = places.zip(nodes.iter().cycle());
    let tasks = tasks.map(|((of, slot), node)| task(of, slot, Some(node), TaskState::Running));
    let tasks = tasks.collect();

    let page = html_of(&cluster(services.clone(), nodes.clone(), tasks));

    assert_eq!(page.matches("class=\"t u\"").count(), 1001);
    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(page.as_bytes()).unwrap();
    let size = compressed.finish().unwrap().len();
    assert!(size < 50_000, "{size} of {} bytes", page.len());
}
