"""What the guides tell an operator to do. Each function returns its figures."""

import secrets
import time

from rounds import visitors
from scriptkit import ROOT, require, run

GUIDE = ROOT / "docs/guides/replicated-databases.md"
MEMBER_VOLUMES = [f"shop_{service}-{slot}" for service in ("etcd", "db") for slot in (3, 2, 1)]


def release(cluster, logs):
    """A release of the database changes the primary once."""
    timeline, before = cluster.timeline(), cluster.tasks()["shop_db"]
    with visitors(cluster, logs) as (entry, _):
        start = time.time()
        cluster.start_release("db")
        cluster.await_release()
        cluster.eventually(cluster.check_whole)
    require(before.keys().isdisjoint(cluster.tasks()["shop_db"]), "the release has left a member out")
    changes = cluster.timeline() - timeline
    require(changes == 1, f"the release has changed the primary {changes} times")
    first_failure, served = entry["order"].outage(start, time.time())
    return {"release, changes of the primary": changes, "release, PostgreSQL": served - first_failure}


def proxy(cluster, logs):
    """The floating address leaves a node that only lacks its proxy."""
    node = cluster.holder()
    task = next(task for task, place in cluster.tasks()["swarm-proxy"].items() if place == node)
    ctr = ("ctr", "-n", "swarm", "tasks")
    with visitors(cluster, logs) as (entry, _):
        start = time.time()
        cluster.hosts.run(node, *ctr, "kill", "--signal=SIGSTOP", task)
        cluster.eventually(lambda: require(cluster.holder() != node, f"{node} keeps the address"))
        cluster.eventually(entry["page"].check_served, time.time())
        cluster.hosts.run(node, *ctr, "kill", "--signal=SIGCONT", task)
    return {"pages, proxy hangs": entry["page"].outage(start, time.time())[1] - start}


def set_up_backups(cluster):
    (cluster.folder / "backups").mkdir()
    cluster.swarm("secret", "create", "backup-env", "-", stdin=f"RESTIC_PASSWORD={secrets.token_hex()}\n")
    cluster.swarm("update", "--backup-repository", cluster.folder / "backups", "--backup-secret", "backup-env")
    cluster.swarm("backup-key", "-")


def remove_backup_schedules(cluster):
    """Virtual machines share no folder, and a schedule without a repository is a fault."""
    for volume in MEMBER_VOLUMES:
        cluster.swarm("volume", "update", "--label-rm", "swarm.backup.schedule", volume)


def restore(cluster, logs):
    """The guide's commands bring back all orders after their table was dropped."""
    with visitors(cluster, logs):
        pass
    for volume in MEMBER_VOLUMES:
        cluster.swarm("volume", "backup", volume)
    findings = cluster.swarm("doctor")
    require(not any(volume in findings for volume in MEMBER_VOLUMES), f"doctor warns about the example: {findings}")
    cluster.sql("drop table shop_order")
    script = GUIDE.read_text().split("## Restore")[1].split("```sh\n")[1].split("```")[0]
    run("bash", "-e", "-o", "pipefail", "-c", script, env=cluster.environment(), cwd=cluster.folder)
    with visitors(cluster, logs):
        cluster.eventually(cluster.check_whole)
    return {}


def replace(cluster, logs):
    """A member of etcd and a replica of the database join again without their data."""
    replica = next(it["name"] for it in cluster.members() if it["role"] != "leader")
    with visitors(cluster, logs):
        for volume in ("shop_etcd-2", f"shop_{replica}"):
            cluster.swarm("volume", "reset", "--force", volume)
            cluster.eventually(cluster.check_whole)
    return {}


def alone(cluster, _logs):
    """A primary without replicas acknowledges no commit, also after its restart."""
    def check_primary():
        members = [(it["name"], it["role"]) for it in cluster.members()]
        require(("db-1", "leader") in members, f"members: {members}")

    def check_commit_waits(task):
        cluster.eventually(cluster.sql, "select 1")
        table, seconds = f"alone_{secrets.token_hex(4)}", str(5 * cluster.hosts.slowdown)
        cluster.swarm("exec", task, "timeout", seconds, "psql", "-c", f"create table {table} ()", codes=(124,))

    def only_task(former=None):
        tasks = list(cluster.tasks()["shop_db"])
        require(len(tasks) == 1 and former not in tasks, f"the database has the tasks {tasks}")
        return tasks[0]

    if cluster.roles()["primary"] != cluster.volume_node("shop_db-1"):
        cluster.in_member("with-secrets", "patronictl", "switchover", "--force", "--candidate=db-1")
    cluster.eventually(check_primary)
    cluster.eventually(cluster.check_whole)
    try:
        cluster.swarm("service", "scale", "shop_db=1")
        task = cluster.eventually(only_task)
        check_commit_waits(task)
        cluster.swarm("task", "restart", task)
        check_commit_waits(cluster.eventually(only_task, task))
    finally:
        cluster.swarm("service", "scale", "shop_db=3")
    return {}


PROCEDURES = {it.__name__: it for it in (release, proxy, restore, replace, alone)}
