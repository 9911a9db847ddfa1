//! Each bound of a spec admits its limit, and refuses one more.

use std::collections::BTreeMap;

use prost::Message;
use swarm_planner::{Submission, Submitted};
use swarm_proto::v1;
use swarm_types::Sensitive;
use swarm_types::spec::Annotations;
use swarm_types::spec::mount::{Mount, MountKind, VolumeOptions};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{GenericResource, NetworkAttachmentConfig, PlacementPreference};

use super::{Rig, container, service};

/// A part of the refusal, the limit, and an edit that gives the field a size.
type Bound = (&'static str, usize, fn(&mut ServiceSpec, usize));

fn assert_bound(part: &str, limit: usize, resize: fn(&mut ServiceSpec, usize)) {
    let [at, above] = [limit, limit + 1].map(|size| {
        let mut spec = ServiceSpec::default();
        resize(&mut spec, size);
        spec.check_sizes()
    });
    assert_eq!(at, Ok(()), "{part}");
    let refusal = above.expect_err(part).to_string();
    assert!(refusal.contains(part) && refusal.contains(&limit.to_string()), "{part}: {refusal}");
}

fn text(bytes: usize) -> String {
    "x".repeat(bytes)
}

fn label(bytes: usize) -> BTreeMap<String, String> {
    [("k".to_owned(), text(bytes))].into()
}

fn items<T: Clone + Default>(count: usize) -> Vec<T> {
    vec![T::default(); count]
}

fn attach(spec: &mut ServiceSpec, aliases: Vec<String>) {
    spec.task.networks = vec![NetworkAttachmentConfig { aliases, ..Default::default() }];
}

#[test]
fn bytes_are_bounded() {
    let bounds: [Bound; 10] = [
        ("user", 4096, |it, n| container(it).user = text(n)),
        ("env", 131_071, |it, n| container(it).env = vec![text(n)]),
        ("command", 131_071, |it, n| container(it).command = vec![text(n)]),
        ("args", 131_071, |it, n| container(it).args = vec![text(n)]),
        ("test", 131_071, |it, n| {
            container(it).healthcheck.get_or_insert_default().test = vec![text(n)]
        }),
        ("aliases", 255, |it, n| attach(it, vec![text(n)])),
        ("labels", 4096, |it, n| it.annotations.labels = [(text(n), text(1))].into()),
        ("labels", 65_536, |it, n| it.annotations.labels = label(n)),
        ("volume", 16_384, |it, n| {
            // The key, the tags and the lengths take 9 bytes.
            let volume = Some(VolumeOptions { labels: label(n - 9), ..Default::default() });
            container(it).mounts = vec![Mount { volume, ..Mount::default() }];
        }),
        ("spec is too large", 262_144, |it, n| {
            container(it).args = vec![text(80_000); 3];
            let missing = n - v1::ServiceSpec::from(&*it).encoded_len();
            container(it).args[0].push_str(&text(missing));
        }),
    ];
    for (part, limit, resize) in bounds {
        assert_bound(part, limit, resize);
    }
}

#[test]
fn items_are_bounded() {
    let bounds: [Bound; 13] = [
        ("preferences", 32, |it, n| {
            let spread = PlacementPreference::Spread { descriptor: text(1) };
            it.task.placement.preferences = vec![spread; n];
        }),
        ("networks", 64, |it, n| it.task.networks = items(n)),
        ("aliases", 64, |it, n| attach(it, items(n))),
        ("constraints", 64, |it, n| it.task.placement.constraints = items(n)),
        ("platforms", 64, |it, n| it.task.placement.platforms = items(n)),
        ("generic", 64, |it, n| {
            let unit = GenericResource::Discrete { kind: text(1), value: 1 };
            it.task.resources.reservations.generic = vec![unit; n];
        }),
        ("mounts", 256, |it, n| container(it).mounts = items(n)),
        ("depends_on", 256, |it, n| it.depends_on = items(n)),
        ("groups", 1000, |it, n| container(it).groups = items(n)),
        ("labels", 1000, |it, n| {
            it.annotations.labels = (0..n).map(|key| (key.to_string(), text(1))).collect()
        }),
        ("env", 4096, |it, n| container(it).env = items(n)),
        ("args", 4096, |it, n| container(it).args = items(n)),
        ("ports", 16_384, |it, n| it.endpoint.ports = items(n)),
    ];
    for (part, limit, resize) in bounds {
        assert_bound(part, limit, resize);
    }
}

#[test]
fn each_kind_of_spec_is_bounded_without_its_data() {
    for (bytes, fits) in [(65_536, true), (65_537, false)] {
        let labeled = || Annotations { labels: label(bytes), ..Annotations::default() };
        let data = vec![0_u8; 300 << 10];
        let secret = Sensitive::new(data.clone());

        let answers = [
            ServiceSpec { annotations: labeled(), ..Default::default() }.check_sizes(),
            NetworkSpec { annotations: labeled(), ..Default::default() }.check_sizes(),
            SecretSpec { annotations: labeled(), data: secret, ..Default::default() }.check_sizes(),
            ConfigSpec { annotations: labeled(), data, ..Default::default() }.check_sizes(),
        ];

        assert!(answers.iter().all(|it| it.is_ok() == fits), "{bytes}: {answers:?}");
    }
}

#[test]
fn expanded_volume_name_has_a_lower_bound_than_a_path() {
    for (kind, prefix, expected) in
        [(MountKind::Volume, "v", "too long"), (MountKind::Bind, "/", "admitted")]
    {
        let mut rig = Rig::new(1);
        let mut spec = service("db", "db:1").spec;
        spec.annotations.labels.extend(label(255));
        let source = [prefix, "{{.Service.Labels.k}}"].concat();
        let target = "/data".to_owned();
        container(&mut spec).mounts = vec![Mount { kind, source, target, ..Mount::default() }];
        let id = rig.ids.draw();

        let answer = rig.admit(Submission::CreateService(id, spec));

        let answer = answer.map_or_else(|it| it.to_string(), |_| "admitted".to_owned());
        assert!(answer.contains(expected), "{answer}");
    }
}
