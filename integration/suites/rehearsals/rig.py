"""The cluster, its applications, and what no rehearsal may change in them.

The managers have one role each: m1 is killed, m2 serves the client and the metrics, and m3 runs all tasks.
"""

import json
import os
import subprocess
import tempfile
import urllib.request
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

import archives
from load import Load, query
from scriptkit import Failure, eventually, require, wait_for
from stack import Cluster

NODES = ("m1", "m2", "m3")
FIRST_PORT = 5600
# Seconds for any wait. The managers wait 60 s for a client that has died.
PATIENCE = 150
# Order 0 has no address. A row in `hold` keeps the check from ending.
SCHEMA = """create table orders (number int, email text); insert into orders values (0, null);
    create table checks (); create table hold (reason text)"""
CHECK = """psql -c 'insert into checks default values'
while psql -Atc 'table hold' | grep -q .; do sleep 0.3; done
psql -c 'select 1 / count(*) from orders where number = 0'"""


@dataclass(frozen=True)
class Release:
    """What differs between the compose files."""

    database: str = archives.OLD_POSTGRES
    # The volume is at /data.
    data_folder: str = "/data/pg"
    volume_labels: dict = field(default_factory=dict)
    migration: str = "select 1"
    app: str = "app:1"
    # The application exits unless this command succeeds.
    app_needs: str = "true"
    has_cache_volume: bool = False
    has_check: bool = True
    # None leaves Swarm's default.
    monitor: str | None = "500ms"

    def compose_file(self, port):
        placed = {"placement": {"constraints": ["node.hostname==m3"]}}
        watched = placed | ({"update_config": {"monitor": self.monitor}} if self.monitor else {})
        health = {"interval": "10s", "start_period": "60s", "start_interval": "250ms"}
        client = {"image": archives.OLD_POSTGRES, "environment": {"PGHOST": "db"}, "tmpfs": ["/data"]}
        services = {
            "db": {
                "image": self.database,
                "restart": "unless-stopped",
                "environment": {"PGDATA": self.data_folder, "INITDB_OPTIONS": "--no-sync"},
                "volumes": ["data:/data"],
                "ports": [{"target": 5432, "published": port, "mode": "host"}],
                "healthcheck": {"test": "pg_isready -h 127.0.0.1"} | health,
                "deploy": watched,
            },
            "migrate": client | {
                "entrypoint": ["psql", "-c", self.migration],
                "depends_on": {"db": {"condition": "service_healthy"}},
                "deploy": placed,
            },
            "app": {
                "image": self.app,
                "restart": "unless-stopped",
                "command": ["/bin/busybox", "sh", "-c", f"{self.app_needs} && : >/ready && exec sleep 1000000"],
                "stop_signal": "SIGKILL",
                "healthcheck": {"test": ["CMD", "/bin/busybox", "test", "-e", "/ready"]} | health,
                "secrets": ["key"],
                "configs": ["settings"],
                "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
                "deploy": watched,
            },
        }
        # On a busy machine, the default pause would fail some copies.
        volumes = {"data": {"labels": {"swarm.volume.max-pause": "10s"} | self.volume_labels}}
        if self.has_cache_volume:
            services["app"]["volumes"] = ["cache:/cache"]
            volumes["cache"] = {}
        if self.has_check:
            job = {"mode": "replicated-job", "labels": {"swarm.rehearsal.check": "true"}}
            services["smoke"] = client | {"entrypoint": ["sh", "-ec", CHECK], "deploy": placed | job}
        files = {"secrets": {"key": {"file": "key"}}, "configs": {"settings": {"file": "settings"}}}
        return json.dumps({"services": services, "volumes": volumes} | files, indent=2)


class Command:
    """`swarm` in the background, with both of its outputs in one text."""

    def __init__(self, rig, *arguments, folder=None):
        self.line = " ".join(arguments)
        with tempfile.NamedTemporaryFile(dir=rig.scratch, delete=False) as log:
            self.log = Path(log.name)
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen([rig.program, *arguments], cwd=folder, env=rig.environment, **streams)

    def output(self):
        return self.log.read_text()

    def require_running(self):
        require(self.process.poll() is None, f"has ended too early: {self.line}\n{self.output()}")

    def kill(self):
        self.require_running()
        self.process.kill()
        self.process.wait()

    def ends(self, code, *texts):
        """Waits for this exit code, and returns the output. It must have all the texts."""
        try:
            found = self.process.wait(PATIENCE)
        except subprocess.TimeoutExpired:
            self.kill()
            raise Failure(f"still runs after {PATIENCE} s: {self.line}\n{self.output()}") from None
        output = self.output()
        require(found == code, f"exit code {found} instead of {code}: {self.line}\n{output}")
        for text in texts:
            require(text in output, f'expected "{text}" from {self.line}:\n{output}')
        return output


class Rig(Cluster):
    def __init__(self, program, name, scratch, mkimage):
        super().__init__(program, name, scratch)
        self.mkimage = mkimage
        self.addresses = {it["Name"]: it["Address"] for it in self.rows("dev", "--name", name, "status")}
        self.applications = []

    @cached_property
    def shop(self):
        """The application that most cases share. Its volume has history."""
        return self.deploy("shop", Release(volume_labels={"swarm.volume.history": "24h"}))

    def deploy(self, name, release):
        application = Application(self, name, release, FIRST_PORT + len(self.applications))
        self.applications.append(application)
        application.start()
        return application

    def load_app(self, tag, build):
        self.dev("image", "load", archives.application(self.mkimage, self.scratch, tag, build))

    def names(self, kind, *options):
        return self.swarm(kind, "ls", "--format", "{{.Name}}", *options).split()

    def metric(self, name, *labels):
        """The values of the samples that have all these labels, each as KEY="VALUE"."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{self.addresses['m2']}:9323/metrics", timeout=10) as answer:
                lines = answer.read().decode().splitlines()
        except OSError as error:
            raise Failure(f"read the metrics: {error}") from None
        samples = [it for it in lines if it.startswith(f"swarm_{name}{{") and all(label in it for label in labels)]
        return [float(it.split()[-1]) for it in samples]

    def volume_folder(self, node):
        return Path("/var/lib/swarm-dev", self.name, node, "state/volumes")

    def leftovers(self):
        """The objects, folders and subvolumes of any rehearsal."""
        kinds = ("stack", "service", "volume", "network", "secret", "config")
        left = [f"{kind} {name}" for kind in kinds for name in self.names(kind) if "-rehearsal" in name]
        for node in NODES:
            folder = self.volume_folder(node)
            left += [*folder.glob("*-rehearsal*"), *folder.glob(".work/*")]
            # Only the shop has history.
            histories = list(folder.glob(".history/*"))
            if len(histories) > 1:
                left += histories
            links = [*folder.glob("[!.]*/*"), *folder.glob(".history/*/*")]
            linked = {Path(os.path.realpath(it)).parent.name for it in links if it.is_symlink()}
            left += [it for it in folder.glob(".pool/[!.]*") if it.name not in linked]
        return left

    def await_cleanup(self):
        wait_for("the fork's removal", self.leftovers, lambda left: not left, seconds=PATIENCE, pause=0.5)


class Application:
    """A stack in production, with its users."""

    def __init__(self, rig, name, release, port):
        self.rig, self.name, self.release, self.port = rig, name, release, port
        self.fork = f"{name}-rehearsal"
        self.folder = rig.scratch / name
        self.address = (rig.addresses["m3"], port)
        self.load = None

    def start(self):
        self.folder.mkdir()
        (self.folder / "key").write_text("sesame")
        (self.folder / "settings").write_text("none")
        self.up().ends(0)
        eventually(PATIENCE, self.sql, SCHEMA)
        self.load = Load(self.address)

    def remove(self):
        self.load.stopped.set()
        self.rig.swarm("down", "--volumes", "--yes", cwd=self.folder)

    def up(self, *options, **changes):
        """Starts `swarm up` for the deployed release with these changes."""
        (self.folder / "compose.yaml").write_text(replace(self.release, **changes).compose_file(self.port))
        return Command(self.rig, "up", "--yes", "--progress-deadline", "60s", *options, folder=self.folder)

    def deployed(self, **changes):
        """Notes that production has got these changes."""
        self.release = replace(self.release, **changes)

    def verify(self, *options):
        return Command(self.rig, "stack", "backup", "--verify", *options, self.name)

    def sql(self, sql):
        return query(self.address, sql)

    def sql_in_fork(self, sql, **options):
        return self.rig.swarm("exec", f"{self.fork}_db.1", "psql", "-Atc", sql, **options)

    def image_of(self, service):
        return self.rig.swarm("service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", service)

    def await_fork(self, command):
        def has_fork():
            command.require_running()
            return f"{self.fork}_db" in self.rig.names("service")

        wait_for("the fork", has_fork, seconds=PATIENCE, pause=0.05)

    @contextmanager
    def holding_checks(self):
        """The check of a fork that is made meanwhile waits for `release_check`."""
        self.sql("insert into hold values ('test')")
        yield
        self.sql("delete from hold")

    def await_check(self, command):
        def has_begun():
            command.require_running()
            return self.sql_in_fork("select count(*) from checks", codes=range(256)) == "1"

        wait_for("the check", has_begun, seconds=PATIENCE, pause=0.5)

    def release_check(self):
        eventually(PATIENCE, self.sql_in_fork, "delete from hold")

    def tasks(self, service):
        return self.rig.swarm("service", "ps", "--quiet", f"{self.name}_{service}").split()

    def snapshots(self):
        return {it["ID"]: it["Kind"] for it in self.rig.rows("stack", "snapshots", "--no-backups", self.name)}

    def state(self, services):
        """Changes with each new spec or task of the services."""
        names = [f"{self.name}_{it}" for it in services]
        specs = self.rig.swarm("service", "inspect", "--format", "{{json .Spec}}", *names)
        return specs, [self.tasks(it) for it in services]

    @contextmanager
    def unharmed(self, deploys=False):
        """Surrounds rehearsals. If one of them `deploys`, the migration and the application may change."""
        services = ["db"] if deploys else ["db", "migrate", "app"]
        state = self.state(services)
        snapshots = self.snapshots()
        yield
        self.rig.await_cleanup()
        self.load.check()
        require(self.state(services) == state, f"production has changed from {state} to {self.state(services)}")
        require(self.sql("select count(*) from checks") == ["0"], "the check has written to production")
        if self.release.has_check:
            require(not self.tasks("smoke"), "the check has a task in production")
        later = self.snapshots()
        require(snapshots.keys() <= later.keys(), f"the history has shrunk from {snapshots} to {later}")
        added = {later[it] for it in later.keys() - snapshots.keys()}
        require(added <= ({"periodic", "release"} if deploys else {"periodic"}), f"the history has gained {added}")
