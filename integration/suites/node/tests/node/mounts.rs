//! What later deploys notice about mounts: replaced sources, placeholders, hidden files and owners.

use std::fs;
use std::process::Command;

use mkimage::{Config, Image, Layers, Tree};
use node_test::{Node, Ran, until};

const COMMON: &str = "stop_signal: KILL, network_mode: none, restart: always, \
                      deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1ms}}";
const SLEEPER: &str = "image: 'busybox:test', command: sleep 100000";

/// Runs a script in the project's folder.
fn sh(node: &Node, script: &str) {
    let script = format!("mkdir -p p; cd p; {script}");
    let status = Command::new("sh").args(["-ec", &script]).current_dir(node.dir()).status();
    assert!(status.unwrap().success(), "{script}");
}

fn write(node: &Node, web: &str, rest: &str) {
    sh(node, "true");
    let text = format!("name: s\nservices:\n  web: {{{COMMON}, {web}}}\n{rest}");
    fs::write(node.dir().join("p/compose.yaml"), text).unwrap();
}

fn swarm(node: &Node, line: &str) -> Ran {
    let mut command = node.command(&Vec::from_iter(line.split(' ')));
    let output = command.current_dir(node.dir().join("p")).output().unwrap();
    Ran::new(line.to_owned(), &output)
}

fn up(node: &Node) -> String {
    let ran = swarm(node, "up");
    let _ = ran.ok();
    ran.stderr
}

/// Loads `app:1` with these files in `/static`, and with a `version` elsewhere.
fn load(node: &Node, user: &str, version: &str, files: &[(&str, &str)]) {
    let mut tree = Tree::default();
    tree.add_directory("static", 0o755);
    tree.add_file("version", 0o644, version.into());
    for (name, text) in files {
        tree.add_file(&format!("static/{name}"), 0o644, (*text).into());
    }
    let trees = vec![testbed::busybox_tree(), Tree::skeleton(), tree];
    let config = Config { user: user.to_owned(), ..Config::default() };
    node.load(&Image::build("app:1", &config, trees, Layers::Plain).unwrap());
}

#[test]
#[ignore = "needs root"]
fn up_restarts_a_task_only_if_a_bind_source_was_replaced() {
    let node = Node::ready();
    sh(&node, "mkdir site v1 v2; echo 1 | tee site/f conf v1/f; echo 2 >v2/f; ln -s v1 current");
    let volumes = "volumes: ['./site:/site', './conf:/conf', './current:/current:ro']";
    write(&node, &format!("{SLEEPER}, {volumes}"), "");
    up(&node);
    let is_up_to_date = || swarm(&node, "up --dry-run").code == Some(0);

    for (edit, source, path) in [
        ("rm -r site; mkdir site; echo 2 >site/f", "site", "/site/f"),
        ("echo 2 >new; mv new conf", "conf", "/conf"),
        ("ln -sfn v2 current", "current", "/current/f"),
    ] {
        sh(&node, edit);
        let plan = up(&node);

        assert!(plan.contains(&format!("/p/{source} was replaced on the host)")), "{plan}");
        assert_eq!(node.inside("s_web", &format!("cat {path}")).ok(), "2");
        assert!(is_up_to_date());
    }
    sh(&node, "echo 3 >>conf; echo 3 >site/new; mv site/new site/f");
    node.kill_daemon();
    node.start_daemon();
    until("a check without a warning", || {
        let ran = swarm(&node, "up --dry-run");
        (ran.code == Some(0) && !ran.stderr.contains("cannot check"))
            .then_some(())
            .ok_or(ran.stderr)
    });
    node.reboot();
    until("a new task", || {
        let ran = node.inside("s_web", "true");
        (ran.code == Some(0) && is_up_to_date()).then_some(()).ok_or(ran.stderr)
    });
}

#[test]
#[ignore = "needs root"]
fn folder_with_only_a_placeholder_stays_live() {
    let node = Node::ready();
    sh(&node, "mkdir plugins; touch plugins/.gitkeep");
    write(&node, &format!("{SLEEPER}, volumes: ['./plugins:/plugins:ro']"), "");
    assert!(up(&node).contains("stays a live bind mount"));

    sh(&node, "echo 1 >plugins/a");
    assert!(up(&node).contains("up to date"));
    sh(&node, "echo 2 >plugins/b");

    assert_eq!(node.inside("s_web", "cat /plugins/*").ok(), "1\n2");
}

#[test]
#[ignore = "needs root"]
fn only_the_deploy_that_changes_hidden_files_warns() {
    let node = Node::ready();
    let web = "image: 'app:1', command: sleep 100000, volumes: ['assets:/static', 'data:/tmp']";
    write(&node, web, "volumes: {assets: , data: }");
    let warnings = |version, text| {
        load(&node, "", version, &[("app.js", text)]);
        let output = up(&node);
        assert_eq!(node.inside("s_web", "touch /tmp/x /static/upload; cat /version").ok(), version);
        let count = output.matches("still has the old ones").count();
        assert_eq!(output.matches("only if it holds no uploads").count(), count, "{output}");
        count
    };

    assert_eq!(warnings("1", "old"), 0);
    assert_eq!(warnings("2", "old"), 0);
    assert_eq!(warnings("3", "new"), 1);
    assert_eq!(warnings("3", "new"), 0, "nothing was deployed");
    assert_eq!(warnings("4", "new"), 0);
    assert_eq!(node.inside("s_web", "cat /static/app.js").ok(), "old");
    let _ = swarm(&node, "down").ok();
    assert_eq!(warnings("5", "newer"), 1);
    assert_eq!(warnings("6", "old"), 0, "the volume has these files");
}

#[test]
#[ignore = "needs root"]
fn failed_task_names_the_owner_and_a_fix_that_works() {
    let node = Node::ready();
    load(&node, "1000:1000", "1", &[]);
    sh(&node, "echo hunter2 >key");
    let deploy = |script: &str, keys: &str| {
        let web = format!("image: 'app:1', command: [sh, -ec, '{script}; sleep 100000'], {keys}");
        let text = format!(
            "name: s\nservices:\n  web: {{network_mode: none, stop_signal: KILL, {web}, \
             deploy: {{update_config: {{monitor: 3s}}}}}}\nvolumes: {{a: , b: }}\nsecrets: {{key: {{file: key}}}}"
        );
        fs::write(node.dir().join("p/compose.yaml"), text).unwrap();
        swarm(&node, "up --yes")
    };

    let secret = deploy("cat /run/secrets/key", "secrets: [{source: key, mode: 0440}]");
    let hint = "user 1000 cannot read secret s_key at /run/secrets/key (owner 0:0, mode 0440)";
    for ran in [secret, swarm(&node, "stack status s"), swarm(&node, "service ps s_web")] {
        let text = ran.to_string();
        assert!(text.contains(hint) && text.contains("set `uid: \"1000\"`"), "{text}");
    }
    assert!(swarm(&node, "doctor").to_string().contains(hint));
    let docker = node.docker("service ps --no-trunc --format {{.Error}} s_web", &[]);
    assert_eq!(docker.ok(), "\"task: non-zero exit (1)\"");
    let keys = "secrets: [{source: key, mode: 0440, uid: '1000'}]";
    let _ = deploy("cat /run/secrets/key", keys).ok();

    for keys in ["volumes: ['a:/data']", "volumes: ['./created:/data']"] {
        let failed = deploy("touch /data/f", keys).stderr;
        assert!(failed.contains("at /data (owner 0:0, mode 0755)"), "{failed}");
        sh(&node, failed.split('`').find(|it| it.starts_with("chown")).unwrap());
        let _ = deploy("touch /data/f", keys).ok();
        let unrelated = deploy("exit 3", keys).stderr;
        assert!(unrelated.contains("exit (3)") && !unrelated.contains("owner"), "{unrelated}");
    }
    let inherited = deploy("touch /static/f", "volumes: ['b:/static']").stderr;
    assert!(
        inherited.contains(
            "as user 0, or build an image with `RUN mkdir -p /static && chown -R 1000:1000 /static`"
        ),
        "{inherited}"
    );
}
