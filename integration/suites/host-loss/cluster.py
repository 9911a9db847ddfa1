"""Deploys the stacks, and reads the state of the cluster."""

import json
import os
import secrets
from collections import defaultdict

from client import Client, Receiver
from scriptkit import ROOT, eventually, require, run

STACKS = ROOT / "integration/suites/host-loss/stacks"
EXAMPLES = ROOT / "docs/examples"
SECRETS = ("django_key", "db_password", "db_admin_password", "db_replication_password", "patroni_password")
ON_EACH_NODE = ("shop_db", "shop_etcd", "entry_keepalived", "swarm-proxy")
REPLICAS = dict.fromkeys(ON_EACH_NODE, 3) | {"shop_web": 2, "shop_worker": 1, "shop_notes": 1}
# Seconds: the label swarm.volume.auto-failover of the notes.
MAX_LOSS = 90


class Cluster:
    def __init__(self, hosts, program, folder):
        self.hosts, self.program, self.folder = hosts, program, folder
        self.present = list(hosts.names)
        self.addresses = {
            node: hosts.run(node, "swarm", "node", "inspect", "--format", "{{.Status.Addr}}", node)
            for node in hosts.names
        }
        subnet = self.addresses[hosts.names[0]].rpartition(".")[0]
        self.floating = f"{subnet}.200"
        self.receiver = Receiver(f"{subnet}.1")
        self.variables = {
            "PATH": f"{program.parent}:{os.environ['PATH']}",
            "SWARM_CONFIG": str(folder / "contexts"),
            "ADDRESS": self.floating,
            "NODES": " ".join(self.addresses.values()),
            "PROVIDER": f"{self.receiver.url}/provider",
            "MAX_LOSS": str(MAX_LOSS),
            "DB_RELEASE": "first",
            "BANNER": "first",
        }
        # The acknowledged orders, the notes that the last check has found, and the commit time of each acknowledged note.
        self.orders, self.notes, self.note_times = set(), set(), {}

    def environment(self):
        return self.variables | {"SWARM_CONTEXT": self.present[0]}

    def swarm(self, *arguments, **options):
        return run(self.program, *arguments, env=self.environment(), **options)

    def rows(self, template, *arguments):
        return [line.split() for line in self.swarm(*arguments, "--format", template).splitlines()]

    def eventually(self, check, *arguments):
        return eventually(240 * self.hosts.slowdown, check, *arguments)

    def deploy(self):
        for node, address in self.addresses.items():
            token = self.hosts.run(node, "swarm", "user", "create", f"at-{node}", "--quiet", "--role=admin")
            run(self.program, "context", "create", "--token", "-", node, address, stdin=token, env=self.variables)
        self.swarm("update", "--proxy-health-path", "/proxy-health")
        for name in SECRETS:
            label = "--label=com.docker.stack.namespace=shop"
            self.swarm("secret", "create", label, f"shop_{name}", "-", stdin=secrets.token_hex() + "\n")
        self.swarm("up", "--no-build", "--resolve-image=never",
                   "-f", EXAMPLES / "keepalived/compose.yaml", "-f", STACKS / "entry.yaml")
        self.up()
        self.client = Client(self.swarm("ca", "--https"), self.hosts.slowdown)

    def create_alerts(self):
        alerts = {"all": ["--type=text"], "faults": ["--type=text", "--faults-only"], "pulse": ["--type=heartbeat"]}
        for name, options in alerts.items():
            (self.folder / "url").write_text(f"{self.receiver.url}/{name}")
            self.swarm("alert", "create", name, "--url-file", self.folder / "url", *options)
        self.swarm("alert", "test")
        for path in ("/all", "/faults"):
            require(self.receiver.posts[path], f"the test message has not reached {path}")
            self.receiver.posts[path].clear()
        self.receiver.take_faults()

    def up(self, *options):
        self.swarm("up", "--no-build", "--resolve-image=never", "--env-file", EXAMPLES / "django/prod.env",
                   "-f", STACKS / "shop.yaml", *options, timeout=900 * self.hosts.slowdown)

    def start_release(self, service):
        self.variables[{"db": "DB_RELEASE", "web": "BANNER"}[service]] = secrets.token_hex(4)
        self.up("--detach", service)

    def await_release(self):
        self.swarm("stack", "status", "--wait", "shop")

    def tasks(self):
        """Maps each service to {task: node}. A task counts if containerd runs it on a node that is present."""
        processes = "".join(self.hosts.run(node, "ctr", "-n", "swarm", "tasks", "ls") + "\n" for node in self.present)
        alive = {line.split()[0] for line in processes.splitlines() if "RUNNING" in line or "PAUSED" in line}
        found = defaultdict(dict)
        for row in self.rows("{{.ID}} {{.Name}} {{.Node}}", "service", "ps", "--no-trunc", *REPLICAS):
            if row[0] in alive:
                found[row[1].partition(".")[0]][row[0]] = row[2]
        return found

    def in_member(self, *command):
        task = next(iter(self.tasks()["shop_db"]), None)
        require(task, "no member of the database runs")
        return self.swarm("exec", task, *command, timeout=30 * self.hosts.slowdown)

    def sql(self, query):
        return self.in_member("with-secrets", "psql", "--host=db", "-Atc", query, "shop")

    def timeline(self):
        """Each promotion raises this number by one."""
        return int(self.eventually(self.sql, "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"), 16)

    def members(self):
        return json.loads(self.in_member("curl", "-fsS", "http://127.0.0.1:8008/cluster"))["members"]

    def volume_node(self, volume):
        return next(row[1] for row in self.rows("{{.Name}} {{.Node}}", "volume", "ls") if row[0] == volume)

    def leader(self):
        leaders = [row[0] for row in self.rows("{{.Hostname}} {{.ManagerStatus}}", "node", "ls") if "Leader" in row]
        require(leaders and leaders[0] in self.present, "the managers have no leader")
        return leaders[0]

    def holder(self):
        """The only node with the floating address; the provider must agree."""
        nodes = [node for node in self.present if self.hosts.run(node, "ip", "address", "show", "to", self.floating)]
        require(len(nodes) == 1, f"the floating address is on {nodes}")
        claim = self.receiver.posts["/provider"][-1:]
        require(claim == [f"{self.floating} {self.addresses[nodes[0]]}"], f"{nodes} has the address, not {claim}")
        return nodes[0]

    def roles(self):
        primaries = [it["name"] for it in self.members() if it["role"] == "leader"]
        require(primaries, "the database has no primary")
        return {
            "primary": self.volume_node(f"shop_{primaries[0]}"),
            "notes": self.volume_node("shop_notes"),
            "address": self.holder(),
            "leader": self.leader(),
        }

    def explain(self, node):
        return dict(self.rows("{{.Name}} {{.Effect}}", "explain", "--without", node))

    def check_no_fault(self):
        # On the node, because the deadlines of the command must follow the node's clock.
        self.hosts.run(self.present[0], "swarm", "doctor")

    def check_whole(self):
        """The cluster can lose the next host."""
        tasks = self.tasks()
        for service, replicas in REPLICAS.items():
            nodes = list(tasks[service].values())
            is_spread = service not in ON_EACH_NODE or len(set(nodes)) == 3
            require(len(nodes) == replicas and is_spread, f"{service} runs on {nodes}")
        for service, count, *_ in self.rows("{{.Name}} {{.Replicas}}", "service", "ls"):
            require(service not in REPLICAS or count.startswith(f"{REPLICAS[service]}/"), f"{service} has {count}")
        members = sorted((it["role"], it["state"]) for it in self.members())
        require(members == [("leader", "running")] + 2 * [("quorum_standby", "streaming")], f"members: {members}")
        effect = self.explain(self.volume_node("shop_notes"))["shop_notes"]
        require(effect == "fails-over", f"without its node, shop_notes {effect}")
        self.holder()
        self.check_no_fault()

    def check_orders(self):
        lost = self.orders - set(self.eventually(self.sql, "select item from shop_order").split())
        require(not lost, f"PostgreSQL has lost {len(lost)} acknowledged writes, such as {sorted(lost)[:3]}")
