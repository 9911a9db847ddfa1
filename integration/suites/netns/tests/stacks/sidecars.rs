//! Services that run in the namespaces of another service.

use netns_test::Cluster;
use node_test::until;

use crate::files::Folder;

/// At its stop signal, `vpn` records whether `app` still runs.
const FILE: &str = r#"services:
  vpn:
    image: busybox:test
    command: [sh, -c, "trap 'pidof httpd > /data/at-stop; exit' TERM; sleep 1000000 & wait"]
    restart: always
    volumes: [/data]
  app:
    image: busybox:test
    command: httpd -f
    network_mode: service:vpn
    pid: service:vpn
    ipc: service:vpn
    volumes_from: [vpn]
"#;

const IDENTITY: &str = "for it in net pid ipc; do readlink /proc/self/ns/$it; done; hostname; \
                        cat /etc/resolv.conf /etc/hosts";

#[test]
#[ignore = "needs root"]
fn story_sidecar_runs_only_in_the_namespaces_of_its_primary() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    folder.write("compose.yaml", FILE);
    let exec = |task: &str, script: &str| folder.swarm(&["exec", task, "sh", "-c", script]);
    let tasks = |service: &str| {
        let format = "{{.ID}} {{.CurrentState}} {{.Error}}";
        let filter = "desired-state=running";
        let list = ["service", "ps", "--no-trunc", "--filter", filter, "--format", format, service];
        folder.swarm(&list).ok().to_owned()
    };
    let identity = || {
        let [vpn, app] = ["s_vpn.1", "s_app.1"].map(|task| exec(task, IDENTITY).ok().to_owned());
        assert_eq!(app, vpn);
        vpn
    };

    let _ = folder.swarm(&["up", "-p", "s"]).ok();
    let first = identity();
    let _ = exec("s_vpn.1", "echo shm > /dev/shm/file; echo volume > /data/file").ok();
    assert_eq!(exec("s_app.1", "cat /dev/shm/file /data/file").ok(), "shm\nvolume");

    let old = tasks("s_app").split(' ').next().unwrap().to_owned();
    let _ = folder.swarm(&["service", "update", "--detach", "--force", "s_vpn"]).ok();
    until("the sidecar runs in the new primary", || match tasks("s_app") {
        new if new.contains(" Running") && !new.contains(&old) => Ok(()),
        new => Err(new),
    });
    assert_ne!(identity(), first);
    assert_eq!(exec("s_app.1", "cat /data/at-stop").ok(), "", "the sidecar stops first");

    let _ = folder.swarm(&["service", "rm", "s_vpn"]).ok();
    until("the sidecar waits", || {
        let format = "{{.CurrentState}} {{.Error}}";
        let list = folder.swarm(&["service", "ps", "--no-trunc", "--format", format, "s_app"]);
        let all = list.ok().to_owned();
        let waits = all.contains("waiting for service s_vpn, which does not exist");
        if waits && !all.contains("Running ") { Ok(()) } else { Err(all) }
    });
    let _ = folder.swarm(&["down", "-p", "s"]).ok();
}

mod long {
    use super::*;

    /// Each `client` makes a request to its `server` 3 s after its stop signal. The one behind the VPN takes
    /// longer than any fixed wait. A server logs the requests, and exits at once at its own signal.
    const LAST_WRITES: &str = r#"x-client: &client
  image: busybox:test
  environment: {VERSION: "1", DELAY: "3"}
  stop_grace_period: 60s
  command: [sh, -c, "trap 'sleep $$DELAY; echo $$VERSION | nc 127.0.0.1 9000; exit' TERM; sleep 1000000 & wait"]
x-server: &server
  image: busybox:test
  environment: {VERSION: "1"}
  command: [sh, -c, "trap exit TERM; nc -ll -p 9000 -e sh -c 'head -1 >> /data/log' & wait"]
services:
  app: *client
  proxy: {<<: *server, network_mode: "service:app", volumes: ["proxy:/data"]}
  vpn: {<<: *server, cap_add: [NET_ADMIN], volumes: ["vpn:/data"]}
  tunneled: {<<: *client, network_mode: "service:vpn"}
volumes: {proxy: {}, vpn: {}}
"#;

    #[test]
    #[ignore = "needs root"]
    fn last_writes_pass_between_a_primary_and_its_sidecar() {
        let cluster = Cluster::up(1);
        cluster.load_image();
        let folder = Folder::new(&cluster, "m1");
        let run = |line: &str| _ = folder.swarm(&Vec::from_iter(line.split(' '))).ok();
        let up = |version: u32, delay: u32| {
            let file = LAST_WRITES.replace(r#""1""#, &format!(r#""{version}""#));
            folder.write("compose.yaml", &file.replace(r#""3""#, &format!(r#""{delay}""#)));
            run("up -p s");
        };

        up(1, 40);
        up(2, 3);
        run("stack stop s");
        up(3, 3);
        run("service scale s_app=0 s_proxy=0 s_vpn=0 s_tunneled=0");
        run("service scale s_app=1 s_proxy=1 s_vpn=1 s_tunneled=1");
        run("down -p s");
        up(4, 0);

        for server in ["s_proxy.1", "s_vpn.1"] {
            let log = folder.swarm(&["exec", server, "cat", "/data/log"]);
            assert_eq!(log.ok(), "1\n2\n3\n3", "{server}");
        }
    }

    const STACK: &str = r#"services:
  vpn:
    image: busybox:test
    command: [sleep, "1000000"]
    stop_grace_period: 0s
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}
  app:
    image: busybox:test
    command: [sleep, "1000000"]
    stop_grace_period: 0s
    network_mode: service:vpn
    deploy: {replicas: 2}
"#;

    #[test]
    #[ignore = "needs root"]
    fn sidecars_of_stack_deploy_follow_their_primaries_to_other_nodes() {
        let cluster = Cluster::up(2);
        cluster.load_image();
        let folder = Folder::new(&cluster, "m1");
        folder.write("stack.yaml", STACK);
        let identity = |task: String| {
            let ran =
                folder.swarm(&["exec", &task, "sh", "-c", "readlink /proc/self/ns/net; hostname"]);
            if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.to_string()) }
        };
        // The node of each slot, once its tasks share a namespace.
        let nodes = |avoided: &str| {
            until("each sidecar runs in its primary", || {
                let format = "{{.Node}}";
                let list =
                    ["service", "ps", "-f", "desired-state=running", "--format", format, "s_app"];
                let nodes: Vec<String> =
                    folder.swarm(&list).ok().lines().map(str::to_owned).collect();
                for slot in [1, 2] {
                    let vpn = identity(format!("s_vpn.{slot}"))?;
                    if identity(format!("s_app.{slot}"))? != vpn {
                        return Err(format!("slot {slot} differs"));
                    }
                }
                let is_placed =
                    nodes.len() == 2 && nodes.iter().all(|it| !it.is_empty() && it != avoided);
                if is_placed { Ok(nodes) } else { Err(format!("{nodes:?}")) }
            })
        };

        let _ = folder.swarm(&["stack", "deploy", "-c", "stack.yaml", "s"]).ok();
        let first = nodes("");
        assert_ne!(first[0], first[1]);

        let _ = folder.swarm(&["node", "update", "--availability", "drain", &first[0]]).ok();
        assert!(nodes(&first[0]).contains(&first[1]));
    }
}
