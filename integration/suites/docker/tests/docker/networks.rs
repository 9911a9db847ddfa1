//! The networks and ports of `docker run`, beside those of services, on one node.

mod names;
mod ports;
mod reach;
mod restarts;

use std::fs;
use std::path::Path;

use docker_test::Docker;
use nix::sched::{CloneFlags, unshare};
use node_test::{Netns, Node, Ran, until};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};

/// Serves its host name on port 80.
const SERVER: [&str; 6] = ["busybox:test", "httpd", "-f", "-h", "/etc", "-v"];

/// A node, and the command lines that the cases use.
struct Host {
    node: Node,
    docker: Docker,
}

#[test]
#[ignore = "needs root"]
fn containers_have_the_networks_that_docker_gives_them() {
    own_mounts();
    set_resolv("nameserver 192.0.2.1\n");
    let node = Node::ready();
    let host = Host { docker: Docker::at(&node.dir().join("run/docker.sock")), node };
    host.ok("network create --subnet 10.77.0.0/24 front");
    host.ok("network create --subnet 10.78.0.0/24 --internal back");
    host.ok("network create --driver overlay --attachable cluster");
    host.serve("one", "");
    host.serve("two", "-p 8080:80");
    host.serve("mail", "--network front --hostname smtp --domainname example.org -p 8081:80");
    host.serve("web", "--network front");
    host.serve("db", "--network back");
    host.service("task", "--network cluster");

    reach::only_containers_of_one_network_reach_each_other(&host);
    reach::a_chosen_mac_address_works(&host);
    names::host_names_resolve(&host);
    names::links_are_names_for_one_container(&host);
    names::containers_follow_the_name_servers_of_the_host(&host);
    ports::a_port_has_one_owner(&host);
    ports::udp_clients_reach_the_next_container(&host);
    restarts::containers_find_their_networks_again(&host);
}

impl Host {
    fn run(&self, line: &str) -> Ran {
        self.docker.run(&line.split_whitespace().collect::<Vec<_>>())
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(line).ok().to_owned()
    }

    /// Checks that a command fails with this text.
    #[track_caller]
    fn refuses(&self, line: &str, text: &str) {
        let ran = self.run(line);
        assert!(ran.code != Some(0) && ran.stderr.contains(text), "{ran}");
    }

    /// Starts a container with [`SERVER`].
    #[track_caller]
    fn serve(&self, name: &str, flags: &str) {
        self.ok(&format!("run -d --stop-timeout 0 --name {name} {flags} {}", SERVER.join(" ")));
    }

    /// Creates a service with [`SERVER`], and waits for its task.
    #[track_caller]
    fn service(&self, name: &str, flags: &str) {
        self.ok(&Self::service_line(name, flags));
        self.task(name);
    }

    fn service_line(name: &str, flags: &str) -> String {
        let fixed = "service create -d --no-resolve-image --stop-grace-period 0s";
        format!("{fixed} --name {name} {flags} {}", SERVER.join(" "))
    }

    /// The running container of a service.
    #[track_caller]
    fn task(&self, service: &str) -> String {
        let label = format!("label=com.docker.swarm.service.name={service}");
        until("the task runs", || {
            let id = self.ok(&format!("ps -q -f status=running -f {label}"));
            if id.is_empty() { Err("no container".to_owned()) } else { Ok(id) }
        })
    }

    #[track_caller]
    fn inspect(&self, container: &str, format: &str) -> String {
        self.docker.run(&["inspect", "--format", format, container]).ok().to_owned()
    }

    /// The address of a container on its only network.
    #[track_caller]
    fn address(&self, container: &str) -> String {
        self.inspect(container, "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")
    }

    #[track_caller]
    fn netns(&self, container: &str) -> Netns {
        let pid = self.inspect(container, "{{.State.Pid}}");
        Netns::open(Path::new(&format!("/proc/{pid}/ns/net"))).unwrap()
    }

    /// Waits until a container gets the page of the server at `target`, and returns its host name.
    #[track_caller]
    fn fetch(&self, container: &str, target: &str) -> String {
        until(&format!("{container} reaches {target}"), || {
            let page = self.run(&format!("exec {container} wget -qO- http://{target}/hostname"));
            if page.code == Some(0) { Ok(page.ok().to_owned()) } else { Err(page.to_string()) }
        })
    }
}

/// Gives this thread, and the programs that it starts, mounts of their own.
fn own_mounts() {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    for kind in [MountPropagationFlags::PRIVATE, MountPropagationFlags::SHARED] {
        mount_change("/", MountPropagationFlags::REC | kind).unwrap();
    }
}

/// Replaces `/etc/resolv.conf` by another file. Call [`own_mounts`] first.
fn set_resolv(text: &str) {
    const TARGET: &str = "/etc/resolv.conf";
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    // The kernel mounts nothing on a deleted file, such as that of the last call.
    let _ = unmount(TARGET, UnmountFlags::DETACH);
    mount_bind(file.path(), TARGET).unwrap();
}

/// `172.17.`, or `172.29.` on a machine with a Docker Engine.
fn bridge_prefix(host: &Host) -> String {
    let subnet = std::fs::read_to_string(host.node.dir().join("state/net/subnet")).unwrap();
    subnet.replace("0.0/16", "")
}
