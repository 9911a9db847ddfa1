use std::fmt::Write;
use std::path::Path;

use super::*;
use crate::spec::mount::{Mount, VolumeOptions};
use crate::validate::Spec;
use crate::{IdSource, Role, validate};

/// Labels from `KEY=VALUE;KEY=VALUE`.
fn labels(text: &str) -> Labels {
    let pairs = text.split(';').filter_map(|it| it.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn service(own: &str, container: &str, volume: &str) -> ServiceSpec {
    let mut spec = ServiceSpec::least();
    spec.annotations.labels = labels(own);
    let volume = Some(VolumeOptions { labels: labels(volume), ..VolumeOptions::default() });
    container_of(&mut spec).labels = labels(container);
    container_of(&mut spec).mounts = vec![Mount { volume, ..Mount::default() }];
    spec
}

fn container_of(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!("no container") };
    container
}

#[test]
fn fields_follow_their_labels_and_end_with_them() {
    let own = "com.docker.stack.namespace=s;swarm.https=a.example;swarm.schedule=@daily";
    let container = "swarm.api=read;swarm.container-name=db;swarm.env.templates=false";
    let mut spec = service(own, container, "swarm.volume.scope=single");

    assert_eq!(parse(&mut spec), Ok(Vec::new()));
    let first = spec.clone();
    derive(&mut spec);

    assert_eq!((&spec, &spec.annotations.labels), (&first, &labels(own)));
    assert_eq!((spec.annotations.stack(), spec.container_name()), ("s", Some("db")));
    assert!(spec.is_routed() && spec.schedule().is_some());
    spec.annotations.labels.clear();
    container_of(&mut spec).labels.clear();
    let volume = container_of(&mut spec).mounts[0].volume.as_mut().unwrap();
    assert_eq!(volume.fields.scope, Some(VolumeScope::Single));
    volume.labels.clear();
    derive(&mut spec);
    assert_eq!(spec, service("", "", ""));
}

#[test]
fn validation_overwrites_forged_fields() {
    let mut spec = SecretSpec::least();
    spec.annotations.labels = labels("com.docker.stack.namespace=shop");
    spec.annotations.fields.stack = "bank".to_owned();
    spec.annotations.fields.version_of = Some("key".to_owned());

    let valid = validate(spec, &mut IdSource::seeded(1)).unwrap();

    assert_eq!((valid.annotations.stack(), valid.annotations.version_of()), ("shop", None));
}

#[test]
fn lowest_role_of_service_and_container_counts() {
    let read = "swarm.api=read";
    let deploy = "swarm.api=deploy";
    for (own, container, expected) in [
        ("", "", None),
        ("", deploy, Some(Role::Deployer)),
        (deploy, read, Some(Role::Viewer)),
        (read, deploy, Some(Role::Viewer)),
        ("swarm.api=admin", "", Some(Role::Viewer)),
    ] {
        let mut spec = service(own, container, "");
        derive(&mut spec);
        assert_eq!(container_of(&mut spec).api_role, expected, "{own} {container}");
    }
}

#[test]
fn unknown_misplaced_and_invalid_labels_are_named() {
    use Kind::{Container, LocalVolume, Network, Node, Service};
    for (kind, text, is_refused, expected) in [
        (Service, "swarm.stop-after-disconect=9s", false, "is swarm.stop-after-disconnect"),
        (Service, "Swarm.https=a.example", false, "is swarm.https"),
        (Service, "swarm.cronjob.enable=true", false, "swarm.cronjob.enable"),
        (Node, "swarm.\x1b=1", false, "swarm.\\u{1b}"),
        (Service, "swarm.health.restrat=true", true, "is swarm.health.restart"),
        (Container, "swarm.readiness.command=true", true, "deploy.labels"),
        (Service, "swarm.readiness.command= ", true, "a command"),
        (Service, "swarm.readiness.interval=1s", true, "without the label"),
        (Service, "swarm.readiness.command=true;swarm.readiness.interval=1ms", true, "100ms"),
        (Network, "swarm.backup.x=1", true, "unknown label"),
        (Container, "swarm.schedule=@daily", false, "deploy.labels"),
        (Service, "swarm.volume.scope=single", false, "service's volume"),
        (Container, "swarm.https=a.example", true, "deploy.labels"),
        (LocalVolume, "swarm.backup.keep=all", true, "--label-add"),
        (Service, "swarm.job.timeout=0s", true, "above zero"),
        (Service, "swarm.schedule=0 0 30 2 *", true, "never matches"),
        (Container, "swarm.container-name=0123456789ab", true, "like an id"),
    ] {
        let checked = check(kind, &labels(text));
        assert_eq!(checked.is_err(), is_refused, "{checked:?}");
        let message = checked.map_or_else(|error| error, |warnings| warnings.concat());
        assert!(message.contains(expected), "{text}: {message}");
    }
    assert_eq!(check(Container, &labels("com.docker.stack.namespace=s;swarmpit.a=b")), Ok(vec![]));
}

#[test]
fn each_label_of_swarm_refuses_an_empty_value() {
    for row in LABELS.iter().filter(|row| row.key.starts_with(PREFIX)) {
        let error = check(row.kinds[0], &labels(&format!("{}=", row.key))).unwrap_err();
        assert!(error.contains(row.key), "{error}");
    }
}

#[test]
fn warnings_are_bounded_and_hide_no_refusal() {
    let mut many: Labels = (0..999).map(|n| (format!("swarm.a{n}"), String::new())).collect();
    assert_eq!(check(Kind::Node, &many).unwrap().len(), MAX_FINDINGS + 1);
    many.extend(labels("swarm.volume.x=1"));
    assert!(check(Kind::Node, &many).is_err());
}

#[test]
fn a_delay_ends_with_its_label() {
    let spec = |labels: &[&str], seconds| {
        let mut spec = ServiceSpec::default();
        let labels = labels.iter().map(|label| ((*label).to_owned(), "15s".to_owned()));
        spec.annotations.labels = labels.collect();
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            container.shutdown_delay = Duration::from_secs(seconds);
        }
        spec
    };
    let label = [SHUTDOWN_DELAY_LABEL];
    for (stored, mut update, expected) in [
        (spec(&label, 15), spec(&[], 15), 0),
        (spec(&label, 15), spec(&[], 20), 20),
        (spec(&label, 15), spec(&label, 15), 15),
        (spec(&[], 15), spec(&[], 15), 15),
    ] {
        drop_times_of_labels(&stored, &mut update);
        let delay = update.task.container().map(|it| it.shutdown_delay);
        assert_eq!(delay, Some(Duration::from_secs(expected)));
    }
}

/// Labels can't be removed after 1.0, so raise the bound only for a setting that none can express.
#[test]
fn users_have_at_most_53_labels() {
    let count = LABELS.iter().filter(|it| !WRITTEN_BY_SWARM.contains(&it.key)).count();

    assert!(count <= 53, "{count} labels");
}

fn rows(is_listed: impl Fn(&str) -> bool) -> String {
    let mut rows = String::new();
    for Label { key, kinds, value, field, effect, .. } in
        LABELS.iter().filter(|it| is_listed(it.key))
    {
        let kinds = Vec::from_iter(kinds.iter().map(|it| it.as_str())).join(", ");
        let value = value.replace('*', "\\*");
        writeln!(rows, "| `{key}` | {kinds} | {value} | `{field}` | {effect} |").unwrap();
    }
    rows
}

#[test]
fn documentation_lists_each_label() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/labels.md");
    let written = std::fs::read_to_string(&path).unwrap();
    let mut expected =
        written.split_inclusive("|---|---|---|---|---|\n").next().unwrap().to_owned();
    expected.push_str(&rows(|key| !WRITTEN_BY_SWARM.contains(&key)));
    expected.push_str(
        "\n## Labels that Swarm writes\n\n\
         You see these labels in `inspect`, and don't need to set them.\n\n\
         | label | object | value | field | effect |\n|---|---|---|---|---|\n",
    );
    expected.push_str(&rows(|key| WRITTEN_BY_SWARM.contains(&key)));
    match std::env::var_os("SWARM_WRITE_DOCS") {
        Some(_) => std::fs::write(&path, &expected).unwrap(),
        None => assert_eq!(written, expected, "run this test with SWARM_WRITE_DOCS=1"),
    }
}
