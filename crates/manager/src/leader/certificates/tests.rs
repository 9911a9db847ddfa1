//! The leader's loop on a real store, and orders from Pebble, the test server of Let's Encrypt.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::Stdio;
use std::sync::Mutex;

use swarm_types::route::{CERTIFICATE_LABEL, LABEL};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::cluster::HttpsConfig;
use swarm_types::spec::secret::SecretSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Sensitive, Service, ServiceId, proxy};
use testkit::Wait;
use testkit::objects;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;
use crate::testing::World;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `find` finds something in the state.
async fn until<T>(core: &Core, find: impl Fn(&Snapshot) -> Option<T>) -> T {
    loop {
        let (snapshot, mut watch) = core.raft.watch();
        if let Some(found) = find(&snapshot) {
            return found;
        }
        timeout(TIMEOUT, watch.next()).await.expect("the state does not change").unwrap();
    }
}

async fn add_route(world: &mut World, name: &str, labels: &[(&str, &str)]) -> ServiceId {
    let id = world.ids.draw();
    let mut spec = ServiceSpec::default();
    spec.annotations.name = name.to_owned();
    spec.annotations.labels = labels.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect();
    swarm_types::labels::derive(&mut spec);
    let service = Service::new(id, spec);
    world.change(Change::CreateService(Box::new(service))).await;
    id
}

#[tokio::test]
async fn loop_signs_internal_names_reads_secrets_and_forgets_removed_routes() {
    let mut world = World::new().await;
    let mut tasks = JoinSet::new();
    tasks.spawn(run(world.core.clone()));
    let own = rcgen::generate_simple_self_signed(["a.example", "bank.internal"].map(str::to_owned))
        .unwrap();
    let data =
        Sensitive::new(format!("{}{}", own.cert.pem(), own.signing_key.serialize_pem()).into());
    let annotations = Annotations { name: "pem".to_owned(), ..Annotations::default() };
    let spec = SecretSpec { annotations, data, ..SecretSpec::default() };
    let secret = objects::secret(world.ids.draw(), spec);
    world.change(Change::CreateSecret(Box::new(secret))).await;

    let wiki = add_route(&mut world, "wiki", &[(LABEL, "wiki.internal")]).await;
    let labels = [(LABEL, "a.example b.example"), (CERTIFICATE_LABEL, "pem")];
    add_route(&mut world, "shop", &labels).await;

    let [internal, covered, uncovered] = until(&world.core, |state| {
        let of = |host: &str| state.certificate_by_name(host).cloned();
        Some([of("wiki.internal")?, of("a.example")?, of("b.example")?])
    })
    .await;
    let source = |it: &Certificate| it.valid(Timestamp::now()).map(|it| it.source);
    assert_eq!(source(&internal), Some(CertificateSource::Internal));
    assert_eq!(source(&covered), Some(CertificateSource::Secret));
    assert!(uncovered.fault().unwrap().to_string().contains("not for b.example"));
    assert_eq!(uncovered.attempts.as_ref().unwrap().retry_at, None);
    world.change(Change::RemoveService(wiki)).await;
    until(&world.core, |state| (state.certificates().count() == 2).then_some(())).await;

    // The proxy would serve the certificate of the shop for the name of the other stack.
    add_route(&mut world, "bank", &[(LABEL, "bank.internal"), (NAMESPACE_LABEL, "bank")]).await;
    let withdrawn = until(&world.core, |state| {
        state.certificate_by_name("a.example").filter(|it| it.fault().is_some()).cloned()
    })
    .await;
    assert!(
        withdrawn.issued.is_none()
            && withdrawn.fault().unwrap().to_string().contains("bank.internal")
    );
}

/// Answers challenges on a port of `localhost` as a proxy node does, and returns the port.
async fn serve_challenges(tasks: &mut JoinSet<()>, thumbprint: &Arc<Mutex<String>>) -> u16 {
    let first = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = first.local_addr().unwrap().port();
    let second = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await.ok();
    for listener in second.into_iter().chain([first]) {
        let thumbprint = thumbprint.clone();
        tasks.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (reader, mut writer) = stream.split();
                let mut lines = BufReader::new(reader).lines();
                let Ok(Some(request)) = lines.next_line().await else { continue };
                while lines.next_line().await.is_ok_and(|it| it.is_some_and(|it| !it.is_empty())) {}
                let path = request.split(' ').nth(1).unwrap();
                let token = path.strip_prefix(proxy::CHALLENGE_PATH).unwrap();
                let body = format!("{token}.{}", thumbprint.lock().unwrap());
                let answer = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
                writer.write_all(answer.as_bytes()).await.unwrap();
            }
        });
    }
    port
}

/// Starts Pebble, and returns the settings for it. It validates each order, on `http_port`.
async fn start_pebble(tasks: &mut JoinSet<()>, http_port: u16) -> HttpsConfig {
    let dir = tempfile::tempdir().unwrap();
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let tls = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let settings = serde_json::json!({ "pebble": {
        "listenAddress": address.to_string(), "certificate": "chain", "privateKey": "key",
        "httpPort": http_port,
    } });
    std::fs::write(dir.path().join("settings"), settings.to_string()).unwrap();
    std::fs::write(dir.path().join("chain"), tls.cert.pem()).unwrap();
    std::fs::write(dir.path().join("key"), tls.signing_key.serialize_pem()).unwrap();
    let mut command = tokio::process::Command::new("pebble");
    command.args(["-config", "settings"]).current_dir(dir.path()).stdout(Stdio::null());
    command.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_AUTHZREUSE", "0");
    command.env("PEBBLE_WFE_NONCEREJECT", "0").kill_on_drop(true);
    let mut pebble = command.spawn().expect("install the package pebble");
    tasks.spawn(async move {
        let status = pebble.wait().await;
        panic!("Pebble in {dir:?} has ended: {status:?}");
    });
    Wait::DEFAULT.retry("Pebble listens", || tokio::net::TcpStream::connect(address)).await;
    HttpsConfig {
        acme_email: "ops@example.com".to_owned(),
        acme_server: format!("https://{address}/dir"),
        acme_ca: tls.cert.pem(),
        ..HttpsConfig::default()
    }
}

/// Makes one attempt for `localhost`, the only name that resolves without a DNS server.
async fn attempt(leader: Leader<'_>, cluster: &Cluster) -> Arc<Certificate> {
    let source = CertificateSource::Acme;
    let source_id = cluster.spec.https.acme_server.clone();
    let step = Step::Obtain(Wanted { source, source_id, inputs_hash: 1, own: None });
    let raft = &leader.core.raft;
    leader.start(&raft.snapshot(), &Arc::new(cluster.clone()), "localhost", step).await;
    raft.snapshot().certificate_by_name("localhost").unwrap().clone()
}

#[tokio::test]
#[ignore = "needs pebble"]
async fn pebble_issues_after_the_check_and_a_failed_renewal_keeps_the_certificate() {
    let world = World::new().await;
    let mut tasks = JoinSet::new();
    let thumbprint = Arc::new(Mutex::new("other".to_owned()));
    let http_port = serve_challenges(&mut tasks, &thumbprint).await;
    let mut cluster = Cluster::clone(world.core.raft.snapshot().cluster().unwrap());
    cluster.spec.https = start_pebble(&mut tasks, http_port).await;
    while let Some(with_keys) = local::with_missing_keys(&cluster, Timestamp::now()) {
        cluster = with_keys.unwrap();
    }
    let mut leadership = world.core.raft.leadership();
    let led = *leadership.wait_for(|it| matches!(it, Leadership::Leader { .. })).await.unwrap();
    let leader = Leader { core: &world.core, led, http_port };
    let orders = |it: &Certificate| it.attempts.as_ref().map(|it| it.orders);

    let elsewhere = attempt(leader, &cluster).await;
    assert!(
        elsewhere.fault().unwrap().to_string().contains("another server answers"),
        "{elsewhere:?}"
    );
    assert_eq!(orders(&elsewhere), Some(0));

    *thumbprint.lock().unwrap() = cluster.acme_account.as_ref().unwrap().thumbprint.clone();
    let issued = attempt(leader, &cluster).await;
    assert_eq!(issued.attempts, None);
    assert_eq!(issued.valid(Timestamp::now()).unwrap().source, CertificateSource::Acme);

    // After a rotation of the root the account is new, and the proxy still has the old thumbprint.
    cluster.root_ca.digest.push('1');
    cluster = local::with_missing_keys(&cluster, Timestamp::now()).unwrap().unwrap();
    cluster.spec.https.acme_skip_check = true;
    let refused = attempt(leader, &cluster).await;
    assert!(refused.fault().unwrap().to_string().contains("refused (unauthorized)"), "{refused:?}");
    assert_eq!((orders(&refused), &refused.issued), (Some(1), &issued.issued));
}

#[test]
fn orders_of_one_stack_leave_capacity_for_another() {
    let [blog, shop] = ["blog", "shop"].map(|stack| (true, stack.to_owned()));
    let in_flight = (0..MAX_IN_FLIGHT / 2).map(|host| (host.to_string(), blog.clone())).collect();

    assert!(!has_capacity(&in_flight, "next", &blog));
    assert!(has_capacity(&in_flight, "next", &shop));
}

#[tokio::test]
async fn wildcard_that_serves_another_stack_is_refused_in_a_second_certificate() {
    let mut world = World::new().await;
    let mut tasks = JoinSet::new();
    tasks.spawn(run(world.core.clone()));
    for (stack, part, is_refused) in
        [("bank", "bank", false), ("blog", "blog", true), ("all", "*", true)]
    {
        let own = rcgen::generate_simple_self_signed(["*.a.example".to_owned()]).unwrap();
        let data = Sensitive::new((own.cert.pem() + &own.signing_key.serialize_pem()).into());
        let annotations = Annotations { name: stack.to_owned(), ..Annotations::default() };
        let spec = SecretSpec { annotations, data, ..SecretSpec::default() };
        let secret = objects::secret(world.ids.draw(), spec);
        let host = format!("{part}.a.example");
        world.change(Change::CreateSecret(Box::new(secret))).await;

        let labels = [(LABEL, &*host), (CERTIFICATE_LABEL, stack), (NAMESPACE_LABEL, stack)];
        add_route(&mut world, stack, &labels).await;

        let stored = until(&world.core, |state| state.certificate_by_name(&host).cloned()).await;
        let names_bank =
            stored.fault().map(|it| it.to_string().contains("also names bank.a.example"));
        assert_eq!(names_bank, is_refused.then_some(true), "{stack}");
    }
}
