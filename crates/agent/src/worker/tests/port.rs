//! The port probe of routed tasks.

use swarm_types::route::{Route, Scheme};

use super::*;

/// A task whose route leads to port 80.
fn routed() -> Task {
    routed_to(80, None)
}

fn routed_to(port: u16, scheme: Option<Scheme>) -> Task {
    let mut routed = plain(1);
    let host = "shop.internal".parse().unwrap();
    let route = Route { port: Some(port), scheme, ..Route::new(host, String::new()) };
    Arc::make_mut(&mut routed.template).service_annotations.fields.routes = vec![route];
    routed
}

/// Lets the task listen on these addresses, and returns its status some probes later.
async fn listen(bench: &Bench, task: &Task, addresses: &[&str]) -> TaskStatus {
    let listeners = addresses.iter().map(|it| it.parse().unwrap()).collect();
    bench.fake.change(|world| world.listeners = listeners);
    for _ in 0..40 {
        let before = bench.fake.count("probe port", task);
        bench.fake.until(|world| world.count("probe port", task.id) > before).await;
    }
    bench.reporter.status(task.id).unwrap()
}

#[tokio::test(start_paused = true)]
async fn routed_task_names_its_ports_and_runs_when_its_port_opens_also_after_a_restart() {
    let mut bench = Bench::new(World::default());
    let task = routed();
    bench.assign(&[&task]).await;

    let silent = listen(&bench, &task, &[]).await;
    let local = listen(&bench, &task, &["127.0.0.1:80"]).await;
    bench.restart().await;
    let other = listen(&bench, &task, &["0.0.0.0:81", "[::]:82"]).await;
    bench.fake.change(|world| world.listeners = ["0.0.0.0:80".parse().unwrap()].into());
    let running = bench.reached(&task, TaskState::Running).await;

    assert_eq!(silent.error(), "waiting for port 80: the task listens on no port");
    assert!(local.error().ends_with("on 127.0.0.1:80; let it listen on 0.0.0.0:80"), "{local:?}");
    assert!(other.error().contains("on 0.0.0.0:81, [::]:82;"), "{other:?}");
    assert!(other.error().ends_with("or set the label swarm.https.port"), "{other:?}");
    assert!(other.state == TaskState::Starting && other.has_process(), "{other:?}");
    assert_eq!((running.state, running.error().as_str()), (TaskState::Running, ""));
    assert_eq!(bench.fake.count("start", &task), 1);
}

#[tokio::test(start_paused = true)]
async fn task_whose_ports_keep_changing_stops_reporting_them() {
    let mut bench = Bench::new(World::default());
    let task = routed();
    bench.assign(&[&task]).await;

    let mut revisions = Vec::new();
    for port in 1000..1025 {
        revisions.push(listen(&bench, &task, &[&format!("0.0.0.0:{port}")]).await.revision);
    }

    assert_eq!(revisions[20], revisions[24], "each report would restart the deadline");
}

#[tokio::test(start_paused = true)]
async fn routed_task_that_exits_with_a_closed_port_has_failed() {
    let mut bench = Bench::new(World::default());
    let task = routed();
    bench.assign(&[&task]).await;
    listen(&bench, &task, &[]).await;

    bench.fake.set(&task, Container::Ended(3));

    assert_eq!(bench.reached(&task, TaskState::Complete).await.error(), "task: non-zero exit (3)");
}

#[tokio::test(start_paused = true)]
async fn health_check_replaces_the_port_probe() {
    let probe = Some(Probed::Passed { output: String::new() });
    let mut bench = Bench::new(World { probe, ..World::default() });
    let task = routed();

    bench.assign(&[&task]).await;

    bench.reached(&task, TaskState::Running).await;
    assert_eq!(bench.fake.count("probe port", &task), 0);
}

#[tokio::test(start_paused = true)]
async fn task_waits_until_its_port_speaks_the_scheme_of_the_proxy() {
    for (port, label, spoken, advice) in [
        (8443, None, Scheme::Https, "set the label swarm.https.scheme=https"),
        (80, Some(Scheme::Https), Scheme::Http, "or remove the label swarm.https.scheme"),
    ] {
        let mut bench = Bench::new(World { scheme: spoken, ..World::default() });
        let task = routed_to(port, label);
        bench.assign(&[&task]).await;

        let waiting = listen(&bench, &task, &[&format!("0.0.0.0:{port}")]).await;
        bench.fake.change(|world| world.scheme = label.unwrap_or_default());

        assert_eq!(waiting.state, TaskState::Starting);
        assert!(waiting.error().ends_with(advice), "{waiting:?}");
        bench.reached(&task, TaskState::Running).await;
    }
}

#[tokio::test(start_paused = true)]
async fn plain_port_gets_no_handshake() {
    for (port, label) in [(8080, None), (443, Some(Scheme::Http))] {
        let listeners = [([0, 0, 0, 0], port).into()].into();
        let mut bench = Bench::new(World { listeners, ..World::default() });
        let task = routed_to(port, label);

        bench.assign(&[&task]).await;

        bench.reached(&task, TaskState::Running).await;
        assert_eq!(bench.fake.count("probe scheme", &task), 0);
    }
}
