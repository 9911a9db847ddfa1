//! Shared networks, fixed addresses and links after restarts of a container, the daemon and the host.

use super::Host;

pub(super) fn containers_find_their_networks_again(host: &Host) {
    host.ok("service rm task");
    host.ok("rm -f web mail db");
    host.serve("fixed", "--network front --ip 10.77.0.2 --restart always");
    host.ok("stop fixed");
    host.serve("vpn", "--network front --hostname tunnel --restart always");
    assert_eq!(host.address("vpn"), "10.77.0.3", "the address of a stopped container is reserved");
    host.ok("start fixed");
    let sleeper = "run -d --stop-timeout 0 --network container:vpn";
    for (name, policy) in [("always", "always"), ("failing", "on-failure:1")] {
        host.ok(&format!("{sleeper} --name {name} --restart {policy} busybox:test sleep 100000"));
    }
    host.ok("update --restart always one");
    host.serve("linked", "--link one:first --restart unless-stopped");
    let pids = || ["always", "failing", "linked"].map(|it| host.inspect(it, "{{.State.Pid}}"));
    let all_work = || {
        for child in ["always", "failing"] {
            assert_eq!(host.fetch(child, "127.0.0.1"), "tunnel");
            host.fetch(child, "fixed");
        }
        host.fetch("linked", "first");
        assert_eq!(host.address("fixed"), "10.77.0.2");
    };

    host.ok("restart vpn");
    all_work();

    let before = pids();
    host.node.kill_daemon();
    host.node.start_daemon();
    all_work();
    assert_eq!(pids(), before, "a restart of the daemon restarts no container");
    assert_eq!(host.ok("exec two cat /etc/resolv.conf"), "edited");

    host.node.reboot();
    all_work();
}
