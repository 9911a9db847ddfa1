//! Images from a real registry: TLS with a CA of its own, a login, tags that move.

use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use swarm_runtime::{Auth, Error, Options, Phase, RegistryError, Runtime, Spare};
use testbed::{Config, Front, Image, Layers, Registry, busybox};

use crate::world::World;

fn login() -> (String, String) {
    ("ann".into(), "s:cret".into())
}

fn image(label: &str) -> Image {
    let labels = [("mark".to_owned(), label.to_owned())].into();
    let config = Config { cmd: vec!["/bin/sh".into()], labels, ..Config::default() };
    busybox("web:1", &config, Layers::Plain)
}

/// A registry with TLS and login, and one without either on the same images.
struct Pair {
    strict: Registry,
    open: Registry,
    ca: PathBuf,
}

impl Pair {
    fn start(world: &World) -> Self {
        let dir = world.dir();
        let key = KeyPair::generate().unwrap();
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca_path = dir.join("ca.crt");
        std::fs::write(&ca_path, ca.self_signed(&key).unwrap().pem()).unwrap();
        let issuer = Issuer::new(ca, key);
        let own_key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(["127.0.0.1".into()]).unwrap();
        let own = own.signed_by(&own_key, &issuer).unwrap();
        let certificate = dir.join("own.crt");
        let key = dir.join("own.key");
        std::fs::write(&certificate, own.pem()).unwrap();
        std::fs::write(&key, own_key.serialize_pem()).unwrap();
        let front = Front { tls: Some((certificate, key)), login: Some(login()) };
        let strict = Registry::start(dir, &front);
        // Without settings, a registry on the loopback may have any certificate.
        let settings = world.options.registries_dir.join(strict.host());
        std::fs::create_dir_all(&settings).unwrap();
        let server = format!("server = 'https://{}'", strict.host());
        std::fs::write(settings.join("hosts.toml"), server).unwrap();
        Self { strict, open: Registry::start(dir, &Front::default()), ca: ca_path }
    }

    fn trust(&self, world: &World) {
        let dir = world.options.registries_dir.join(self.strict.host());
        std::fs::copy(&self.ca, dir.join("ca.crt")).unwrap();
    }

    fn push(&self, image: &Image) {
        image.push(&self.open.host(), "web", "1").unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn tls_and_a_login_are_met_and_the_image_runs() {
    let world = World::empty().await;
    let pair = Pair::start(&world);
    let image = image("a");
    pair.push(&image);
    let name = format!("{}/web:1", pair.strict.host());
    let auth = Auth::password(&login().0, &login().1);
    let before = world.holdings();

    let stranger = world.runtime.pull(&name, &auth, |_| {}).await;
    pair.trust(&world);
    let anonymous = world.runtime.pull(&name, &Auth::default(), |_| {}).await;
    let wrong = world.runtime.pull(&name, &Auth::password("ann", "no"), |_| {}).await;
    assert_eq!(world.holdings()[..3], before[..3]);
    let phases = std::sync::Mutex::new(Vec::new());
    let note = |progress: &swarm_runtime::Progress| {
        phases.lock().unwrap().push((progress.digest.clone(), progress.phase, progress.done));
    };
    let pulled = world.runtime.pull(&name, &auth, note).await.unwrap();

    assert!(
        matches!(stranger, Err(Error::Registry(RegistryError::Untrusted { .. }))),
        "{stranger:?}"
    );
    for refused in [anonymous, wrong] {
        let words = format!("{refused:?}");
        assert!(words.contains("authentication required"), "{words}");
        let denied = matches!(refused, Err(Error::Registry(RegistryError::Denied { .. })));
        assert!(denied, "{refused:?}");
    }
    assert_eq!(pulled.digest, image.digest());
    assert_eq!(pulled.repo_digest, Some(format!("{}/web@{}", pair.strict.host(), image.digest())));
    assert_eq!(pulled.config.labels["mark"], "a");
    assert_eq!(world.runtime.image(&name).await.unwrap(), Some(pulled));
    let phases = phases.into_inner().unwrap();
    let layer = &phases[0].0;
    let own: Vec<Phase> =
        phases.iter().filter(|(digest, ..)| digest == layer).map(|(_, phase, _)| *phase).collect();
    assert_eq!(own.first(), Some(&Phase::Waiting));
    assert_eq!(own[own.len() - 3..], [Phase::Downloaded, Phase::Unpacking, Phase::Done]);
    assert!(world.ctr(&["leases", "ls", "-q"]).is_empty());
    let mut config = crate::world::shell("c", "exit 4");
    config.image = name;
    world.runtime.create(&config).await.unwrap();
    world.runtime.start("c").await.unwrap();
    assert_eq!(world.runtime.wait("c").await.unwrap().code, 4);
}

/// Docker's instructions make one certificate that is both CA and server.
#[tokio::test]
#[ignore = "needs root"]
async fn a_certificate_that_is_its_own_ca_is_trusted_for_its_name() {
    let world = World::empty().await;
    let open = Registry::start(world.dir(), &Front::default());
    image("a").push(&open.host(), "web", "1").unwrap();
    let start = |name: &str| {
        let key = KeyPair::generate().unwrap();
        let mut own = CertificateParams::new([name.to_owned()]).unwrap();
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let files = [format!("{name}.crt"), format!("{name}.key")].map(|it| world.dir().join(it));
        std::fs::write(&files[0], own.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(&files[1], key.serialize_pem()).unwrap();
        let [certificate, key] = files;
        let tls = Some((certificate.clone(), key));
        let registry = Registry::start(world.dir(), &Front { tls, login: None });
        let dir = world.options.registries_dir.join(registry.host());
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::copy(certificate, dir.join("ca.crt")).unwrap();
        registry
    };
    let good = start("127.0.0.1");
    let other = start("other.test");
    let pull = async |registry: &Registry| {
        let name = format!("{}/web:1", registry.host());
        world.runtime.pull(&name, &Auth::default(), |_| {}).await
    };

    assert_eq!(pull(&good).await.unwrap().digest, image("a").digest());
    let refused = pull(&other).await;
    assert!(
        matches!(refused, Err(Error::Registry(RegistryError::Untrusted { .. }))),
        "{refused:?}"
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_tag_that_moved_replaces_the_record_and_a_digest_stays() {
    let world = World::empty().await;
    let pair = Pair::start(&world);
    let host = pair.open.host();
    let name = format!("{host}/web:1");
    let pull = async |name: &str| world.runtime.pull(name, &Auth::default(), |_| {}).await.unwrap();
    pair.push(&image("old"));

    let old = pull(&name).await;
    pair.push(&image("new"));
    let new = pull(&name).await;
    let pinned = pull(&format!("{host}/web:1@{}", old.digest)).await;

    assert_ne!(old.digest, new.digest);
    assert_eq!(pinned.name, format!("{host}/web@{}", old.digest));
    assert_eq!(pinned.config.labels["mark"], "old");
    let images = world.runtime.images().await.unwrap();
    assert_eq!(images, [new, pinned]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn removing_takes_the_content_with_the_last_name_but_not_from_a_container() {
    let world = World::empty().await;
    let before = world.holdings();
    let pair = Pair::start(&world);
    pair.push(&image("a"));
    let host = pair.open.host();
    let by_tag = format!("{host}/web:1");
    let by_digest = format!("{host}/web@{}", image("a").digest());
    for name in [&by_tag, &by_digest] {
        world.runtime.pull(name, &Auth::default(), |_| {}).await.unwrap();
    }
    let digest = image("a").digest();
    let mut config = crate::world::shell("c", "true");
    config.image = by_tag.clone();
    world.runtime.create(&config).await.unwrap();

    let used = world.runtime.remove_image(&by_tag, Spare::Used).await;
    world.runtime.remove("c").await.unwrap();
    let unclear = world.runtime.remove_image(&digest[7..19], Spare::Used).await;
    let first = world.runtime.remove_image(&by_tag, Spare::Used).await.unwrap();
    let last = world.runtime.remove_image(&digest[7..19], Spare::Used).await.unwrap();
    let again = world.runtime.remove_image(&by_tag, Spare::Used).await;

    assert!(matches!(used, Err(Error::ImageUsed { .. })), "{used:?}");
    assert!(matches!(unclear, Err(Error::ImageUsed { .. })), "{unclear:?}");
    assert_eq!((first.untagged, first.deleted), (vec![by_tag], vec![]));
    assert_eq!(last.untagged, [by_digest]);
    assert_eq!(last.deleted.len(), 3, "{:?}", last.deleted);
    assert_eq!(last.deleted[0], digest);
    assert!(matches!(again, Err(Error::ImageMissing { .. })), "{again:?}");
    assert_eq!(world.holdings(), before);
}

/// A registry, and a name in it for the world's image, whose layer is a plain tar.
async fn tag_for_push(world: &World) -> (Registry, String) {
    let registry = Registry::start(world.dir(), &Front::default());
    let name = format!("{}/web:1", registry.host());
    world.runtime.tag_image("busybox:test", &name).await.unwrap();
    (registry, name)
}

#[tokio::test]
#[ignore = "needs root"]
async fn push_stores_no_compressed_layer_in_the_reserve() {
    let world = World::with_busybox().await;
    let (_registry, name) = tag_for_push(&world).await;
    let options = Options { disk_reserve: 1 << 60, ..world.options.clone() };
    let runtime = Runtime::connect(options).await.unwrap();

    let refused = runtime.push(&name, &Auth::default(), |_| {}).await.err();

    assert!(matches!(refused, Some(Error::DiskFull(_))), "{refused:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn recompressed_image_is_not_held_in_a_list_of_any_length() {
    let world = World::with_busybox().await;
    let (_registry, name) = tag_for_push(&world).await;
    world.runtime.push(&name, &Auth::default(), |_| {}).await.unwrap();
    let references = [name, "busybox:test".to_owned()];

    let one = world.runtime.held_images(&references[..1]).await.unwrap();
    let both = world.runtime.held_images(&references).await.unwrap();

    assert_eq!(one, [None]);
    assert!(matches!(both[..], [None, Some(_)]), "{both:?}");
}

mod long {
    use testbed::Format;

    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn eviction_spares_a_tag_that_has_moved_since_it_was_listed() {
        let world = World::empty().await;
        let load = async |label| {
            let mut archive = Vec::new();
            image(label).write(Format::Oci, &mut archive).unwrap();
            world.load(&archive).await.unwrap();
            world.runtime.unused_images().await.unwrap().remove(0)
        };
        let old = load("old").await;
        let new = load("new").await;
        assert_eq!(old.name, new.name);

        let spared = world.runtime.evict_image(&old).await.unwrap();
        let evicted = world.runtime.evict_image(&new).await.unwrap();

        assert!(spared.untagged.is_empty(), "{spared:?}");
        assert_eq!(evicted.untagged, [new.name]);
    }
}
