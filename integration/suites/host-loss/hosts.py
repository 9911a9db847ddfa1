"""The two kinds of hosts. `slowdown` multiplies the timeouts of the test, and no setting of the cluster."""

import os
import shlex

from scriptkit import ROOT, run


class Namespaces:
    """The nodes of `swarm dev`."""

    names = ("m1", "m2", "m3")
    slowdown = int(os.environ.get("SWARM_HOST_LOSS_SLOWDOWN", "1"))

    def __init__(self, program, cluster):
        self.dev = (program, "dev", "--name", cluster)
        self.hub = f"/var/lib/swarm-dev/{cluster}/hub.netns"

    def run(self, node, *command):
        return run(*self.dev, "exec", node, "--", *command)

    def take(self, node, kind):
        if kind == "partition":
            # The client still reaches the node.
            run(*self.dev, "partition", node)
            return
        # The kernel outlives the node's processes. It would close their connections, and answer ARP.
        self.set_port(node, "nomaster")
        run(*self.dev, "kill", "--all" if kind == "power" else "--pause", node)

    def bring_back(self, node, kind):
        if kind == "partition":
            run(*self.dev, "heal")
        elif kind == "power":
            run(*self.dev, "start", node)
        else:
            self.set_port(node, "master", "br0")
            run(*self.dev, "start", node)

    def set_port(self, node, *setting):
        run("nsenter", f"--net={self.hub}", "ip", "link", "set", node, *setting)


class Machines:
    """The virtual machines of integration/vm."""

    names = ("vm1", "vm2", "vm3")
    slowdown = int(os.environ.get("SWARM_HOST_LOSS_SLOWDOWN", "5"))
    rig = ROOT / "integration/vm/rig"

    def run(self, node, *command):
        return run(self.rig, "run", node[-1], shlex.join(command))

    def take(self, node, kind):
        run(self.rig, {"power": "unplug"}[kind], node[-1])

    def bring_back(self, _node, _kind):
        run(self.rig, "up")
