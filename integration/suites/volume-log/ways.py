"""The case in which each other way to the volume's files must find the log."""

import copy
import time

from cuts import go_back
from database import DATA, LABEL, READ_COPY, Database, reader, require_rows
from scriptkit import require, run, wait_for
from worker import PATIENCE


def export(database):
    required = database.required()
    folder = database.folder / f"export-{len(required)}"
    folder.mkdir()
    database.cluster.swarm("volume", "export", "--output", f"{folder}.tar", database.volume_name)
    run("tar", "--extract", "--file", f"{folder}.tar", "--directory", folder)
    database.check_folder(folder, required, "the export")


def read_while_stopped(database):
    swarm = database.cluster.swarm
    swarm("service", "scale", f"{database.service_name}=0")
    required = database.required()
    export(database)
    rows = database.home.swarm(*reader(f"{database.volume_name}:/copy:ro"))
    require_rows(rows.split(), required, "a plain container")
    rows = swarm("run", "--like", database.service_name, "--entrypoint=bash", "--", "-c", READ_COPY, DATA)
    require_rows(rows.split(), required, "`run --like`")
    path = database.home.swarm("volume", "inspect", "--format", "{{.Mountpoint}}", database.volume_name)
    require_rows(swarm(*reader(f"{path}:/copy:ro")).split(), required, "the volume's Mountpoint")
    swarm("service", "scale", "--detach", f"{database.service_name}=1")


def copy_out(database):
    """No checkpoint falls into this copy, so it opens although the server runs."""
    database.await_task()
    database.client.query("checkpoint")
    database.check()
    required = database.required()
    database.cluster.swarm("cp", f"{database.task.id}:{DATA}", database.folder / "cp")
    database.check_folder(database.folder / "cp", required, "`cp`")


def fork(database):
    required = database.required()
    twin = copy.copy(database)
    twin.project = f"{database.project}-fork"
    twin.up("--data-from", database.project)
    twin.await_task()
    require_rows(twin.shell("psql -U postgres -Atc 'table rows'").split(), required, "the fork")
    database.cluster.swarm("down", "--project-name", twin.project, cwd=database.folder)


def back_up(database):
    required = database.required()
    database.cluster.swarm("volume", "backup", database.volume_name)
    go_back(database, "latest", required)


def fail_over(database):
    """While the source is ready, a failover loses no row."""
    target = database.other
    database.update("--label-add", "swarm.volume.standby=3s")
    database.await_standby()
    database.cluster.swarm("volume", "failover", database.volume_name)
    database.check()
    require(database.home is target, "the volume has not failed over")


def ways(database):
    for way in (export, read_while_stopped, copy_out, fork, back_up, Database.move, fail_over):
        print(time.strftime("%T"), f"  {way.__name__}")
        way(database)
        database.await_split()

    labels = [LABEL, "swarm.volume.history", "swarm.volume.standby"]
    database.update(*[f"--label-rm={it}" for it in labels])
    link = database.volume_folder / "_data"
    wait_for("a plain directory", lambda: link.is_dir() and not link.is_symlink(), seconds=PATIENCE)
    database.await_join()
