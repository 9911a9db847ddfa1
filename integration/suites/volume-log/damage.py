"""The cases in which a part of the split volume is damaged, or a file system is full."""

import contextlib
import time

from database import LABEL, reader
from scriptkit import Failure, require, run, wait_for
from worker import PATIENCE


@contextlib.contextmanager
def moved_away(path, replacement=None):
    kept = path.with_name(f"kept-{path.name}")
    path.rename(kept)
    if replacement:
        replacement(path)
    yield
    run("rm", "-rf", path)
    kept.rename(path)


@contextlib.contextmanager
def covered(point, source):
    run("mount", "--bind", source, point)
    yield
    run("umount", point)


def unmount(database):
    run("umount", "--lazy", database.files / "pg_wal")


def require_refusal(database, damages, words):
    """While the damages last, no container starts, and `doctor` says why. Afterwards, all rows are there."""
    print(time.strftime("%T"), f"  the log {words}")
    swarm = database.cluster.swarm
    swarm("service", "scale", f"{database.service_name}=0")
    count = len(database.required())
    with contextlib.ExitStack() as stack:
        for damage in damages:
            stack.enter_context(damage)
        swarm("service", "scale", "--detach", f"{database.service_name}=1")

        def has_refused():
            require(len(database.required()) == count, "the server has started")
            tasks = swarm("service", "ps", "--no-trunc", "--filter", "desired-state=running", database.service_name)
            return words in " ".join(tasks.split()) and words in " ".join(swarm("doctor", codes=(0, 1)).split())

        wait_for(f"a task and `doctor` to say '{words}'", has_refused, seconds=PATIENCE, pause=0.5)
        try:
            database.home.swarm(*reader(f"{database.volume_name}:/copy:ro"))
        except Failure as failure:
            require(words in " ".join(str(failure).split()), f"a plain container fails otherwise: {failure}")
        else:
            raise Failure("a plain container has started")
    database.await_split()


def damage(database):
    [plain] = database.plain_logs()
    record, point = database.record, database.files / "pg_wal"
    outdated = database.home.disk / "outdated"
    run("cp", "-a", plain, outdated)
    database.check()

    # The server keeps its own mount. A snapshot must still be whole, and the next start must mount the log again.
    unmount(database)
    require(not list(point.glob("0*")), "a usable log is below the mount")
    database.await_snapshot()
    database.await_task()
    kill = ["ctr", "-n", "swarm", "tasks", "kill", "--all", "--signal", "KILL", database.task.id]
    database.cluster.dev("exec", database.home.name, "--", *kill)
    database.await_split()

    def put_outdated(path):
        unmount(database)
        run("cp", "-a", outdated, path)

    require_refusal(database, [covered(point, outdated)], "is hidden")
    require_refusal(database, [moved_away(plain)], "cannot be read")
    require_refusal(database, [moved_away(plain, put_outdated)], "was replaced")
    require_refusal(database, [moved_away(record)], "has lost its record")
    require_refusal(database, [moved_away(record, lambda path: path.write_text("{"))], "log.json is damaged")
    require_refusal(database, [moved_away(plain, lambda _: unmount(database)), moved_away(record)], "has lost both")
    run("rm", "-r", outdated)


def run_out_of_space(database, sql):
    """Repeats the statement until the server lacks space."""

    def has_failed():
        with contextlib.suppress(Failure):
            database.client.query(sql)
        return "No space left" in database.tasks_and_logs()

    wait_for("the server to lack space", has_failed, seconds=PATIENCE)


def full_disk(database):
    home = database.home
    filler = home.disk / "filler"
    database.update("--label-add", "swarm.volume.standby=3s")
    database.await_standby()

    # The slot keeps all log files, so the server soon needs a new one.
    database.client.query("select pg_create_physical_replication_slot('keep', true); checkpoint")
    home.fill(filler)
    run("sync", filler)
    run_out_of_space(database, "select pg_switch_wal()")
    home.power_off()
    home.start()
    filler.unlink()
    database.await_split()
    database.client.query("select pg_drop_replication_slot('keep')")
    database.check_standby()

    # Without room for the log, the server starts with it in the pool.
    database.update("--label-rm", LABEL)
    database.await_join()
    database.await_task()
    with home.short_of_space():
        database.update("--label-add", f"{LABEL}=pg_wal")
        database.await_new_task(home.name)
        database.check()
        require(not database.plain_logs(), "the log has moved to a full disk")
    filler.unlink()


def full_pool(database):
    home = database.home
    database.update("--label-add", "swarm.volume.standby=3s")
    database.await_standby()
    database.client.query("create table big (n int)")
    with home.short_of_space():
        home.fill(database.files / "ballast")
        run_out_of_space(database, "insert into big select generate_series(1, 300000)")
    home.power_off()
    home.start()
    (home.disk / "filler").unlink()
    wait_for("the pool", database.files.exists, seconds=PATIENCE)
    (database.files / "ballast").unlink(missing_ok=True)
    database.await_split()
    database.check_standby()
