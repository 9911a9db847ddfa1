"""What history and standby copies cost PostgreSQL, with its log in the pool and outside it.

Two equal databases run on w1: one in a plain directory, and one in the pool, whose log moves between the turns. Each
ratio compares the windows of one turn. Prints `name value unit`, as the other benchmarks do.
"""

import argparse
import json
import math
import os
import re
import shutil
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from statistics import mean, median
from typing import NamedTuple

from scriptkit import Failure, eventually, require, run, wait_for

MEGABYTES_PER_SCALE = 15.7
PAGE = 8192
SEGMENT_MEGABYTES = 16
LOG = "pg/pg_wal"
# Seconds for any wait.
PATIENCE = 600
# The longest window, in intervals between rounds.
MAX_INTERVALS = 6
# Commits are durable, and no vacuum adds to a window.
SERVER_OPTIONS = ["shared_buffers=128MB", "autovacuum=off", "wal_level=minimal", "max_wal_senders=0"]
BEGAN = time.monotonic()


def note(text):
    print(f"pool: {time.monotonic() - BEGAN:4.0f} s: {text}", file=sys.stderr)


def figure(name, value, unit):
    print(f"pool_{name} {value:.3f} {unit}")


def spread(name, values, unit):
    figure(name, median(values), unit)
    figure(f"{name}_min", min(values), unit)
    figure(f"{name}_max", max(values), unit)
    print(f"pool_{name}_n {len(values)} runs")


def cgroup_mounts():
    """The mount point of each hierarchy, by its controller. Version 2 has the empty name."""
    mounts = {}
    for _, point, kind, options, *_ in map(str.split, Path("/proc/mounts").read_text().splitlines()):
        if kind == "cgroup2":
            mounts[""] = Path(point)
        elif kind == "cgroup":
            mounts |= dict.fromkeys(options.split(","), Path(point))
    return mounts


class Node:
    """A worker with a disk of its own."""

    def __init__(self, folder):
        self.folder = folder
        self.volumes = folder / "state/volumes"
        self.pool = self.volumes / ".pool"
        self.cgroup = f"swarm-dev-{folder.parent.name}/{folder.name}"

    def flushes(self):
        device = self.volumes.stat().st_dev
        return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[15])

    def cpu_seconds(self):
        """Of the daemon and the programs that it starts. Kernel threads belong to no node."""
        mounts = cgroup_mounts()
        if "" in mounts:
            return int((mounts[""] / self.cgroup / "system/cpu.stat").read_text().split()[1]) / 1e6
        return int((mounts["cpuacct"] / self.cgroup / "system/cpuacct.usage").read_text()) / 1e9

    def freezers(self):
        """The files that say whether a container is frozen."""
        mounts = cgroup_mounts()
        names = {"": "cgroup.freeze", "freezer": "freezer.state"}
        folders = {mounts[it] / self.cgroup / "containers": names[it] for it in names.keys() & mounts.keys()}
        return [file for folder, name in folders.items() for file in folder.rglob(name)]

    def settle(self):
        """Finishes deferred writes and deletions, which would count against the next window."""
        if self.pool.is_mount():
            run("btrfs", "filesystem", "sync", self.pool)
            run("btrfs", "subvolume", "sync", self.pool)
        run("sync", "--file-system", self.volumes)


class Database:
    """A service on w1, and its volume of the same name."""

    def __init__(self, program, node, name):
        self.program, self.name = program, name
        self.files = node.volumes / name / "_data"

    def swarm(self, *arguments):
        return run(self.program, *arguments, timeout=PATIENCE)

    def create(self, log_megabytes, *labels):
        mount = ",".join([f"source={self.name},target=/data", *(f"volume-label={it}" for it in labels)])
        settings = [*SERVER_OPTIONS, f"min_wal_size={log_megabytes}MB", f"max_wal_size={log_megabytes}MB"]
        self.swarm("service", "create", "--detach", "--name", self.name, "--constraint", "node.role==worker",
                   "--stop-grace-period", "2m", "--mount", mount, "postgres:15", *(f"--{it}" for it in settings))
        self.await_answer()

    def shell(self, script):
        return self.swarm("exec", f"{self.name}.1", "sh", "-ec", script)

    def sql(self, statement):
        return self.shell(f'psql -Atc "{statement}"')

    def await_answer(self):
        eventually(PATIENCE, self.sql, "SELECT 1")

    def stop(self):
        self.swarm("service", "scale", f"{self.name}=0")
        wait_for("a shutdown", lambda: not (self.files / "pg/postmaster.pid").exists(), seconds=PATIENCE)

    def start(self):
        self.swarm("service", "scale", "--detach", f"{self.name}=1")
        self.await_answer()

    def label(self, *options):
        self.swarm("volume", "update", "--detach", *options, self.name)

    def status(self):
        return json.loads(self.swarm("volume", "inspect", "--format", "{{json .Cluster}}", self.name))

    def snapshots(self):
        rows = self.swarm("volume", "snapshots", "--no-backups", "--format", "json", self.name).splitlines()
        return [it for it in map(json.loads, rows) if it["Kind"] == "periodic"]

    def pgbench(self, options):
        """Returns the number of commits, and their rate."""
        report = self.shell(f"pgbench --no-vacuum {options}")
        return int(re.search(r"actually processed: (\d+)", report)[1]), float(re.search(r"tps = ([\d.]+)", report)[1])


def copy_aged(source, target):
    """Copies a stopped database so that each page of its tables is an extent, as after months of snapshots."""
    tables = [it.relative_to(source) for it in source.glob("base/*/*") if it.stat().st_size > 1 << 20]
    shutil.rmtree(target)
    run("rsync", "--archive", *(f"--exclude=/{it}" for it in tables), f"{source}/", target)
    for table in tables:
        run("cp", "--archive", "--attributes-only", source / table, target / table)
    for first in (0, PAGE):
        for table in tables:
            with (source / table).open("rb") as original, (target / table).open("r+b") as copy:
                for offset in range(first, (source / table).stat().st_size, 2 * PAGE):
                    os.pwrite(copy.fileno(), os.pread(original.fileno(), PAGE, offset), offset)
        run("sync", "--file-system", target)


class Window(NamedTuple):
    rate: float
    flushes_per_commit: float
    # Percent of one core.
    sender_cpu: float
    receiver_cpu: float
    # For each interval.
    rounds: float


class Rig:
    def __init__(self, program, cluster, seconds, turns):
        self.seconds, self.turns = seconds, turns
        self.sender, self.receiver = Node(cluster / "w1"), Node(cluster / "w2")
        self.plain = Database(program, self.sender, "plain")
        self.pooled = Database(program, self.sender, "pooled")
        self.has_standby = False

    def fill(self, megabytes):
        plain, pooled = self.plain, self.pooled
        log_megabytes = min(512, max(64, megabytes))
        plain.swarm("node", "update", "--availability", "pause", "w2")
        plain.create(log_megabytes)
        pooled.create(log_megabytes, "swarm.volume.history=24h", "swarm.volume.rate-limit=2g")
        pooled.stop()
        plain.shell(f"pgbench --initialize --quiet --scale {math.ceil(megabytes / MEGABYTES_PER_SCALE)}")
        # An old server recycles its log files instead of creating them.
        for _ in range(log_megabytes // SEGMENT_MEGABYTES):
            plain.sql("SELECT txid_current(), pg_switch_wal()")
        figure("size", int(plain.sql("SELECT pg_database_size('postgres')")) / 1e6, "MB")
        plain.stop()
        note("the database is filled")
        copy_aged(plain.files / "pg", pooled.files / "pg")
        note("its copy in the pool is aged")
        for database in (plain, pooled):
            database.start()
            database.shell("cat /data/pg/base/[0-9]*/* >/dev/null")
        plain.swarm("node", "update", "--availability", "active", "w2")

    def prepare(self, place):
        """Returns the database for `plain`, `inside` or `outside`. The last two say where the pooled one has its log."""
        if place == "plain":
            return self.plain
        is_wanted = place == "outside"
        log = self.pooled.files / LOG
        if log.is_mount() != is_wanted:
            change = ["--label-add", f"swarm.volume.log={LOG}"] if is_wanted else ["--label-rm", "swarm.volume.log"]
            self.pooled.label(*change)
            wait_for(f"the log to be {place}", lambda: log.is_mount() == is_wanted, seconds=PATIENCE)
            self.pooled.await_answer()
            self.settle(self.pooled)
        return self.pooled

    def rounds(self):
        """What the pooled database has had so far: standby rounds, or else snapshots of its history."""
        if self.has_standby:
            lines = (self.sender.folder / "daemon.log").read_text().splitlines()
            return {it for it in lines if "sent a snapshot" in it}
        return {it["ID"] for it in self.pooled.snapshots()}

    def moments(self):
        """The times that the standby copy shows, or else the history. A round without a change advances it too."""
        if self.has_standby:
            return [datetime.fromisoformat(self.pooled.status()["Standby"]["TakenAt"])]
        return [datetime.fromisoformat(it["From"]) for it in self.pooled.snapshots()]

    def settle(self, database):
        database.sql("CHECKPOINT")
        if database is self.pooled:
            self.drain()
        self.sender.settle()
        self.receiver.settle()

    def drain(self):
        """Gets the last changes into a snapshot, which would otherwise cost the next window.

        The history is short meanwhile, so older snapshots expire.
        """
        pace = "standby" if self.has_standby else "history"
        self.set_pace(pace, 1)
        began = datetime.now(UTC)
        wait_for("a snapshot", self.moments, lambda moments: any(it > began for it in moments), seconds=PATIENCE)
        self.set_pace(pace, self.seconds)

    def set_pace(self, label, seconds):
        # A short history has 60 snapshots.
        self.pooled.label("--label-add", f"swarm.volume.{label}={seconds * 60 if label == 'history' else seconds}s")

    def counters(self):
        return time.monotonic(), self.sender.flushes(), self.sender.cpu_seconds(), self.receiver.cpu_seconds()

    def window(self, database, clients):
        # A round sends what the interval before it has written, so the load starts earlier.
        is_sent = self.has_standby and database is self.pooled
        database.pgbench(f"--client {clients} --time {self.seconds if is_sent else math.ceil(self.seconds / 5)}")
        known = self.rounds()
        before = self.counters()
        runs = []
        # Under full load, a round can take longer than its interval.
        for _ in range(MAX_INTERVALS if is_sent else 1):
            runs.append(database.pgbench(f"--client {clients} --time {self.seconds}"))
            after = self.counters()
            rounds = len(self.rounds() - known)
            if rounds:
                break
        seconds, flushes, sender, receiver = (now - was for now, was in zip(after, before, strict=True))
        commits = sum(count for count, _ in runs)
        rate = mean(rate for _, rate in runs)
        return Window(rate, flushes / commits, 100 * sender / seconds, 100 * receiver / seconds, rounds / len(runs))

    def alternate(self, *places):
        return [list(reversed(places) if turn % 2 else places) for turn in range(self.turns)]

    def compare(self, mode, turns, client_counts):
        """Each turn is a list of places, with `plain` among them."""
        windows = defaultdict(dict)
        for turn, places in enumerate(turns):
            for place in places:
                database = self.prepare(place)
                for clients in client_counts:
                    window = self.window(database, clients)
                    windows[place, clients][turn] = window
                    note(f"{mode}, {place}, {clients} clients: {window.rate:.0f} commits/s, "
                         f"{window.flushes_per_commit:.2f} flushes each, {window.rounds:.1f} snapshots")
                self.settle(database)
        for (place, clients), by_turn in windows.items():
            own = by_turn.values()
            name = f"{mode}_{place}_{clients}_clients"
            spread(f"{name}_commits", [it.rate for it in own], "1/s")
            spread(f"{name}_flushes", [it.flushes_per_commit for it in own], "per commit")
            if place == "plain":
                continue
            # Snapshots that fail or lag would make the pool look fast.
            require(any(it.rounds for it in own), f"{name}: no snapshot was completed under load")
            figure(f"{name}_snapshots", sum(it.rounds for it in own) / len(own), "per window")
            plain = windows["plain", clients]
            spread(f"{name}_to_plain", [it.rate / plain[turn].rate for turn, it in by_turn.items()], "x")
            spread(f"{name}_sender_cpu", [it.sender_cpu for it in own], "%")
            if self.has_standby:
                spread(f"{name}_receiver_cpu", [it.receiver_cpu for it in own], "%")

    def freezes(self):
        """Watches the kernel's freezer each millisecond, because a slow commit can have other causes."""
        database = self.prepare("outside")
        files = self.sender.freezers()
        lengths = []
        frozen_at = None
        with ThreadPoolExecutor() as threads:
            load = threads.submit(database.pgbench, f"--client 2 --rate 150 --time {self.seconds * (self.turns + 1)}")
            while frozen_at or not load.done():
                is_frozen = any(it.read_text().strip() not in ("0", "THAWED") for it in files)
                if is_frozen and not frozen_at:
                    frozen_at = time.monotonic()
                if frozen_at and not is_frozen:
                    lengths.append(1e3 * (time.monotonic() - frozen_at))
                    frozen_at = None
                require(not frozen_at or time.monotonic() < frozen_at + PATIENCE, "the database stays frozen")
                time.sleep(0.001)
            load.result()
        require(lengths, "no snapshot has frozen the database")
        spread("freeze", lengths, "ms")
        self.settle(database)

    def replace_history_by_standby(self):
        # The history would be sent too, and keeps the blocks of the earlier windows.
        self.pooled.label("--label-add", "swarm.volume.history=24h")
        for snapshot in self.pooled.snapshots():
            self.pooled.swarm("volume", "expire", self.pooled.name, snapshot["ID"])
        self.pooled.label("--label-add", f"swarm.volume.standby={self.seconds}s", "--label-rm", "swarm.volume.history")
        wait_for("the first copy", lambda: self.pooled.status()["Standby"], seconds=PATIENCE, pause=1)
        self.has_standby = True
        self.settle(self.pooled)
        note("the standby copy exists")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("cluster", type=Path, help="its folder; SWARM_SOCKET must lead to its manager")
    parser.add_argument("--smoke", action="store_true")
    options = parser.parse_args()
    megabytes, seconds, turns = (30, 3, 1) if options.smoke else (5000, 10, 3)
    rig = Rig(options.program, options.cluster, seconds, int(os.environ.get("BENCH_RUNS", turns)))
    rig.fill(int(os.environ.get("BENCH_LARGE_MB", megabytes)))
    rig.settle(rig.pooled)
    rig.compare("history", rig.alternate("plain", "inside", "outside"), [1, 8])
    rig.freezes()
    rig.replace_history_by_standby()
    # These windows take longest, so the log returns to the pool only for the last turn.
    standby_turns = rig.alternate("outside", "plain")
    standby_turns[-1].append("inside")
    rig.compare("standby", standby_turns, [8])


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
