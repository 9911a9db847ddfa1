"""The cluster, and one server's stack in it."""

import json
import os
import re
import secrets
import subprocess
import textwrap
from dataclasses import dataclass

from images import RELEASES
from scriptkit import eventually, require, run, wait_for

# Seconds for any wait. After a reboot, all servers start at once.
PATIENCE = 300
# The commands of servers.toml can use this function.
HTTP = 'http() { curl --silent --show-error --fail-with-body "$@"; }'


class Cluster:
    """The manager m1 and the worker w1."""

    def __init__(self, program, name, scratch):
        self.program, self.name, self.scratch = program, name, scratch
        self.projects = scratch / "projects"
        self.environment = os.environ | {"SWARM_CONFIG": str(scratch / "contexts")}

    def swarm(self, *arguments, **options):
        return run(self.program, *arguments, env=self.environment, timeout=2 * PATIENCE, **options)

    def refusal(self, *arguments: str) -> str:
        """All output of a command that must fail."""
        line = [self.program, *arguments]
        ran = subprocess.run(line, env=self.environment, timeout=PATIENCE, capture_output=True, text=True, check=False)
        require(ran.returncode != 0, f"{arguments} has succeeded")
        return ran.stdout + ran.stderr

    def rows(self, *arguments):
        return [json.loads(line) for line in self.swarm(*arguments, "--format", "json").splitlines()]

    def dev(self, *arguments):
        return self.swarm("dev", "--name", self.name, *arguments)

    def give_w1_own_projects(self) -> None:
        """The nodes share this machine's files, but a folder can only move to a host that lacks it."""
        own = self.scratch / "projects-of-w1"
        own.mkdir()
        self.projects.mkdir()
        self.dev("kill", "--all", "w1")
        script = 'mount --bind "$0" "$1" && shift && exec "$@"'
        start = [self.program, "dev", "--name", self.name, "start", "w1"]
        run("unshare", "--mount", "--propagation=slave", "sh", "-c", script, own, self.projects, *start, env=self.environment)

    def set_up_backups(self):
        repository = self.scratch / "backups"
        repository.mkdir()
        self.swarm("secret", "create", "backup", "-", stdin=f"RESTIC_PASSWORD={secrets.token_hex()}\n")
        self.swarm("update", "--backup-repository", repository, "--backup-secret", "backup")

    def node_state(self, node):
        return self.swarm("node", "inspect", "--format", "{{.Status.State}}", node)


@dataclass(frozen=True)
class Task:
    id: str
    node: str


class Stack:
    """A compose project with one server, and the records that the server must have."""

    def __init__(self, cluster, name, server, has_folder):
        self.cluster, self.name, self.server = cluster, name, server
        self.project = name
        self.folder = cluster.projects / name
        # `./data` takes the place of the volume `data`.
        self.has_folder = has_folder
        self.service = "db"
        self.release = RELEASES[0]
        self.volume_labels = {}
        self.records = set()
        self.task = None

    @property
    def service_name(self):
        return f"{self.project}_{self.service}"

    @property
    def volume_name(self):
        if self.has_folder:
            [name] = [it["Name"] for it in self.cluster.rows("volume", "ls") if it["Folder"] == str(self.folder / "data")]
            return name
        return f"{self.project}_data"

    def compose_file(self):
        own = self.server["compose"].replace('"data:', '"./data:') if self.has_folder else self.server["compose"]
        settings = f"image: {self.name}:{self.release}\nrestart: unless-stopped\n{own}"
        text = f"services:\n  {self.service}:\n{textwrap.indent(settings, '    ')}volumes:\n"
        for volume in re.findall(r'"(\w+):/', own):
            labels = dict(self.volume_labels)
            if volume == "data" and self.has_log_outside():
                labels["swarm.volume.log"] = self.server["log"]
            options = json.dumps({"labels": labels}) if labels else ""
            text += f"  {volume}: {options}\n"
        return text.removesuffix("volumes:\n")

    def data_path(self) -> str:
        return re.findall(r'"data:([^"]+)"', self.server["compose"])[0]

    def has_log_outside(self):
        """The label comes with the first one that puts the volume into the pool."""
        return "log" in self.server and bool(self.volume_labels)

    def has_anonymous_volume(self):
        return any(f':{path}"' not in self.server["compose"] for path in self.server["image"].get("volumes", []))

    def up(self, *options):
        self.folder.mkdir(parents=True, exist_ok=True)
        if self.has_folder and not self.task:
            # Unlike a volume, a folder doesn't get the owner that it has in the image.
            (self.folder / "data").mkdir()
            (self.folder / "data").chmod(0o777)
        files = {"compose.yaml": self.compose_file()} | self.server.get("files", {})
        for name, text in files.items():
            (self.folder / name).write_text(text)
        self.cluster.swarm("up", "--project-name", self.project, *options, cwd=self.folder)

    def volume(self):
        return json.loads(self.cluster.swarm("volume", "inspect", "--format", "{{json .Cluster}}", self.volume_name))

    def snapshots(self, *options):
        return self.cluster.rows("stack", "snapshots", *options, self.project)

    def running_tasks(self):
        """A task runs once it has passed its health check."""
        rows = self.cluster.rows("service", "ps", "--no-trunc", "--filter", "desired-state=running", self.service_name)
        return [Task(it["ID"], it["Node"]) for it in rows if it["CurrentState"].startswith("Running")]

    def await_new_task(self, node):
        def is_replaced(tasks):
            return len(tasks) == 1 and tasks[0] != self.task

        [self.task] = wait_for("a new task", self.running_tasks, is_replaced, seconds=PATIENCE, pause=1)
        require(self.task.node == node, f"the new task runs on {self.task.node} instead of {node}")
        # A fork drops the labels of its volumes.
        if self.has_log_outside() and self.project == self.name:
            log = self.data_path() + "/" + self.server["log"]
            require(f" {log} " in self.shell("cat /proc/mounts"), f"the new task of {self.project} has {log} in the pool")

    def require_same_task(self):
        tasks = self.running_tasks()
        require(tasks == [self.task], f"expected that only {self.task} runs, found {tasks}")

    def shell(self, script, *options):
        """Runs the script in the server's container. That also works in a fork, which nothing else can reach."""
        return self.cluster.swarm("exec", *options, self.task.id, "bash", "-eo", "pipefail", "-c", f"{HTTP}\n{script}")

    def prepare(self):
        eventually(PATIENCE, self.shell, self.server.get("prepare", ""))

    def store(self, word):
        record = f"record_{word}"
        self.shell(self.server["store"], "--env", f"RECORD={record}")
        self.records.add(record)

    def check_records(self):
        """Some health checks pass before the server answers, so an error is retried. A wrong answer is final."""
        answer = eventually(PATIENCE, self.shell, self.server["read"])
        found = set(re.findall(r"record_[a-z_]+", answer))
        require(self.records <= found, f"{self.project} has lost {sorted(self.records - found)}")
        require(found <= self.records, f"{self.project} must not have {sorted(found - self.records)}")

    def tasks_and_logs(self):
        tasks = self.cluster.swarm("service", "ps", "--no-trunc", self.service_name, codes=(0, 1))
        logs = self.cluster.swarm("service", "logs", "--tail=20", "--format={{.Message}}", self.service_name, codes=(0, 1))
        return f"{tasks}\n{logs}"
