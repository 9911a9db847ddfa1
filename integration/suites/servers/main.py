"""Makes the servers' images. Given a cluster, it also takes the servers through their life, and prints the times."""

import argparse
import sys
import time
import tomllib
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import images
import life
from scriptkit import Failure
from stack import Cluster, Stack

SERVERS = tomllib.loads((Path(__file__).parent / "servers.toml").read_text())
# A step is mostly waiting, but more starts at once would overload two cores.
CONCURRENT_STACKS = 6


class Run:
    """Takes all stacks through one step at a time, so that they share a reboot. A stack that fails drops out."""

    def __init__(self, cluster, stacks, steps):
        self.cluster, self.stacks, self.steps = cluster, stacks, steps
        # By server: the seconds of each step, and the step that failed.
        self.seconds = {it.name: defaultdict(float) for it in stacks}
        self.failed = {}

    def alive(self):
        return [it for it in self.stacks if it.name not in self.failed]

    def for_each(self, step, action):
        with ThreadPoolExecutor(CONCURRENT_STACKS) as pool:
            list(pool.map(partial(self.attempt, step, action), self.alive()))

    def attempt(self, step, action, stack):
        began = time.monotonic()
        try:
            action(stack)
        except Failure as failure:
            self.failed[stack.name] = step
            print(f"FAILED: {stack.name}, {step}: {failure}\n{stack.tasks_and_logs()}")
            # A crash loop would slow the others down.
            self.cluster.swarm("stack", "stop", "--detach", stack.project, codes=(0, 1))
        self.seconds[stack.name][step] += time.monotonic() - began

    def start(self):
        print(time.strftime("%T"), "start")
        # The steps expect all data on m1. Afterwards, a task could wrongly start on w1.
        self.cluster.swarm("node", "update", "--availability", "pause", "w1")
        self.for_each("start", life.start)
        self.cluster.swarm("node", "update", "--availability", "active", "w1")

    def take(self, step):
        def before(stack):
            if step.set_up:
                step.set_up(stack)
            stack.require_same_task()
            stack.store(step.name)
            if step.protect:
                step.protect(stack)

        def after(stack):
            step.act(stack)
            stack.check_records()

        def both(stack):
            before(stack)
            after(stack)

        print(time.strftime("%T"), step.name)
        if step.fault:
            self.for_each(step.name, before)
            step.fault(self.cluster)
            self.for_each(step.name, after)
        else:
            self.for_each(step.name, both)

    def report(self):
        steps = ["start"] + [it.name for it in self.steps]
        print(f"\n{'seconds':12}" + "".join(f"{it:>9}" for it in steps))
        for name, seconds in self.seconds.items():
            cells = ["FAILED" if self.failed.get(name) == step else f"{it:.0f}" for step, it in seconds.items()]
            print(f"{name:12}" + "".join(f"{it:>9}" for it in cells))
        print(f"{len(self.alive())} passed, {len(self.failed)} failed")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cache", type=Path, required=True, help="folder for the images")
    parser.add_argument("--dev", help="name of the cluster; SWARM_SOCKET must lead to its manager")
    parser.add_argument("--program", type=Path)
    parser.add_argument("--scratch", type=Path)
    parser.add_argument("--folders", action="store_true", help="use ./data in place of the volume")
    parser.add_argument("servers", nargs="*")
    arguments = parser.parse_args()
    for name in arguments.servers:
        if name not in SERVERS:
            parser.error(f"no server {name}; there are: {' '.join(SERVERS)}")
    return arguments


def main():
    arguments = parse_arguments()
    names = arguments.servers or list(SERVERS)
    archives = [images.archive(name, SERVERS[name]["image"], arguments.cache) for name in names]
    if not arguments.dev:
        print(*archives, sep="\n")
        return 0

    cluster = Cluster(arguments.program, arguments.dev, arguments.scratch)
    cluster.set_up_backups()
    if arguments.folders:
        cluster.give_w1_own_projects()
    for archive in archives:
        cluster.dev("image", "load", archive)
    steps = [it for it in life.STEPS if not (arguments.folders and it.needs_pool)]
    run = Run(cluster, [Stack(cluster, name, SERVERS[name], arguments.folders) for name in names], steps)
    run.start()
    for step in steps:
        if run.alive():
            run.take(step)
    run.report()
    return 1 if run.failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(str(failure))
