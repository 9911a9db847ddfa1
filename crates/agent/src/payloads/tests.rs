//! Needs root: it mounts.

use std::os::unix::fs::MetadataExt;

use swarm_types::spec::secret::{ConfigReference, SecretReference};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{ConfigId, IdSource, SecretId};

use super::*;
use crate::task::samples;

fn secret(seed: u64) -> SecretId {
    IdSource::seeded(seed).draw()
}

fn config(seed: u64) -> ConfigId {
    IdSource::seeded(seed).draw()
}

fn payload(id: ObjectId, data: &str) -> Payload {
    let name = "site".to_owned();
    let templating = if data.contains("{{") { "golang" } else { "" }.to_owned();
    Payload { id, name, data: Sensitive::new(data.into()), templating }
}

fn file(name: &str) -> FileTarget {
    FileTarget { name: name.to_owned(), uid: "7".to_owned(), gid: String::new(), mode: 0o440 }
}

/// A task with the secret `key` in `/run` and the config `/etc/site`.
fn task() -> Task {
    samples::task(1, |task| {
        let TaskRuntime::Container(spec) = &mut task.runtime else { panic!("no container") };
        spec.env.push("STAGE=test".to_owned());
        let id = secret(1);
        let name = "key".to_owned();
        spec.secrets.push(SecretReference { id, name, target: file("../key") });
        let id = config(2);
        let name = "site".to_owned();
        spec.configs.push(ConfigReference { id, name, target: Some(file("/etc/site")) });
    })
}

fn received(payloads: &Payloads, received: Vec<Payload>) {
    payloads.take(Extent::Changes, PayloadChanges { received, removed: Vec::new() });
}

#[test]
#[ignore = "needs root"]
fn a_task_waits_for_its_secrets_and_finds_them_on_a_file_system_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let payloads = Payloads::new(dir.path());
    let task = task();
    let node = NodeFacts::default();
    received(&payloads, vec![payload(ObjectId::Secret(secret(1)), "canary")]);

    let waits = payloads.files(&task, &node).unwrap_err();
    assert!(waits.is_temporary(), "{waits:?}");
    assert!(waits.in_full().contains("config site has not come"), "{}", waits.in_full());

    let template = "{{env \"STAGE\"}} {{secret \"../key\"}} {{.Service.Name}}";
    received(&payloads, vec![payload(ObjectId::Config(config(2)), template)]);
    payloads.files(&task, &node).unwrap();
    let files = payloads.files(&task, &node).unwrap();

    let targets: Vec<_> = files.iter().map(|file| file.target.as_str()).collect();
    assert_eq!(targets, ["/run/key", "/etc/site"]);
    assert_eq!(fs::read_to_string(&files[0].source).unwrap(), "canary");
    assert_eq!(fs::read_to_string(&files[1].source).unwrap(), "test canary web");
    let found = fs::metadata(&files[0].source).unwrap();
    assert_eq!((found.uid(), found.gid(), found.mode() & 0o7777), (7, 0, 0o440));
    assert_ne!(found.dev(), fs::metadata(dir.path()).unwrap().dev());
    assert!(fs::write(&files[0].source, "other").is_err(), "it is read-only");

    payloads.release(task.id).unwrap();
    payloads.release(task.id).unwrap();
    assert_eq!(fs::read_dir(dir.path().join(DIR)).unwrap().count(), 0);
}

#[test]
fn full_assignment_drops_unlisted_payloads() {
    let payloads = Payloads::new(Path::new("/nonexistent"));
    let [one, two, three] = [1, 2, 3].map(|seed| ObjectId::Secret(secret(seed)));
    received(&payloads, vec![payload(one, "1"), payload(two, "2")]);

    let changes = PayloadChanges { received: vec![payload(three, "3")], removed: vec![one] };
    payloads.take(Extent::Changes, changes);
    assert_eq!(payloads.received().keys().copied().collect::<BTreeSet<_>>(), [two, three].into());

    let changes = PayloadChanges { received: vec![payload(one, "1")], removed: Vec::new() };
    payloads.take(Extent::Everything, changes);
    assert!(payloads.received().keys().eq([&one]));
}

#[test]
fn a_template_that_fails_quotes_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let payloads = Payloads::new(dir.path());
    let task = task();
    let node = NodeFacts::default();
    received(&payloads, vec![payload(ObjectId::Secret(secret(1)), "canary")]);
    let fails = |template| {
        received(&payloads, vec![payload(ObjectId::Config(config(2)), template)]);
        payloads.files(&task, &node).unwrap_err().in_full()
    };

    let hidden = fails("{{slice \"a\" (secret \"key\")}}");
    assert!(hidden.contains("config site cannot be filled in"), "{hidden}");
    assert!(!hidden.contains("canary"), "{hidden}");
    let message = fails("{{.Service.Nme}}");
    assert!(message.contains("Nme"), "{message}");
}

#[test]
fn many_references_to_a_large_config_fail_the_task() {
    let payloads = Payloads::new(Path::new("/nonexistent"));
    let id = config(1);
    received(&payloads, vec![payload(ObjectId::Config(id), &"x".repeat(1 << 20))]);
    let task = samples::task(1, |task| {
        let TaskRuntime::Container(spec) = &mut task.runtime else { panic!("no container") };
        let target = |number| Some(file(&format!("/{number}")));
        let reference = |it| ConfigReference { id, name: "site".to_owned(), target: target(it) };
        spec.configs = (0..33).map(reference).collect();
    });

    let refused = payloads.files(&task, &NodeFacts::default()).unwrap_err();

    assert!(refused.in_full().contains("a task can have 32 MiB"), "{refused:?}");
}

fn entry(path: &str, mode: u32, content: Option<&str>) -> Entry {
    let content = content.map(|it| Sensitive::new(it.into()));
    Entry { path: path.into(), mode, uid: 8, gid: 9, content }
}

/// Sends the archives, and returns a task that has each at its target, and a volume at `/app/var/data`.
fn task_with_archives(payloads: &Payloads, archives: &[(&str, &Sensitive)]) -> Task {
    samples::task(1, |task| {
        let TaskRuntime::Container(spec) = &mut task.runtime else { panic!("no container") };
        spec.mounts.push(Mount { target: "/app/var/data".to_owned(), ..Mount::default() });
        for (seed, &(target, data)) in (1..).zip(archives) {
            let id = secret(seed);
            let templating = archive::DRIVER.to_owned();
            let empty = payload(ObjectId::Secret(id), "");
            received(payloads, vec![Payload { data: data.clone(), templating, ..empty }]);
            spec.secrets.push(SecretReference { id, name: "site".into(), target: file(target) });
        }
    })
}

#[test]
#[ignore = "needs root"]
fn archive_keeps_owners_and_modes_and_gets_mount_points() {
    let dir = tempfile::tempdir().unwrap();
    let payloads = Payloads::new(dir.path());
    let folder =
        vec![entry("", 0o750, None), entry("d", 0o1777, None), entry("f", 0o400, Some(""))];
    let script = vec![entry("", 0o755, Some("#!/bin/sh\nexit 7"))];
    let [folder, script] = [folder, script].map(|it| archive::encode(it).unwrap());
    let task = task_with_archives(&payloads, &[("/app", &folder), ("/app/run", &script)]);

    let files = payloads.files(&task, &NodeFacts::default()).unwrap();

    let top = &files[0].source;
    for (path, mode) in [("", 0o40_750), ("d", 0o41_777), ("f", 0o100_400)] {
        let found = fs::metadata(top.join(path)).unwrap();
        assert_eq!((found.uid(), found.gid(), found.mode()), (8, 9, mode), "{path}");
    }
    assert!(top.join("run").is_file() && top.join("var/data").is_dir());
    assert!(fs::write(top.join("d/new"), "").is_err(), "it is read-only");
    assert_eq!(std::process::Command::new(&files[1].source).status().unwrap().code(), Some(7));
    payloads.release(task.id).unwrap();
}

#[test]
fn hostile_archive_fails_the_task() {
    let tiny = (0..archive::MAX_ENTRIES).map(|it| entry(&it.to_string(), 0o400, Some("x")));
    let many = archive::encode(tiny.chain([entry("", 0o700, None)]).collect()).unwrap();
    let malformed = Sensitive::new(vec![0; 9]);
    for (archives, expected) in [
        (vec![("/a", &many), ("/b", &many)], "a task can have 32 MiB"),
        (vec![("../../dev", &many)], "could replace devices"),
        (vec![("/a", &malformed)], "malformed"),
    ] {
        let payloads = Payloads::new(Path::new("/nonexistent"));
        let task = task_with_archives(&payloads, &archives);

        let refused = payloads.files(&task, &NodeFacts::default()).unwrap_err();

        assert!(refused.in_full().contains(expected), "{refused:?}");
    }
}
