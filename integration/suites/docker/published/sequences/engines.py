"""The two programs, each with its own copy of the project's folder."""

import os
import shlex
import shutil
import subprocess
from functools import cache
from pathlib import Path
from threading import Lock

import images
from journal import Journal
from project import compose_file
from scriptkit import Failure, run

SWARM = os.environ["SWARM"]
COMPOSE = os.environ.get("SEQUENCES_COMPOSE") or os.environ["NEWER_COMPOSE"]
SHARED = Path("/run/shared")
TIMEOUT = 180


class Engine:
    def __init__(self, project):
        self.project = project
        self.folder = SHARED / self.name / project
        self.journal = Journal(SHARED / self.name / f"{project}.journal")
        self.environment = os.environ | {"DOCKER_HOST": f"unix://{self.socket}"}
        self.output = ""
        images.write_context(self.folder / "src")

    def call(self, *words):
        """Returns whether the command succeeded."""
        try:
            ran = subprocess.run(
                words, cwd=self.folder, env=self.environment, text=True, timeout=TIMEOUT,
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            )
        except subprocess.TimeoutExpired as error:
            raise Failure(f"still runs after {TIMEOUT} s: {shlex.join(words)}\n{(error.output or b'').decode()}") from None
        self.output += f"$ {shlex.join(words)}\n{ran.stdout}"
        return ran.returncode == 0

    def docker(self, *words):
        return run("docker", *words, env=self.environment, timeout=TIMEOUT)

    def write_services(self, services):
        (self.folder / "compose.yaml").write_text(compose_file(self.project, services, self.journal.folder))

    def write(self, path, text):
        """Changes the file in place."""
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_text(text + "\n")

    def delete(self, path):
        (self.folder / path).unlink()

    def replace(self, path):
        """Puts a copy in the place of a file or folder, as a new checkout does."""
        old = (self.folder / path).rename(self.folder / "old")
        run("cp", "--archive", old, self.folder / path)
        run("rm", "--recursive", old)

    def load(self, tag, version):
        (self.folder / "image.tar").write_bytes(images.loadable(f"{images.REGISTRY}/{self.project}:{tag}", version))
        self.docker("load", "--input", self.folder / "image.tar")

    def remove(self):
        if (self.folder / "compose.yaml").exists():
            self.command("down", ["--remove-orphans"])
        shutil.rmtree(self.folder)
        self.journal.pipe.close()


class Compose(Engine):
    name = "Compose"
    socket = SHARED / "docker.sock"

    def command(self, verb, words):
        match verb:
            case "up":
                return self.call(COMPOSE, "up", "--detach", *words)
            case "scale":
                # Compose's own `scale` may also recreate the containers.
                return self.command("up", ["--no-deps", "--no-recreate", "--scale", words[0], words[0].split("=")[0]])
        return self.call(COMPOSE, verb, *words)


class Swarm(Engine):
    name = "Swarm"
    socket = "/run/docker.sock"
    builder_lock = Lock()

    def command(self, verb, words):
        match verb:
            case "up":
                return self.call(SWARM, "up", "--yes", *words)
            case "stop" | "start":
                return self.call(SWARM, "stack", verb, self.project)
            case "scale":
                return self.call(SWARM, "service", "scale", *words)
        return self.call(SWARM, verb, *words)

    def write_services(self, services):
        if any("build" in it for it in services.values()):
            with self.builder_lock:
                load_builder()
        super().write_services(services)


@cache
def load_builder():
    run(SWARM, "image", "load", "--input", os.environ["BUILDER_ARCHIVE"])
