"""The cases that hit a worker at each step of an operation. A step is known by the files that it leaves."""

import glob
from functools import partial

from database import LABEL
from scriptkit import eventually, require, wait_for
from worker import PATIENCE

# The log's copy in the pool, and the spare folder of the exchanges. A log file's name begins with 0.
HIDDEN = ".swarm-log-*"


def appears(pattern, *, in_snapshot=False):
    """Becomes true when another path matches. In the pool, only the names of snapshots have an `@`."""
    known = set(glob.glob(str(pattern)))
    return lambda: any(("@" in it) == in_snapshot and it not in known for it in glob.glob(str(pattern)))


def in_pool(database, worker, pattern, **options):
    return appears(worker.pool / f"*{database.volume_name}*" / pattern, **options)


def split_steps(database, worker):
    """By step, a function that returns its condition. Call that just before the operation."""
    pooled = partial(in_pool, database, worker)
    folder = worker.volumes / database.volume_name

    def record_is_final():
        is_new = pooled("log.json")
        record = folder / "_data/../log.json"
        return lambda: is_new() and '"is_changing":false' in record.read_text()

    return {
        "the record is written": lambda: pooled("log.json"),
        "the log is half copied": lambda: appears(folder / "log.*/0*"),
        "the mount point is prepared": lambda: pooled(f"data/{HIDDEN}/{HIDDEN}"),
        "the mount point has replaced the log": lambda: pooled(f"data/{HIDDEN}/0*"),
        "the former log is the copy": lambda: pooled(f"data/pg_wal/{HIDDEN}/0*"),
        "the record is final": record_is_final,
    }


def split(database, fault):
    """Adds and removes the label in turns."""
    # In a new volume, each change of the label would wait for 30 s of health.
    database.move()
    database.await_split()
    home = database.home
    pooled = partial(in_pool, database, home)
    join_steps = {
        "the log is unmounted": lambda: lambda: not database.is_mounted(),
        "the record announces the join": lambda: lambda: '"is_changing":true' in database.record.read_text(),
        "the spare folder exists": lambda: pooled(f"data/{HIDDEN}"),
        "the copy has left the mount point": lambda: pooled(f"data/{HIDDEN}/0*"),
        "the copy is the log": lambda: pooled(f"data/{HIDDEN}/{HIDDEN}"),
        "the plain directory is removed": lambda: lambda: not database.plain_logs(),
    }
    for (back, is_back), (out, is_out) in zip(join_steps.items(), split_steps(database, home).items(), strict=True):
        home.cut(fault, back, is_back(), partial(database.update, "--label-rm", LABEL))
        database.await_join()
        home.cut(fault, out, is_out(), partial(database.update, "--label-add", f"{LABEL}=pg_wal"))
        database.await_split()


def standby_round(database, fault):
    source, target = database.home, database.other
    database.update("--label-add", "swarm.volume.standby=3s")
    database.await_standby()
    in_snapshot = partial(in_pool, database, in_snapshot=True)
    steps = {
        "a frozen server's snapshot is writable": (source, lambda: in_snapshot(source, f"data/pg_wal/{HIDDEN}")),
        "the snapshot's copy has left the mount point": (source, lambda: in_snapshot(source, f"data/{HIDDEN}/0*")),
        "the snapshot's copy is its log": (source, lambda: in_snapshot(source, f"data/{HIDDEN}/{HIDDEN}")),
        "the snapshot is sent": (source, lambda: appears_anywhere(target.pool / "*/*")),
        "the snapshot is received": (target, lambda: appears_anywhere(target.pool / "*/*")),
        "the standby copy is published": (target, lambda: appears(target.volumes / "*.standby-*")),
    }
    for step, (victim, condition) in steps.items():
        victim.cut(fault, step, condition())
        database.check()
        database.check_standby()
    unfinished = str(source.pool / "*@*/data" / HIDDEN)
    wait_for("the removal of unfinished snapshots", lambda: not glob.glob(unfinished), seconds=PATIENCE)


def appears_anywhere(pattern):
    in_volume, in_snapshot = appears(pattern), appears(pattern, in_snapshot=True)
    return lambda: in_volume() or in_snapshot()


def go_back(database, snapshot, required, cut=None):
    """Restores a snapshot or a backup that has the required rows. `cut` gets the function that begins the restore."""
    client = database.client
    client.query("insert into doomed default values")
    wait_for("a doomed row", lambda: client.doomed)
    client.doomed.clear()
    database.give_up_rows_after(required)
    command = ["volume", "restore", "--yes", "--detach", "--snapshot", snapshot, database.volume_name]
    begin = partial(database.cluster.swarm, *command)
    if cut:
        cut(begin)
    else:
        begin()
    wait_for("the restore's end", lambda: not database.volume()["Operation"], seconds=PATIENCE, pause=0.5)
    expected = list(client.doomed)
    if eventually(PATIENCE, client.query, "select count(*) from doomed") != ["0"]:
        # A restore that has failed must keep all rows, and the next one must succeed.
        require(cut, "the restore has changed nothing")
        found = set(map(int, client.query("table rows")))
        require(found >= set(expected), "a restore that failed has lost rows")
        return go_back(database, snapshot, required)
    database.await_split()
    client.doomed.clear()


def restore(database, fault):
    home = database.home

    def is_switched():
        former = database.files
        return lambda: database.files != former

    steps = {"the snapshot is cloned": lambda: in_pool(database, home, "data"), "the volume is switched": is_switched}
    for step, condition in (steps | split_steps(database, home)).items():
        required = database.required()
        snapshot = database.await_snapshot()
        go_back(database, snapshot, required, partial(home.cut, fault, step, condition()))


def failover(database, fault):
    """The source has lost its power, and the fault hits the target."""
    database.update("--label-add", "swarm.volume.standby=3s")
    cluster = database.cluster
    for step in ["the standby copy is the volume", *split_steps(database, database.other)]:
        source, target = database.home, database.other
        required = database.required()
        database.await_standby()
        source.power_off()
        database.give_up_rows_after(required)
        wait_for("the source to be down", lambda: cluster.node_state(source.name) == "down", pause=1)  # noqa: B023
        steps = split_steps(database, target)
        condition = steps[step]() if step in steps else appears(target.volumes / database.volume_name)
        begin = partial(cluster.swarm, "volume", "failover", "--force", "--detach", database.volume_name)
        target.cut(fault, step, condition, begin)
        database.check()
        require(database.home is target, "the volume is still on the lost node")
        database.await_split()
        source.start()
        eventually(PATIENCE, remove_old_copy, database, source)


def remove_old_copy(database, worker):
    """The old copy of a failover keeps the volume's name."""
    if (worker.volumes / database.volume_name).exists():
        database.cluster.swarm("volume", "rm", "--force", "--node", worker.name, database.volume_name)
