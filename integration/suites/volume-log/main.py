"""Runs each case on a new database. After a failure the hosts' state is unknown, so the run ends there."""

import argparse
import sys
import time
import tomllib
from functools import partial
from pathlib import Path

import cuts
import damage
import images
import ways
from database import Database
from scriptkit import Failure
from stack import Cluster
from worker import FAULTS, Worker

FIRST_PORT = 5500
CUTS = {"split": cuts.split, "round": cuts.standby_round, "restore": cuts.restore, "failover": cuts.failover}
OTHERS = {"ways": ways.ways, "damage": damage.damage, "full-disk": damage.full_disk, "full-pool": damage.full_pool}


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cache", type=Path, required=True, help="folder with the images of the suite `servers`")
    parser.add_argument("--dev", required=True, help="name of the cluster; SWARM_SOCKET must lead to its manager")
    parser.add_argument("--program", type=Path, required=True)
    parser.add_argument("--scratch", type=Path, required=True)
    parser.add_argument("--fault", action="append", choices=FAULTS)
    parser.add_argument("cases", nargs="*")
    arguments = parser.parse_args()
    for name in arguments.cases:
        if name not in OTHERS | CUTS:
            parser.error(f"no case {name}; there are: {' '.join(OTHERS | CUTS)}")
    return arguments


def chosen_cases(arguments):
    for name in arguments.cases or OTHERS | CUTS:
        if name in OTHERS:
            yield name, OTHERS[name]
            continue
        for fault in arguments.fault or FAULTS:
            yield f"{name}-{fault}", partial(CUTS[name], fault=fault)


def run_case(database, case):
    print(time.strftime("%T"), database.project)
    try:
        database.start()
        case(database)
    except Failure:
        print(database.tasks_and_logs(), database.cluster.swarm("doctor", codes=(0, 1)), sep="\n")
        raise
    print(time.strftime("%T"), f"  passed with {len(database.required())} rows")
    database.remove()


def main():
    arguments = parse_arguments()
    cluster = Cluster(arguments.program, arguments.dev, arguments.scratch)
    workers = [Worker(cluster, name) for name in ("w1", "w2")]
    for worker in workers:
        worker.attach_disk()
    cluster.set_up_backups()
    servers = tomllib.loads((images.HERE / "servers.toml").read_text())
    cluster.dev("image", "load", images.archive("postgres", servers["postgres"]["image"], arguments.cache))
    for port, (name, case) in enumerate(chosen_cases(arguments), FIRST_PORT):
        run_case(Database(cluster, workers, name, port), case)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
