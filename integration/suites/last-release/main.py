"""Gives the last release data of each kind, upgrades it, and then uses all that it has saved."""

import argparse
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import life
from database import DATA, Database
from nodes import NODES, MixedCluster
from scriptkit import Failure, eventually, require, wait_for
from stack import PATIENCE


def say(text: str) -> None:
    print(time.strftime("%T"), text)


def each(databases: list[Database], step: Callable[[Database], None]) -> None:
    """Takes the databases through the step side by side, and reports all that fail."""

    def passes(database: Database) -> bool:
        try:
            step(database)
        except Failure as failure:
            say(f"FAILED: {database.project}, {step.__name__}: {failure}\n{database.tasks_and_logs()}")
            return False
        return True

    with ThreadPoolExecutor(len(databases)) as pool:
        results = list(pool.map(passes, databases))
    require(all(results), f"{step.__name__} has failed")
    say(f"  {step.__name__}: {' '.join(it.project for it in databases)}")


# Under the release


def restore_twice(database: Database) -> None:
    """Each restore abandons a backup."""
    backups = []
    for _ in range(3):
        database.write()
        backups.append(database.back_up())
    if database.volume_labels:
        database.write()
        database.await_snapshot()
    database.restore(backups[1])
    database.restore(backups[0])
    database.write()
    refuse_abandoned_backup(database)


def refuse_abandoned_backup(database: Database) -> None:
    answer = database.cluster.refusal("volume", "restore", "--dry-run", database.volume_name)
    require("is in doubt" in answer, f"the refusal has another reason: {answer}")


def move_three_times(database: Database) -> None:
    for node in [it for it in NODES if it != database.task.node]:
        database.move(node)


# While versions are mixed


def move_and_restore(database: Database) -> None:
    """m2 has the new version and m3 the old one. Each restores a backup of the other."""
    if database.task.node != "m3":
        database.move("m3")
    for node in ("m2", "m3"):
        backup = database.back_up()
        database.move(node)
        database.restore(backup)


# After the upgrade


def await_volume(database: Database) -> None:
    def is_ready() -> None:
        volume = database.volume()
        require(volume["State"] == "ready" and volume["Node"] == database.task.node, f"the volume is {volume}")

    eventually(PATIENCE, is_ready)


def restart(database: Database) -> None:
    database.cluster.swarm("service", "update", "--force", database.service_name)
    database.await_restart()
    database.check_records()


def list_the_same(database: Database) -> None:
    copies = database.old_copies()
    require(copies == database.released_copies, f"had {database.released_copies}, and has {copies}")
    listed = database.listed()
    for key, row in database.released_snapshots.items():
        is_same = key in listed and all(listed[key][it] == row[it] for it in ("Kind", "From", "Revision", "Origin"))
        require(is_same, f"{row} has become {listed.get(key)}")


def survive_empty_backup(database: Database) -> None:
    """The release has only saved the empty volume above the data. Restoring that must not empty the database."""
    oldest = database.cluster.rows("volume", "snapshots", "anonymous_pg")[0]["ID"]
    restore = ["volume", "restore", "--yes", "--snapshot", oldest, "anonymous_pg"]
    answer = database.cluster.refusal(*restore)
    require(f"lacks volume {database.volume_name}" in answer, f"the refusal has another reason: {answer}")
    database.require_same_task()
    database.cluster.swarm(*restore, "--only")
    database.await_restart()
    database.check_records()


def restore_backup(database: Database) -> None:
    [backup] = [key for key, (row, _) in database.saved.items() if row["Kind"] == "backup"]
    database.restore(backup)


def restore_all(database: Database) -> None:
    for key in database.released_snapshots:
        database.restore(key)
    say(f"  {database.project} has restored {dict(Counter(it['Kind'] for it in database.released_snapshots.values()))}")


def move_again(database: Database) -> None:
    """Only the oldest source may go. A pooled volume returns to that one, since a return also removes the copy there."""
    before = database.old_copies()
    oldest, *kept = [it["Node"] for it in sorted(before["MovedFrom"], key=lambda it: it["MovedAt"])]
    require(len(kept) == 2, f"expected three sources: {before}")
    expected = sorted([*kept, database.task.node])
    database.move(oldest if database.volume_labels else kept[0])

    def has_expected(copies: dict[str, list]) -> bool:
        return all(sorted(it["Node"] for it in listed) == expected for listed in copies.values())

    after = wait_for("the removal", database.old_copies, has_expected, seconds=PATIENCE, pause=1)
    lost = [it for field in before for it in before[field] if it["Node"] != oldest and it not in after[field]]
    require(not lost, f"the move has changed {lost}: {after}")
    [removed] = [key for key, it in database.released_snapshots.items() if it["Kind"] == "old copy" and it["Nodes"] == oldest]
    require(removed not in database.listed(), f"the copy on {oldest} is still listed")
    del database.released_snapshots[removed]


def fail_over(database: Database) -> None:
    database.write()
    life.await_standby(database)
    standby = database.volume()["Standby"]["Node"]
    database.cluster.swarm("volume", "failover", database.volume_name)
    database.await_restart(standby)
    database.check_records()
    database.note_snapshots(set(database.records))


def stay_tied(database: Database) -> None:
    """The nodes share this machine's folders, so the records would not show a start on another one."""
    swarm = database.cluster.swarm
    swarm("node", "update", "--detach", "--availability=drain", database.task.node)
    tie = f"ties service {database.service_name} to {database.task.node}"
    wait_for("a task that waits", database.tasks_and_logs, lambda it: tie in it, seconds=PATIENCE, pause=1)
    swarm("node", "update", "--availability=active", database.task.node)


class Upgrade:
    """The databases, and what they had under the release."""

    def __init__(self, cluster: MixedCluster):
        self.cluster = cluster
        self.pooled = Database(cluster, "pooled", 5500)
        self.restored = [self.pooled, Database(cluster, "plain", 5501)]
        self.moved = [Database(cluster, "moved-pooled", 5502), Database(cluster, "moved-plain", 5503)]
        self.anonymous = Database(cluster, "anonymous", 5504, "pg:/var/lib/postgresql", "stack deploy")
        self.folders = [
            Database(cluster, "folder-deploy", 5505, f"./pg:{DATA}", "stack deploy"),
            Database(cluster, "folder-up", 5506, f"./pg:{DATA}"),
        ]
        # Only these may restart during the upgrade.
        self.roaming = [Database(cluster, "roaming-pooled", 5507), Database(cluster, "roaming-plain", 5508)]
        # The release has volumes for the data of the first, and none for that of the second.
        self.tracked = self.restored + self.moved
        self.adopted = [self.anonymous, *self.folders]
        self.steady = self.tracked + self.adopted
        self.processes: set[tuple[str, ...]] = set()

    def use_release(self) -> None:
        each(self.steady + self.roaming, Database.start)
        each([self.pooled, self.moved[0], self.roaming[0]], Database.enter_pool)
        self.pooled.volume_labels["swarm.volume.standby"] = "20s"
        self.pooled.up()
        each(self.restored, restore_twice)
        each(self.moved, move_three_times)
        self.cluster.swarm("volume", "backup", "anonymous_pg")
        each([self.pooled], life.await_standby)
        each(self.tracked, Database.note_release)

    def begin_load(self) -> None:
        ids = {it.task.id for it in self.steady}
        self.processes = {it for it in self.cluster.processes() if it[1] in ids}
        require(len(self.processes) == len(ids), f"expected the containers {ids}, found {self.processes}")
        for database in self.steady:
            database.begin_load()

    def require_steady(self) -> None:
        each(self.steady, Database.require_undisturbed)
        ended = self.processes - self.cluster.processes()
        require(not ended, f"these containers have ended: {ended}")

    def replace_daemons(self, *nodes: str) -> None:
        for node in nodes:
            say(f"upgrade of {node}")
            self.cluster.upgrade(node)
            self.require_steady()

    def use_both_versions(self) -> None:
        """The manager m1 has the old version, and m2 the new one."""
        for leader in ("m1", "m2"):
            say(f"{leader} leads")
            self.cluster.lead(leader)
            each(self.roaming, move_and_restore)
            self.cluster.require_leader(leader)
            self.require_steady()
        say("state hashes")
        self.cluster.fill_log("m2")
        self.cluster.compare_hashes("m1")
        self.cluster.compare_hashes("m2")

    def end_load(self) -> None:
        each(self.adopted, await_volume)
        each(self.tracked, list_the_same)
        each(self.restored, refuse_abandoned_backup)
        each(self.adopted, Database.back_up)
        self.require_steady()
        each(self.steady, Database.end_load)
        say(f"  no request is lost, of {sum(len(it.load.acknowledged) for it in self.steady)}")

    def use_upgrade(self) -> None:
        each(self.adopted, restart)
        each(self.moved, move_again)
        each([self.pooled], fail_over)
        each(self.steady, Database.check_orders)
        each(self.adopted, restore_backup)
        each(self.tracked, restore_all)
        each([self.anonymous], survive_empty_backup)
        for database in self.folders:
            each([database], stay_tied)

    def run(self) -> None:
        say(f"under {self.cluster.swarm('--version')}")
        self.use_release()
        self.begin_load()
        self.replace_daemons("w1", "m2")
        self.use_both_versions()
        self.replace_daemons("m3", "m1")
        say(f"under {self.cluster.swarm('--version')}")
        self.end_load()
        self.use_upgrade()
        self.cluster.compare_hashes("m1")
        say("passed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dev", required=True, help="name of the cluster; SWARM_SOCKET must lead to m1")
    for name in ("--released", "--program", "--image", "--scratch"):
        parser.add_argument(name, type=Path, required=True)
    arguments = parser.parse_args()
    cluster = MixedCluster(arguments.released, arguments.program, arguments.dev, arguments.scratch)
    cluster.set_up_backups()
    cluster.dev("image", "load", arguments.image)
    Upgrade(cluster).run()


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
