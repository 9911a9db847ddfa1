"""A cluster whose nodes run two versions."""

import http.client
import json
import os
import secrets
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

from scriptkit import eventually, require, wait_for
from stack import PATIENCE, Cluster

MANAGERS = ("m1", "m2", "m3")
NODES = (*MANAGERS, "w1")
# A manager hashes its state after each multiple of this many Raft entries: `CHECK_EVERY` in crates/state.
CHECK_EVERY = 4096
# Concurrent writers of entries. More do not write faster.
WRITERS = 3


def write_entries(docker_socket: Path, name: str) -> int:
    """Creates and removes a config, and returns the index of its Raft entry. Starting `swarm` for that is too slow."""
    with closing(http.client.HTTPConnection("docker")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(PATIENCE)
        connection.sock.connect(str(docker_socket))

        def call(method: str, path: str, body: str | None = None) -> bytes:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = response.read()
            require(response.status < 300, f"{method} {path}: {answer}")
            return answer

        call("POST", "/configs/create", json.dumps({"Name": name, "Data": "MQ=="}))
        config = json.loads(call("GET", f"/configs/{name}"))
        call("DELETE", f"/configs/{name}")
        return config["Version"]["Index"]


class MixedCluster(Cluster):
    """Commands go to m1, and come from a client of its version."""

    def __init__(self, released: Path, upgraded: Path, name: str, scratch: Path):
        super().__init__(released, name, scratch)
        self.upgraded = Cluster(upgraded, name, scratch)
        self.folder = Path("/var/lib/swarm-dev", name)
        self.addresses = {node: self.status(node)["Address"] for node in NODES}

    def status(self, node: str) -> dict:
        return next(it for it in self.rows("dev", "--name", self.name, "status") if it["Name"] == node)

    def upgrade(self, node: str) -> None:
        """Restarts the daemon as the package does."""
        os.kill(self.status(node)["Pid"], signal.SIGTERM)
        wait_for("the daemon's exit", lambda: not self.status(node)["Pid"], seconds=PATIENCE)
        self.upgraded.dev("start", node)
        running = Path(f"/proc/{self.status(node)['Pid']}/exe")
        require(running.samefile(self.upgraded.program), f"{node} runs {running.resolve()}")
        if node == "m1":
            self.program = self.upgraded.program
        version = self.upgraded.swarm("--version").split()[1].partition("+")[0]

        def is_back(nodes: dict) -> bool:
            return nodes[node]["EngineVersion"].startswith(version) and all(it["Status"] == "Ready" for it in nodes.values())

        wait_for(f"{node} to return", lambda: eventually(PATIENCE, self.nodes), is_back, seconds=PATIENCE, pause=1)

    def nodes(self) -> dict[str, dict]:
        return {it["Hostname"]: it for it in self.rows("node", "ls")}

    def lead(self, node: str) -> None:
        eventually(PATIENCE, self.swarm, "node", "lead", node)
        self.require_leader(node)

    def require_leader(self, node: str) -> None:
        nodes = self.nodes()
        require(nodes[node]["ManagerStatus"] == "Leader", f"{node} does not lead: {nodes}")

    def processes(self) -> set[tuple[str, ...]]:
        """The node, id and pid of each running container, according to containerd."""
        listing = ["ctr", "-n", "swarm", "tasks", "ls"]
        lines = [(node, it) for node in NODES for it in self.dev("exec", node, "--", *listing).splitlines()]
        # A snapshot pauses its containers.
        return {(node, *it.split()[:2]) for node, it in lines if it.endswith(("RUNNING", "PAUSED", "PAUSING"))}

    def log(self, node: str) -> str:
        return "".join(it.read_text() for it in (self.folder / node).glob("daemon.log*"))

    def fill_log(self, leader: str) -> None:
        """Writes Raft entries until each manager takes a hash of its state."""
        path = self.folder / leader / "run/docker.sock"
        hashed = (write_entries(path, "filler") // CHECK_EVERY + 1) * CHECK_EVERY

        def fill(name: str) -> None:
            write = partial(write_entries, path, name)
            wait_for(f"the entry {hashed}", write, lambda it: it > hashed, seconds=4 * PATIENCE, pause=0)

        with ThreadPoolExecutor() as pool:
            list(pool.map(fill, [f"filler-{it}" for it in range(WRITERS)]))

    def compare_hashes(self, leader: str) -> None:
        """Each entry carries the leader's newest hash, and a manager with another one halts instead of applying it."""
        self.lead(leader)
        label = f"entry={secrets.token_hex(4)}"
        self.swarm("node", "update", "--label-add", label, "w1")
        for manager in MANAGERS:
            self.await_label(manager, label)
        self.require_leader(leader)

    def await_label(self, manager: str, label: str) -> None:
        """Waits until the manager's own state has a node with that label."""

        def has_label() -> str:
            require("differs from the leader's" not in self.log(manager), f"the state of {manager} has diverged")
            own = ["--socket", self.folder / manager / "run/swarm.sock"]
            return self.swarm(*own, "node", "ls", "--stale", "--quiet", "--filter", f"node.label={label}", codes=(0, 1))

        wait_for(f"{manager} to have {label}", has_label, seconds=PATIENCE)
