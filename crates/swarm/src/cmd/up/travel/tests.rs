use std::process::Command;

use swarm_compose::{Dialect, Source};

use super::*;

const FOLDER: &str = "volumes: ['./d:/d:ro']";
const FILE: &str = "volumes: ['./d/f:/f:ro']";

/// Runs `script` in a new project with the file `d/f`. `web` are the keys of a service, and `other` those
/// of a service in another profile. Returns the stack, and why binds remain.
fn packed(script: &str, web: &str, other: &str) -> (Stack, String) {
    packed_with(Binds::default(), script, web, other)
}

fn packed_with(binds: Binds, script: &str, web: &str, other: &str) -> (Stack, String) {
    let dir = tempfile::tempdir().unwrap();
    let script = format!("mkdir -p p/d; echo 1 >out; cd p; echo 1 >d/f; {script}");
    assert!(
        Command::new("sh").args(["-ec", &script]).current_dir(&dir).status().unwrap().success()
    );
    let folder = dir.path().join("p");
    let text = format!(
        "services:\n  web: {{image: a, {web}}}\n  other: {{image: a, profiles: [x], {other}}}\n\
         volumes: {{v: {{driver_opts: {{type: none, o: bind, device: '{}/d'}}}}}}",
        folder.display()
    );
    let sources = vec![Source { name: "a.yaml".to_owned(), text: text.into() }];
    let host = files::Environment::default();
    let mut project = swarm_compose::load(sources, &folder, &host, Dialect::Compose, true).unwrap();
    let mut packer = Packer::new(&folder, &project.writable_paths(), binds);
    project.choose_profiles(&[]);
    let mut stack = project.stack("s", &host).unwrap();
    let remaining = packer.replace_binds(&mut stack);
    project.check(&stack).unwrap();
    (stack, remaining.iter().map(|(_, reason)| reason.to_string()).collect())
}

#[test]
fn path_travels_or_the_failed_condition_is_named() {
    for (script, web, other, expected) in [
        ("", FILE, "", ""),
        ("mkdir d/e; touch d/g", FOLDER, FOLDER, ""),
        ("head -c 499998 /dev/zero >d/g", FOLDER, "volumes: ['./dd:/d']", ""),
        ("head -c 499999 /dev/zero >d/g", FOLDER, "", "more than 500 kB"),
        ("cd d; seq 5000 | xargs touch", FOLDER, "", "more than 5000 files"),
        ("touch d/.gitkeep", FOLDER, "", ""),
        ("echo 1 >README", "volumes: ['./README:/f:ro']", "", ""),
        ("rm d/f", FILE, "", "cannot be read"),
        ("ln -s f d/link", FOLDER, "", "link is not a regular file"),
        ("mkfifo d/fifo", FOLDER, "", "fifo is not a regular file"),
        ("ln -s .. up", "volumes: ['./up/out:/f:ro']", "", "not below"),
        ("", "volumes: ['../out:/f:ro']", "", "not below"),
        ("", "volumes: ['.:/f:ro']", "", "not below"),
        ("", "volumes: ['./d:/d']", "", "not read-only"),
        ("", "volumes: ['./d:/d:ro,rslave']", "", "propagation"),
        ("", "volumes: ['./d:/dev/d:ro']", "", "in /dev"),
        ("", FILE, "volumes: ['./d:/d']", "overlaps"),
        ("", FILE, "volumes: ['v:/d']", "overlaps"),
        ("ln -s d link", FOLDER, "volumes: ['./link/new:/d']", "overlaps"),
        ("", "volumes: ['./d:/d:ro'], labels: [swarm.bind.live=true]", "", "label"),
        ("", "volumes: ['./d:/d:ro'], deploy: {labels: [swarm.bind.live=true]}", "", "label"),
    ] {
        let (stack, reason) = packed(script, web, other);

        let service = &stack.services[0];
        let counts = (service.secrets.len(), service.spec.task.container().unwrap().mounts.len());
        assert!(reason.contains(expected), "{script} {web} {other}: {reason}");
        assert_eq!(counts, if expected.is_empty() { (1, 0) } else { (0, 1) }, "{web}: {reason}");
    }
}

#[test]
fn another_checkout_gives_the_same_stack_unless_it_was_edited() {
    let first = packed("touch d/a d/b", FOLDER, "").0;
    for (edit, is_same) in [
        ("touch -t 200101010000 d d/f", true),
        ("echo 2 >d/f", false),
        ("chmod u+x d/f", false),
        ("mkdir d/e", false),
    ] {
        let second = packed(&format!("touch d/b d/a; {edit}"), FOLDER, "").0;

        assert_eq!(first.services, second.services, "{edit}");
        assert_eq!(first.secrets == second.secrets, is_same, "{edit}");
    }
}

#[test]
fn placeholder_stays_live_only_where_binds_are_allowed() {
    for (script, web) in [
        ("rm d/f", FOLDER),
        (": >d/f", FILE),
        (": >d/f", FOLDER),
        ("mv d/f d/.gitkeep", FOLDER),
        ("mv d/f d/README.md; echo '*' >d/.gitignore", FOLDER),
        ("mkdir d/a d/b; mv d/f d/a/.keep", FOLDER),
    ] {
        let (live, reason) = packed(script, web, "");
        let refused = Binds { is_refused: true, ..Binds::default() };
        let (bundled, no_reason) = packed_with(refused, script, web, "");

        assert!(reason.contains("only placeholders") && live.secrets.is_empty(), "{script}");
        assert!(no_reason.is_empty() && bundled.secrets.len() == 1, "{script}: {no_reason}");
    }
}

#[test]
fn placeholder_is_bundled_for_tasks_that_may_run_on_another_node() {
    for (deploy, has_other_nodes, bundles) in [
        ("{}", true, 0),
        ("{mode: global}", false, 0),
        ("{mode: global}", true, 1),
        ("{placement: {constraints: [node.role==worker]}}", true, 1),
    ] {
        let binds = Binds { has_other_nodes, ..Binds::default() };
        let web = format!("{FOLDER}, deploy: {deploy}");

        let stack = packed_with(binds, "mv d/f d/.gitkeep", &web, "").0;

        assert_eq!(stack.secrets.len(), bundles, "{deploy}");
    }
}

#[test]
fn placeholder_stays_live_once_it_has_files() {
    for script in ["mv d/f d/.gitkeep", "rm -r d"] {
        let first = packed(script, FOLDER, "").0;
        let web = &first.services[0].spec.annotations;
        let recorded = [(web.name.clone(), web.fields.placeholder_binds.clone())].into();

        // A laptop's checkout must not replace the files that have arrived on the node.
        let binds = Binds { is_refused: true, recorded, ..Binds::default() };
        let second = packed_with(binds, "", FOLDER, "").0;

        assert!(second.secrets.is_empty());
        assert_eq!(second.services[0].spec.annotations, *web);
    }
}
