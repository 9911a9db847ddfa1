"""Runs rounds on a cluster of three managers that has the images. See README.md."""

import argparse
import os
import re
import statistics
import sys
import tempfile
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from random import Random

from cluster import MAX_LOSS, REPLICAS, Cluster
from hosts import Machines, Namespaces
from procedures import PROCEDURES, remove_backup_schedules, set_up_backups
from report import log, recorded
from rounds import Round
from scriptkit import Failure, require, run

KINDS = ("power", "partition", "pause")
TARGETS = ("primary", "notes", "address", "leader", "any")
PATRONI_TTL = 20
AIMS = {
    "pages": 10,
    "PostgreSQL, primary lost": PATRONI_TTL + 15,
    "PostgreSQL, replica lost": PATRONI_TTL + 15,
    "SQLite, its node lost": 60,
    "SQLite, span of lost writes": MAX_LOSS,
    "release, changes of the primary": 1,
}


def round_spec(text):
    if text not in PROCEDURES and not re.fullmatch(f"({'|'.join(KINDS)}):({'|'.join(TARGETS)})(:db|:web)?", text):
        raise ValueError(text)
    return text


def draw(random, count):
    """The lengths 3, 5 and 4 have no common factor: 15 rounds pair each kind with each target, and 12 with each release."""
    kinds, targets, releases = (random.sample(it, len(it)) for it in (KINDS, TARGETS, ("", "", ":db", ":web")))
    for number in range(count):
        if number % 7 == 0:
            yield "release"
        yield f"{kinds[number % 3]}:{targets[number % 5]}{releases[number % 4]}"
    yield from ("proxy", "restore", "replace", "alone")


def play(cluster, specs, random, logs, figures, failures):
    """After a failed check, the series goes on if the cluster becomes whole."""
    alerted_kinds = set()
    for number, spec in enumerate(specs, 1):
        title = f"{number} of {len(specs)}: {spec}"
        log(title)
        with recorded(failures[title]):
            if spec in PROCEDURES:
                result = PROCEDURES[spec](cluster, logs)
            else:
                loss = Round(cluster, spec, random)
                result = loss.run(logs, failures[title], awaits_alert=loss.kind not in alerted_kinds)
                alerted_kinds.add(loss.kind)
            for name, value in result.items():
                log(f"  {name}: {value:.1f}")
                figures[name].append(value)
        with recorded(failures[title]):
            faults = cluster.receiver.take_faults()
            require(not faults, f"faults were alerted: {faults}")
        cluster.eventually(cluster.check_whole)
    with recorded(failures["alerts of failovers"]):
        cluster.eventually(check_failovers_alerted, cluster.receiver, figures.get("SQLite, span of lost writes"))


def check_failovers_alerted(receiver, failovers):
    require(bool(receiver.failovers) == bool(failovers), f"failovers lost {failovers} s, and sent {receiver.failovers}")


def table(figures):
    yield f"{'seconds until served again':34}median   min   max   n   aim"
    for name, values in sorted(figures.items()):
        aim = f"{AIMS[name]}: met in {sum(it <= AIMS[name] for it in values)}" if name in AIMS else ""
        yield f"{name:34}{statistics.median(values):6.1f}{min(values):6.1f}{max(values):6.1f}{len(values):4}   {aim}"


def save_logs(cluster, logs):
    (logs / "alerts.log").write_text("\n\n".join(cluster.receiver.posts["/all"]))
    commands = {service: f"service logs --timestamps --tail 2000 {service}" for service in REPLICAS}
    commands |= {"tasks": "stack ps --no-trunc shop", "doctor": "doctor", "history": "history"}
    for name, command in commands.items():
        with suppress(Failure):
            run("sh", "-c", f"exec swarm {command} >{name}.log 2>&1", env=cluster.environment(), cwd=logs, timeout=20)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, required=True)
    parser.add_argument("--logs", type=Path, required=True)
    parser.add_argument("--dev", help="name of a cluster of `swarm dev`; without it, the hosts of integration/vm")
    parser.add_argument("rounds", nargs="*", type=round_spec)
    options = parser.parse_args()
    seed = int(os.environ.get("SWARM_HOST_LOSS_SEED", Random().randrange(10**6)))
    log(f"SWARM_HOST_LOSS_SEED={seed}")
    random, figures, failures = Random(seed), defaultdict(list), defaultdict(list)
    specs = options.rounds or list(draw(random, int(os.environ.get("SWARM_HOST_LOSS_ROUNDS", "20"))))
    hosts = Namespaces(options.program, options.dev) if options.dev else Machines()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(hosts, options.program.absolute(), Path(folder))
        try:
            cluster.deploy()
            (set_up_backups if options.dev else remove_backup_schedules)(cluster)
            cluster.eventually(cluster.check_whole)
            cluster.create_alerts()
            play(cluster, specs, random, options.logs, figures, failures)
        except Failure as failure:
            failures["the series has stopped"].append(failure)
        finally:
            text = "\n".join(table(figures))
            print(text)
            (options.logs / "figures.txt").write_text(text + "\n")
            save_logs(cluster, options.logs)
    if lines := [f"{title}: {failure}" for title, found in failures.items() for failure in found]:
        sys.exit("\n".join([f"FAILED with seed {seed}", *lines]))
    log(f"passed; PostgreSQL has all {len(cluster.orders)} acknowledged writes")


if __name__ == "__main__":
    main()
