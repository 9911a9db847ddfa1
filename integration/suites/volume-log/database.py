"""A stack with PostgreSQL and its client, and the checks on its rows."""

import os
from datetime import UTC, datetime

from client import Client
from images import RELEASES
from scriptkit import eventually, require, run, wait_for
from stack import Stack
from worker import PATIENCE

LABEL = "swarm.volume.log"
DATA = "/var/lib/postgresql/data"
IMAGE = f"postgres:{RELEASES[0]}"
# SIGQUIT stops the server without a checkpoint. So at each stop, the latest rows are only in the log.
COMPOSE = """\
command: postgres -c hba_file=/hba/conf -c max_wal_size=64MB -c min_wal_size=32MB -c shared_buffers=16MB
  -c recovery_init_sync_method=syncfs
stop_signal: SIGQUIT
environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: app}
volumes: ["data:/var/lib/postgresql/data", "./hba:/hba:ro"]
ports: [{target: 5432, published: %d, mode: host}]
healthcheck: {test: pg_isready -h 127.0.0.1, interval: 5s, start_period: 60s, start_interval: 500ms}
deploy:
  placement: {constraints: [node.role==worker]}
  restart_policy: {delay: 1s}
  update_config: {monitor: 1s}
"""
# Prints the rows of the database in the folder $0, from a copy.
READ_COPY = """cp -a "$0/." /tmp/copy && rm -f /tmp/copy/postmaster.pid && chown -R postgres /tmp/copy && chmod 700 /tmp/copy &&
    gosu postgres pg_ctl -D /tmp/copy -o '-c fsync=off' --wait start >&2 && psql -U postgres -Atc 'table rows'"""


def require_rows(found, required, where):
    lost = sorted(set(required) - set(map(int, found)))
    require(not lost, f"{where} lacks {len(lost)} of {len(required)} acknowledged rows: {lost[:10]}")


class Database(Stack):
    def __init__(self, cluster, workers, project, port):
        files = {"hba/conf": "local all all trust\nhost all all all trust\n"}
        super().__init__(cluster, "postgres", {"compose": COMPOSE % port, "files": files}, has_folder=False)
        self.workers, self.project, self.folder = workers, project, cluster.scratch / project
        (self.folder / "hba").mkdir(parents=True)
        # This history has a snapshot every 5 s. On a busy machine, the default pause would fail some.
        self.volume_labels = {"swarm.volume.history": "5m", "swarm.volume.max-pause": "30s", LABEL: "pg_wal"}
        self.client = Client([(it.address, port) for it in workers])
        # The worker that has the volume.
        self.home = None

    def start(self):
        self.up()
        eventually(PATIENCE, self.client.query, "create table rows (number int); create table doomed ()")
        self.check()
        require(not self.plain_logs(), "the log has moved during the initialization")
        self.cluster.swarm("service", "update", "--detach", "--force", self.service_name)
        self.await_split()

    def remove(self):
        self.client.is_stopped = True
        self.cluster.swarm("stack", "rm", self.project, codes=(0, 1))
        self.cluster.swarm("volume", "rm", "--purge", self.volume_name, codes=(0, 1))

    @property
    def other(self):
        return next(it for it in self.workers if it is not self.home)

    @property
    def volume_folder(self):
        return self.home.volumes / self.volume_name

    @property
    def files(self):
        return (self.volume_folder / "_data").resolve()

    @property
    def record(self):
        return self.files.with_name("log.json")

    def plain_logs(self):
        return list(self.volume_folder.glob("log.*"))

    def is_mounted(self):
        return os.path.ismount(self.files / "pg_wal")

    def update(self, *options):
        self.cluster.swarm("volume", "update", "--yes", "--detach", *options, self.volume_name)

    def move(self):
        target = self.other
        self.cluster.swarm("volume", "move", self.volume_name, target.name)
        self.check()
        require(self.home is target, "the volume has not moved")

    def required(self):
        """The rows that each later copy must have."""
        return list(self.client.acknowledged)

    def give_up_rows_after(self, required):
        del self.client.acknowledged[len(required) :]

    def check(self):
        """Waits until the server takes writes again. It must then have each acknowledged row."""
        count = len(self.client.acknowledged)
        wait_for("new rows", lambda: len(self.client.acknowledged) > count + 5, seconds=PATIENCE)
        required = self.required()
        require_rows(eventually(PATIENCE, self.client.query, "table rows"), required, "the database")
        node = self.volume()["Node"]
        self.home = next(it for it in self.workers if it.name == node)

    def await_split(self):
        wait_for("the split", lambda: self.plain_logs() and self.is_mounted(), seconds=PATIENCE)
        self.check()
        require(len(self.plain_logs()) == 1, f"expected one log, found {self.plain_logs()}")

    def await_join(self):
        wait_for("the join", lambda: not self.plain_logs() and not self.record.exists(), seconds=PATIENCE)
        self.check()
        left = list(self.files.rglob(".swarm-log-*"))
        require(not left, f"the join has left {left}")

    def await_task(self):
        [self.task] = wait_for("a healthy task", self.running_tasks, lambda it: len(it) == 1, seconds=PATIENCE)

    def await_snapshot(self):
        """Returns the id of a snapshot that begins after this call."""
        now = datetime.now(UTC)

        def later():
            listed = self.cluster.rows("volume", "snapshots", "--no-backups", self.volume_name)
            return [it["ID"] for it in listed if it["Kind"] == "periodic" and datetime.fromisoformat(it["From"]) > now]

        return wait_for("a snapshot", later, seconds=PATIENCE, pause=1)[0]

    def await_standby(self):
        """Returns the name of a standby copy that was taken after this call."""
        now = datetime.now(UTC)

        def is_new(standby):
            return standby and datetime.fromisoformat(standby["TakenAt"]) > now

        return wait_for("a round", lambda: self.volume()["Standby"], is_new, seconds=PATIENCE, pause=0.5)["Name"]

    def check_standby(self):
        required = self.required()
        snapshot = self.other.pool / "opened-standby"

        # The next round may remove the standby copy at any time.
        def keep_standby():
            files = (self.other.volumes / self.await_standby() / "_data").resolve()
            run("btrfs", "subvolume", "snapshot", "-r", files, snapshot)

        eventually(PATIENCE, keep_standby)
        self.check_folder(snapshot, required, "the standby copy")
        run("btrfs", "subvolume", "delete", "--commit-after", snapshot)

    def check_folder(self, folder, required, what):
        """The folder must be a whole database that opens on a node without its volume."""
        left = list(folder.rglob(".swarm-log-*"))
        require(not left, f"{what} has {left}")
        rows = self.cluster.swarm(*reader(f"{folder}:/copy:ro"))
        require_rows(rows.split(), required, what)


def reader(mount):
    """The arguments for a plain container that prints the rows of the database at /copy."""
    return ["run", "--rm", "--network=none", "--entrypoint=bash", "--volume", mount, IMAGE, "-c", READ_COPY, "/copy"]
