"""Makes the images. Given a cluster, it also runs the cases, up to the first that fails."""

import argparse
import sys
import time
from pathlib import Path

import archives
import backups
import figures
import releases
from rig import PATIENCE, Rig
from scriptkit import Failure, eventually

CASES = {
    "good-release": releases.good_release,
    "bad-migration": releases.bad_migration,
    "new-major": releases.new_major,
    "keep-fork": releases.keep_fork,
    "needs-internet": releases.needs_internet,
    "good-backup": backups.good_backup,
    "damaged-pack": backups.damaged_pack,
    "wrong-directory": backups.wrong_directory,
    "only-dump": backups.only_dump,
    "leader-killed": releases.leader_killed,
    "client-killed": releases.client_killed,
}


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cache", type=Path, required=True, help="folder for the images")
    parser.add_argument("--mkimage", type=Path, required=True)
    parser.add_argument("--dev", help="name of the cluster; SWARM_SOCKET must lead to m2")
    parser.add_argument("--program", type=Path)
    parser.add_argument("--scratch", type=Path)
    parser.add_argument("--install", action="store_true")
    parser.add_argument("--figures", action="store_true")
    parser.add_argument("cases", nargs="*")
    arguments = parser.parse_args()
    if arguments.figures and arguments.cases:
        parser.error("--figures takes no case")
    for name in arguments.cases:
        if name not in CASES:
            parser.error(f"no case {name}; there are: {' '.join(CASES)}")
    return arguments


def run_case(rig, name):
    print(time.strftime("%T"), name)
    began = time.monotonic()
    try:
        CASES[name](rig)
    except Failure:
        for stack in [stack for it in rig.applications for stack in (it.name, it.fork)]:
            print(rig.swarm("stack", "ps", "--no-trunc", stack, codes=(0, 1)))
            print(rig.swarm("stack", "logs", "--tail=10", stack, codes=(0, 1)))
        raise
    print(time.strftime("%T"), f"  passed in {time.monotonic() - began:.0f} s")


def main():
    arguments = parse_arguments()
    if arguments.install:
        archives.new_postgres(arguments.cache)
        return
    names = [] if arguments.figures else arguments.cases or list(CASES)
    databases = [archives.old_postgres(arguments.mkimage, arguments.cache)]
    if "new-major" in names:
        databases.append(archives.new_postgres(arguments.cache))
    if not arguments.dev:
        return

    rig = Rig(arguments.program, arguments.dev, arguments.scratch, arguments.mkimage)
    eventually(PATIENCE, rig.node_state, "m2")
    rig.set_up_backups()
    for archive in databases:
        rig.dev("image", "load", archive)
    rig.load_app("1", "first")
    if arguments.figures:
        figures.measure(rig)
    for name in names:
        run_case(rig, name)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
