"""A worker whose volumes are on a small disk of its own, and the faults that hit it."""

import contextlib
import fcntl
import os
import shutil
import signal
import struct
import subprocess
import threading
import time
from pathlib import Path

from scriptkit import require, run, wait_for

DISK_SIZE = "5G"
# Less than the reserve of 512 MiB: a log can grow, but the pool cannot, and no log may move here.
SHORT_BYTES = 300 << 20
# `power` loses all that was not synced. Before `late-power` the pool has committed, and only the host's disk has not.
FAULTS = ("daemon", "power", "late-power")
# The ioctl that stops a file system, and its argument that drops the journal's open transaction.
SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, struct.pack("I", 2)
# The daemon waits before each of these calls. The state that such a call ends is then easy to hit.
SLOW_CALLS = "/^(mkdir|rename|symlink|unlink|rmdir|syncfs|fsetxattr|fremovexattr|move_mount|umount|fchown)"
DELAY = "40ms"
# Only one call lies between two exchanges, and a busy machine must not miss that state.
EXCHANGE_DELAY = "700ms"
# Seconds for any wait.
PATIENCE = 120


class Worker:
    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        self.folder = Path("/var/lib/swarm-dev", cluster.name, name)
        # A power cut unmounts everything in the node's folder, so that folder has only a link.
        self.disk = self.folder.with_name(f"{name}-disk")
        self.image = self.disk.with_suffix(".img")
        self.volumes = self.disk / "volumes"
        self.pool = self.volumes / ".pool"
        self.address = self.status()["Address"]

    def status(self):
        rows = self.cluster.rows("dev", "--name", self.cluster.name, "status")
        return next(it for it in rows if it["Name"] == self.name)

    def swarm(self, *arguments, **options):
        return self.cluster.swarm("--socket", self.folder / "run/swarm.sock", *arguments, **options)

    def attach_disk(self):
        run("truncate", "--size", DISK_SIZE, self.image)
        run("mkfs.ext4", "-q", "-m", "0", self.image)
        self.disk.mkdir()
        run("mount", "-o", "loop", self.image, self.disk)
        self.cluster.dev("kill", self.name)
        run("mv", self.folder / "state/volumes", self.volumes)
        (self.folder / "state/volumes").symlink_to(self.volumes)
        run("sync", "--file-system", self.disk)
        self.start()

    def start(self):
        self.cluster.dev("start", self.name)

    def power_off(self):
        # No process may see the errors of the stopped file system.
        self.cluster.dev("kill", "--pause", self.name)
        # Otherwise this would stop the disk of this machine.
        require(self.disk.is_mount(), f"{self.disk} is not mounted")
        descriptor = os.open(self.disk, os.O_RDONLY)
        fcntl.ioctl(descriptor, SHUTDOWN, NO_LOG_FLUSH)
        os.close(descriptor)
        self.cluster.dev("kill", "--all", self.name)
        run("umount", "--lazy", "--no-canonicalize", self.disk)
        # This also unmounts it in the mount namespaces of other tests.
        self.disk.rmdir()
        self.disk.mkdir()
        wait_for("the disk's release", lambda: run("losetup", "--associated", self.image), lambda it: not it)
        run("mount", "-o", "loop", self.image, self.disk)

    def cut(self, fault, step, is_reached, begin=None):
        """Calls `begin`, hits the worker as soon as the step is reached, and starts it again."""
        pid = self.status()["Pid"]
        with slowed(pid):
            if begin:
                begin()
            wait_for(f"the step '{step}'", is_reached, seconds=PATIENCE, pause=0.004)
            os.kill(pid, signal.SIGKILL)
        print(time.strftime("%T"), f"  {fault} of {self.name}: {step}")
        if fault == "late-power":
            run("sync", "--file-system", self.pool)
        if fault == "daemon":
            self.cluster.dev("kill", self.name)
        else:
            self.power_off()
        self.start()

    @contextlib.contextmanager
    def short_of_space(self):
        """Keeps the disk within its reserve, even if the pool shrinks. The file `filler` stays afterwards."""
        require(self.disk.is_mount(), f"{self.disk} is not mounted")
        done = threading.Event()

        def take_space():
            with (self.disk / "filler").open("ab") as filler, contextlib.suppress(OSError):
                excess = shutil.disk_usage(self.disk).free - SHORT_BYTES
                if excess > 0:
                    os.posix_fallocate(filler.fileno(), filler.tell(), excess)
                    os.fsync(filler.fileno())

        def keep_short():
            while not done.wait(0.02):
                take_space()

        take_space()
        thread = threading.Thread(target=keep_short)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def fill(self, path):
        """Appends to the file until its file system is full."""
        require(self.disk.is_mount() and path.resolve().is_relative_to(self.disk), f"{path} is not on the small disk")
        with path.open("ab", buffering=0) as file:
            for piece in (64 << 20, 1 << 20, 4096):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(file.fileno(), path.stat().st_size, piece)


@contextlib.contextmanager
def slowed(pid):
    delays = [f"--inject={SLOW_CALLS}:delay_enter={DELAY}", f"--inject=renameat2:delay_enter={EXCHANGE_DELAY}"]
    options = [f"--trace={SLOW_CALLS}", *delays, "--output=/dev/null"]
    command = ["strace", "--follow-forks", "--detach-on=execve", *options, f"--attach={pid}"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as tracer:
        try:
            wait_for("strace", lambda: f"TracerPid:\t{tracer.pid}\n" in Path(f"/proc/{pid}/status").read_text(), pause=0.02)
            yield
        finally:
            tracer.kill()
