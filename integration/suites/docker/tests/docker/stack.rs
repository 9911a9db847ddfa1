//! A stack by the stock command line: services that reach each other, with a config and a secret.

use docker_test::Docker;
use netns_test::Cluster;
use node_test::until;

use crate::import;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker/stack.yml");
const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker/keys.yml");

#[test]
#[ignore = "needs root"]
fn a_stack_is_deployed_and_removed() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let docker = Docker::at(&cluster.dir().join("m1/run/docker.sock"));

    let deploy = ["stack", "deploy", "--detach", "--compose-file", FILE, "shop"];
    let deployed = docker.run(&deploy);
    assert!(deployed.ok().contains("Creating service shop_web"), "{deployed}");
    until("the client reaches the web service by name", || {
        let logs = docker.run(&["service", "logs", "--raw", "shop_client"]);
        let is_there =
            logs.stdout.contains("from a secret, from a config") && logs.stdout.contains("done");
        if is_there { Ok(()) } else { Err(logs.to_string()) }
    });

    let listed = docker.run(&["stack", "ls", "--format", "{{.Name}} {{.Services}}"]);
    assert_eq!(listed.ok(), "shop 2");
    let services = docker.run(&["stack", "services", "--format", "{{.Name}} {{.Ports}}", "shop"]);
    assert!(services.ok().contains("shop_web *:8080->8080/tcp"), "{services}");
    assert_eq!(docker.run(&["stack", "ps", "--quiet", "shop"]).ok().lines().count(), 3);
    let peers = ["network", "inspect", "shop_default", "--format", "{{len .Peers}}"];
    assert_eq!(docker.run(&peers).ok(), "2", "both nodes have tasks");
    let again = docker.run(&deploy);
    assert!(again.ok().contains("Updating service shop_web"), "{again}");

    // A config keeps its name when it is rotated, so that the stock client finds the present one. For that
    // client, the file has changed: it rotates the config back.
    let other = FILE.replace("stack.yml", "key.txt");
    let _ = cluster.swarm("m1", &["config", "rotate", "--detach", "shop_conf", &other]).ok();
    let configs = docker.run(&["config", "ls", "--format", "{{.Name}}"]);
    assert_eq!(configs.ok(), "shop_conf\nshop_conf.v1");
    let again = docker.run(&deploy);
    assert!(again.ok().contains("Updating service shop_web"), "{again}");
    let present = docker.run(&["config", "inspect", "--pretty", "shop_conf"]);
    assert!(present.ok().contains("from a config"), "{present}");

    let _ = docker.run(&["stack", "rm", "--detach=false", "shop"]).ok();
    let networks = docker.run(&["network", "ls", "--filter", "name=shop", "--quiet"]);
    assert_eq!(networks.ok(), "");

    // Both programs make the same specs of a file, so that a change of the program restarts no task.
    let first =
        docker.run(&["stack", "deploy", "--detach", "--resolve-image=never", "-c", KEYS, "keys"]);
    assert!(first.ok().contains("Creating service keys_plain"), "{first}");
    import::assert_deploy_changes_nothing(&cluster, KEYS);
    import::a_stack_comes_back(&cluster, &docker, &other);
}
