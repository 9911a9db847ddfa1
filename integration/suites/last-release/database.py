"""A stack with PostgreSQL, and the records that it had in each snapshot and backup."""

import random
import string
import tomllib

import images
from load import Load
from nodes import MixedCluster
from scriptkit import eventually, require, wait_for
from stack import PATIENCE, Stack

POSTGRES = tomllib.loads((images.HERE / "servers.toml").read_text())["postgres"]
DATA = "/var/lib/postgresql/data"
COMPOSE = """\
environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: app}
volumes: ["%s"]
ports: [{target: 5432, published: %d, mode: host}]
healthcheck: {test: pg_isready -U postgres -h 127.0.0.1, interval: 10s, timeout: 30s, start_period: 120s, start_interval: 1s}
"""
# For `Load`, which has no password.
PREPARE = """
sed -i s/scram-sha-256/trust/ "$PGDATA/pg_hba.conf"
psql -U postgres -c 'select pg_reload_conf()' -c 'create table if not exists orders (number int, email text)'
"""


class Database(Stack):
    def __init__(self, cluster: MixedCluster, project: str, port: int, mount: str = f"data:{DATA}", client: str = "up"):
        server = POSTGRES | {"compose": COMPOSE % (mount, port), "prepare": POSTGRES["prepare"] + PREPARE}
        super().__init__(cluster, "postgres", server, has_folder=False)
        self.project, self.port, self.mount, self.client = project, port, mount, client
        self.folder = cluster.projects / project
        # By id: the row of `volume snapshots`, and the sets of records of which that snapshot must have one.
        self.saved: dict[str, tuple[dict, list[set[str]]]] = {}
        # What the release has listed at its end.
        self.released_snapshots: dict[str, dict] = {}
        self.released_copies: dict[str, list] = {}
        self.load: Load | None = None

    @property
    def volume_name(self) -> str:
        if self.mount.startswith("data:"):
            return super().volume_name
        if self.mount.startswith("pg:"):
            return f"{self.service_name}.1.var-lib-postgresql-data"
        folder = str(self.folder / "pg")
        return next((it["Name"] for it in self.cluster.rows("volume", "ls") if it["Folder"] == folder), "none")

    def start(self) -> None:
        (self.folder / "pg").mkdir(parents=True)
        if self.client == "up":
            self.up()
        else:
            (self.folder / "compose.yaml").write_text(self.compose_file())
            self.cluster.swarm("stack", "deploy", "--resolve-image=never", "-c", "compose.yaml", self.project, cwd=self.folder)
        [self.task] = wait_for("a task", self.running_tasks, seconds=PATIENCE, pause=1)
        self.prepare()
        self.store("first")

    def await_restart(self, node: str | None = None) -> None:
        self.await_new_task(node or self.task.node)
        if self.has_log_outside():
            require(f" {DATA}/pg_wal " in self.shell("cat /proc/mounts"), "the log is in the pool")

    def enter_pool(self) -> None:
        # On a busy machine, the default pause would fail some snapshots.
        self.volume_labels = {"swarm.volume.history": "24h", "swarm.volume.max-pause": "10s"}
        self.up()
        self.await_restart()
        self.check_records()
        self.note_snapshots(set(self.records))

    def begin_load(self) -> None:
        self.load = Load((self.cluster.addresses[self.task.node], self.port), pause=0.5)

    def require_undisturbed(self) -> None:
        self.require_same_task()
        self.check_records()
        self.load.check()

    def end_load(self) -> None:
        self.load.stopped.set()

    def check_orders(self) -> None:
        found = self.shell("psql -U postgres -Atc 'select number from orders'").split()
        lost = set(self.load.acknowledged) - set(map(int, found))
        require(not lost, f"the orders {sorted(lost)[:10]} are lost")

    def move(self, node: str) -> None:
        self.write()
        self.cluster.swarm("volume", "move", self.volume_name, node)
        self.await_restart(node)
        self.check_records()
        self.note_snapshots(set(self.records))

    def listed(self) -> dict[str, dict]:
        return {it["ID"]: it for it in self.cluster.rows("volume", "snapshots", self.volume_name)}

    def old_copies(self) -> dict[str, list]:
        volume = self.volume()
        return {field: volume[field] for field in ("MovedFrom", "OldCopies")}

    def note_release(self) -> None:
        self.write()
        self.released_snapshots = {key: row for key, row in self.listed().items() if key in self.saved}
        self.released_copies = self.old_copies()

    def note_snapshots(self, before: set[str]) -> list[str]:
        """Call this after each change of the records. Returns the ids of the snapshots since the last call."""
        new = {key: row for key, row in self.listed().items() if key not in self.saved}
        for key, row in new.items():
            if row["Kind"] in ("replaced", "old copy"):
                self.saved[key] = row, [before]
            else:
                self.saved[key] = row, [before, set(self.records)]
        return list(new)

    def write(self) -> None:
        before = set(self.records)
        self.store("".join(random.choices(string.ascii_lowercase, k=8)))
        self.note_snapshots(before)

    def await_snapshot(self) -> None:
        wait_for("a snapshot", lambda: self.note_snapshots(set(self.records)), seconds=PATIENCE, pause=5)

    def back_up(self) -> str:
        self.cluster.swarm("volume", "backup", self.volume_name)
        [backup] = [it for it in self.note_snapshots(set(self.records)) if self.saved[it][0]["Kind"] == "backup"]
        return backup

    def restore(self, snapshot: str) -> None:
        """Stores another record first, so that a restore without effect fails."""
        row, allowed = self.saved[snapshot]
        self.write()
        before = set(self.records)
        self.cluster.swarm("volume", "restore", "--yes", "--snapshot", snapshot, self.volume_name)
        self.await_restart(self.volume()["Node"])
        self.records = set(eventually(PATIENCE, self.shell, "psql -h 127.0.0.1 -U postgres app -Atc 'table records'").split())
        require(self.records in allowed, f"{row} has {self.records} instead of one of {allowed}")
        self.note_snapshots(before)
