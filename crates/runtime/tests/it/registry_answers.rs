//! What a pull asks of a registry, and what it does with limits, redirects and mirrors.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use swarm_runtime::{Auth, Phase, Progress};
use testbed::{Front, Registry};

use crate::mock::{Content, Mock, RecordedRequest, Reply};
use crate::pulls::image;
use crate::world::World;

fn json(status: u16, body: &str) -> Reply {
    Reply { body: body.into(), ..Reply::status(status) }
}

#[tokio::test]
#[ignore = "needs root"]
async fn pull_that_is_up_to_date_costs_one_head_and_a_limit_one_request() {
    let world = World::empty().await;
    let auth = Auth::default();
    let mock = Mock::good(Content::of(&image())).await;
    let limit = json(429, r#"{"errors":[{"message":"pull rate limit"}]}"#).with("Retry-After", "9");
    let limited = Mock::start(Content::default(), move |_, _| Some(limit.clone())).await;
    let first = world.runtime.pull(&mock.name(), &auth, |_| {}).await.unwrap();
    let before = mock.log().len();

    let again = world.runtime.pull(&mock.name(), &auth, |_| {}).await.unwrap();
    let is_superseded = world.runtime.is_superseded(&mock.name(), &auth).await.unwrap();
    let refused = world.runtime.pull(&limited.name(), &auth, |_| {}).await.unwrap_err().to_string();

    assert_eq!((again, is_superseded), (first, false));
    assert_eq!(Vec::from_iter(mock.log()[before..].iter().map(|it| it.is_head)), [true, true]);
    assert!(refused.contains("429 (pull rate limit); try again in 9 s"), "{refused}");
    assert_eq!(limited.log().len(), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn lower_layer_is_unpacked_while_the_upper_one_is_missing() {
    let world = World::empty().await;
    let image = image();
    let members = image.members(testbed::Format::Oci).unwrap();
    let manifest = &members[&format!("blobs/sha256/{}", &image.digest()[7..])];
    let manifest: serde_json::Value = serde_json::from_slice(manifest).unwrap();
    let upper = manifest["layers"][1]["digest"].as_str().unwrap().to_owned();
    let unpacks = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&unpacks);
    let mock = Mock::start(Content::of(&image), move |request, _| {
        (request.path.ends_with(&upper) && !seen.load(Ordering::SeqCst)).then(|| Reply::status(503))
    })
    .await;
    let note = |it: &Progress| {
        unpacks.fetch_or(it.phase == Phase::Unpacking, Ordering::SeqCst);
    };

    world.runtime.pull(&mock.name(), &Auth::default(), note).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn mirror_that_redirects_to_another_registry_keeps_its_login_and_header() {
    let world = World::empty().await;
    let host = Arc::new(OnceLock::<String>::new());
    let realm = Arc::clone(&host);
    let other = Mock::start(Content::of(&image()), move |request, _| {
        if request.path.starts_with("/token") {
            return Some(json(200, r#"{"token":"t0k"}"#));
        }
        let challenge = format!(r#"Bearer realm="http://{}/token""#, realm.get().unwrap());
        (request.authorization.as_deref() != Some("Bearer t0k"))
            .then(|| Reply::status(401).with("WWW-Authenticate", challenge))
    })
    .await;
    host.set(other.host.clone()).unwrap();
    let mirror = Mock::start(Content::default(), move |request, _| {
        let path = request.path.strip_prefix("hub/")?.strip_suffix("?ns=r.test")?;
        let login = (request.authorization.as_deref(), request.key.as_deref());
        let location = format!("http://{}/v2/{path}", host.get().unwrap());
        (login == (Some("Basic YW5uOnB3"), Some("k")))
            .then(|| Reply::status(307).with("Location", location))
    })
    .await;
    let dir = world.options.registries_dir.join("_default");
    std::fs::create_dir(&dir).unwrap();
    let url = format!("http://ann:pw@{}/v2/hub", mirror.host);
    let text = format!("server = '{url}'\noverride_path = true\nheader.x-key = 'k'");
    std::fs::write(dir.join("hosts.toml"), text).unwrap();

    let pulled = world.runtime.pull("r.test/web:1", &Auth::password("bob", "x"), |_| {}).await;

    assert_eq!(pulled.unwrap().digest, image().digest());
    let leaks = |it: &RecordedRequest| {
        it.key.is_some() || it.authorization.as_ref().is_some_and(|it| it.starts_with("Basic"))
    };
    assert!(!other.log().iter().any(leaks), "{:?}", other.log());
}

#[tokio::test]
#[ignore = "needs root"]
async fn real_mirror_with_a_login_lists_tags_and_serves_them() {
    let world = World::empty().await;
    let auth = Auth::default();
    let open = Registry::start(world.dir(), &Front::default());
    image().push(&open.host(), "hub/web", "1").unwrap();
    let front = Front { login: Some(("ann".into(), "pw".into())), ..Front::default() };
    let strict = Registry::start(world.dir(), &front);
    let dir = world.options.registries_dir.join("r.test");
    std::fs::create_dir(&dir).unwrap();
    let url = format!("http://ann:pw@{}/v2/hub", strict.host());
    let text = format!("server = 'http://127.0.0.1:1'\n[host.'{url}']\noverride_path = true");
    std::fs::write(dir.join("hosts.toml"), text).unwrap();

    let tags = world.runtime.tags("r.test/web", &auth).await.unwrap();
    let pulled = world.runtime.pull("r.test/web:1", &auth, |_| {}).await.unwrap();

    assert_eq!((tags, pulled.digest), (vec!["1".to_owned()], image().digest()));
}

#[tokio::test]
#[ignore = "needs root"]
async fn registry_that_withholds_a_layer_delays_no_pull_from_another_registry() {
    let world = World::empty().await;
    let auth = Auth::default();
    let content = Content::of(&image());
    let layer = content.largest().0;
    let stalls = Arc::new(tokio::sync::Notify::new());
    let good = Mock::good(content.clone()).await;
    let stalled = Arc::clone(&stalls);
    let slow = Mock::start(content, move |request, content| {
        request.path.ends_with(&layer).then(|| {
            stalls.notify_one();
            Reply { cut: Some(1), hang: true, ..content.reply(request) }
        })
    })
    .await;
    let slow_name = slow.name();
    let deadline = std::time::Duration::from_secs(25);
    let second = async {
        stalled.notified().await;
        world.runtime.pull(&good.name(), &auth, |_| {}).await
    };

    let pulled = tokio::select! {
        ended = world.runtime.pull(&slow_name, &auth, |_| {}) => panic!("{ended:?}"),
        pulled = tokio::time::timeout(deadline, second) => pulled,
    };

    assert_eq!(pulled.unwrap().unwrap().digest, image().digest());
}

#[tokio::test]
#[ignore = "needs root"]
async fn realm_and_redirect_to_another_class_of_address_are_refused() {
    let world = World::empty().await;
    for reply in [
        Reply::status(401).with("WWW-Authenticate", r#"Bearer realm="http://169.254.0.9/token""#),
        Reply::status(307).with("Location", "http://[::ffff:169.254.0.9]/"),
    ] {
        let mock = Mock::start(Content::default(), move |_, _| Some(reply.clone())).await;

        let refused = world.runtime.pull(&mock.name(), &Auth::default(), |_| {}).await.unwrap_err();

        assert!(refused.to_string().contains("link-local or private address"), "{refused}");
    }
}
