//! The daily commands in the folder of a project.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Stdio;

use netns_test::Cluster;
use node_test::{Ran, until};

use crate::files::Folder;

/// The tasks run on a worker. `web` has no capabilities, and runs as a user that its image lacks.
const SHOP: &str = r#"name: shop
services:
  web:
    image: busybox:test
    command: [sh, -c, "echo started with $$LEVEL; exec sleep 1000000"]
    environment: {LEVEL: "${LEVEL:?}"}
    user: "1234:5678"
    cap_drop: [ALL]
    stop_signal: KILL
    deploy: {replicas: 2, placement: {constraints: [node.role==worker]}}
  absent: {image: "busybox:test", profiles: [never]}
"#;

/// Runs a line such as `KEY=VALUE up -p s`.
fn swarm(folder: &Folder, line: &str) -> Ran {
    let mut words = line.split(' ').peekable();
    let variables: Vec<_> =
        std::iter::from_fn(|| words.next_if(|it| it.contains('='))?.split_once('=')).collect();
    let output = folder.command(&words.collect::<Vec<_>>()).envs(variables).output().unwrap();
    Ran::new(line.to_owned(), &output)
}

fn shop(cluster: &Cluster, manager: &str) -> Folder {
    cluster.load_image();
    let folder = Folder::new(cluster, manager);
    folder.write("compose.yaml", SHOP);
    folder.write("staging.env", "LEVEL=staging");
    let _ = swarm(&folder, "up --env-file staging.env").ok();
    folder
}

/// Compose 2.26 gives these results too, and so does Compose 5 unless a case says otherwise.
#[test]
#[ignore = "needs root"]
fn variables_of_compose_choose_files_values_and_name() {
    let cluster = Cluster::up(0);
    let folder = Folder::new(&cluster, "m1");
    fs::create_dir(folder.path("sub")).unwrap();
    for (file, tag) in [("compose.yaml", "base"), ("b.yaml", "b"), ("sub/s.yaml", "s")] {
        let web = format!(
            "{{image: 'busybox:test', labels: {{is: '{tag}-$V-$W'}}, deploy: {{replicas: 0}}}}"
        );
        folder.write(file, &format!("name: shop\nservices: {{web: {web}}}"));
    }
    folder.write("a.env", "V=a\nW=a");
    folder.write("b.env", "V=b$V");
    folder.write("files.env", "COMPOSE_FILE=b.yaml\nCOMPOSE_PROJECT_NAME=other");
    folder.write("sub/.env", "V=sub\nW=sub");
    for (dotenv, variables, flags, expected) in [
        ("V=dot", "", "", "shop base-dot-"),
        ("W=dot", "", " --env-file b.env", "shop base-b-"),
        ("", "COMPOSE_ENV_FILES=a.env,b.env W=shell ", "", "shop base-ba-shell"),
        ("", "COMPOSE_ENV_FILES=a.env ", " --env-file b.env", "shop base-b-"),
        ("V=dot", "COMPOSE_DISABLE_ENV_FILE=1 ", "", "shop base--"),
        ("V=dot", "COMPOSE_FILE=compose.yaml:b.yaml ", "", "shop b-dot-"),
        ("", "COMPOSE_FILE=b.yaml ", " -f compose.yaml", "shop base--"),
        ("COMPOSE_PATH_SEPARATOR=+\nCOMPOSE_FILE=compose.yaml+b.yaml", "", "", "shop b--"),
        ("V=dot\nCOMPOSE_FILE=sub/s.yaml", "", "", "shop s-dot-sub"),
        // Compose 5 also reads the `.env` of the working directory.
        ("V=dot", "COMPOSE_FILE=sub/s.yaml ", "", "shop s-sub-sub"),
        ("V=dot", "", " --project-directory sub -f b.yaml", "shop b-sub-sub"),
        ("V=dot", "", " --env-file files.env", "other b--"),
    ] {
        folder.write(".env", dotenv);
        let (stack, label) = expected.split_once(' ').unwrap();
        let up = swarm(&folder, &format!("{variables}up -d --resolve-image never{flags}"));
        let _ = up.ok();

        let format = "{{.Spec.TaskTemplate.ContainerSpec.Labels.is}}";
        let found = swarm(&folder, &format!("service inspect -f {format} {stack}_web"));
        assert_eq!(found.ok(), label, "{up}");
        let down = swarm(&folder, &format!("{variables}down{flags}"));
        assert!(down.ok().contains(&format!("Removing service {stack}_web")), "{down}");
    }
    for (line, refusal) in [
        ("up --env-file missing.env", "missing.env"),
        ("COMPOSE_FILE=missing.yaml up", "COMPOSE_FILE names a missing file"),
        ("down -p Shop", "invalid project name"),
    ] {
        assert!(swarm(&folder, line).refusal().contains(refusal), "{line}");
    }
}

#[test]
#[ignore = "needs root"]
fn short_names_mean_the_stack_of_the_folder() {
    let cluster = Cluster::up(1);
    let folder = shop(&cluster, "m1");
    for name in ["web", "absent"] {
        let create = format!("service create -d --name {name} busybox:test sleep 1000000");
        let _ = swarm(&folder, &create).ok();
    }

    for line in ["logs web", "logs web.2", "exec web env", "run --like web env -u HOME"] {
        let ran = swarm(&folder, line);
        assert!(ran.ok().contains("staging"), "{ran}");
    }
    assert!(swarm(&folder, "ps web").ok().contains("shop_web.2"));
    assert!(swarm(&folder, "port-forward web").refusal().contains("image of shop_web"));
    for line in ["logs absent", "exec absent true", "cp absent:/etc .", "debug absent"] {
        assert!(swarm(&folder, line).refusal().contains("no such service: shop_absent"), "{line}");
    }
}

#[test]
#[ignore = "needs root"]
fn cp_reaches_a_worker_through_each_manager() {
    let cluster = Cluster::of(2, 1);
    let _ = shop(&cluster, "m1");
    let large = "0123456789".repeat(300_000);
    for manager in ["m1", "m2"] {
        let folder = Folder::new(&cluster, manager);
        fs::create_dir_all(folder.path("d/sub")).unwrap();
        folder.write("d/sub/large", &large);
        symlink("sub/large", folder.path("d/link")).unwrap();

        let _ = swarm(&folder, &format!("cp -a d shop_web:/{manager}")).ok();
        let _ = swarm(&folder, &format!("cp d/. shop_web.1:/{manager}/sub")).ok();
        let _ = swarm(&folder, &format!("cp shop_web.2:/{manager} back")).ok();
        let _ = swarm(&folder, &format!("cp -L shop_web.1:/{manager}/sub/link .")).ok();

        assert!(folder.read("back/link") == large && folder.path("back/link").is_symlink());
        assert!(folder.read("link") == large && !folder.path("link").is_symlink());
        let owner = swarm(&folder, &format!("exec shop_web.2 stat -c %u /{manager}/sub/large"));
        assert_eq!(owner.ok(), "1234");
        assert!(swarm(&folder, "cp shop_web:/nothing .").refusal().contains("/nothing"));
        assert!(swarm(&folder, "cp d shop_web:/no/such").refusal().contains("/no"));
    }
}

#[test]
#[ignore = "needs root"]
fn debug_joins_the_named_task_with_its_privileges_and_ends_with_its_client() {
    let cluster = Cluster::up(1);
    let folder = shop(&cluster, "m1");
    let tasks = || swarm(&folder, "service ps -q shop_web").ok().to_owned();
    let before = tasks();
    let script = "readlink /proc/self/ns/net; readlink /proc/self/ns/pid; id -u; id -g; \
                  grep CapBnd /proc/self/status; cat /proc/1/root/etc/hostname";
    for task in ["web.1", "web.2"] {
        let inside = folder.swarm(&["exec", task, "sh", "-c", script]);
        let beside = folder.swarm(&["debug", task, "--image", "busybox:test", "sh", "-c", script]);
        assert_eq!(beside.ok(), inside.ok());
    }
    assert_eq!(swarm(&folder, "debug --image busybox:test web false").code, Some(1));
    assert_eq!(swarm(&folder, "service ls --format {{.Name}}").ok(), "shop_web");

    let is_listed = |expected| match swarm(&folder, "exec web.1 ps") {
        list if list.ok().contains("sleep 4242") == expected => Ok(()),
        list => Err(list.to_string()),
    };
    let mut shell = folder.command(&["debug", "--image", "busybox:test", "web.1"]);
    let mut shell = shell.stdin(Stdio::piped()).spawn().unwrap();
    std::io::Write::write_all(shell.stdin.as_mut().unwrap(), b"sleep 4242 &\n").unwrap();
    until("the shell runs its input", || is_listed(true));
    shell.kill().unwrap();
    let _ = shell.wait().unwrap();
    until("its processes have ended", || is_listed(false));
    assert_eq!(tasks(), before);
}

#[test]
#[ignore = "needs root"]
fn db_answers_by_name_until_app_has_stopped_also_without_a_client() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    // `app` needs 2 s to stop, and then saves what `db` answers.
    let text = r#"name: s
services:
  db:
    image: busybox:test
    command: [sh, -c, "echo alive > /index.html; exec httpd -f -h /"]
    stop_signal: KILL
  app:
    image: busybox:test
    command: [sh, -c, "trap 'sleep 2; wget -O - db >> /out/last; exit' TERM; sleep 1000000 & wait"]
    volumes: ["./out:/out"]
    depends_on: [db]
"#;
    folder.write("compose.yaml", text);
    let _ = swarm(&folder, "up").ok();

    let _ = swarm(&folder, "stack rm --detach s").ok();
    let _ = swarm(&folder, "up").ok();
    let _ = swarm(&folder, "down").ok();

    assert_eq!(folder.read("out/last"), "alive\nalive\n");
    assert_eq!(swarm(&folder, "service ls -q").ok(), "");
}
