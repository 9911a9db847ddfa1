"""Measures what a rehearsal adds to the application's own two starts and its migration.

The database's start, with its recovery, is read from its log. The application is a shell, whose two starts count as 0.
The rest of the command's time is Swarm's, including health checks and the time for which it watches a new task.
"""

import os
import re
import statistics
import time
from datetime import datetime

from releases import GOOD_MIGRATION
from rig import Command, Release
from scriptkit import require, run

# The size of pgbench's tables at scale 1.
MB_PER_SCALE = 15


def last_time(log, message):
    times = re.findall(rf"(\d+-\d+-\d+ [\d:.]+) \w+ \[\d+\] LOG: +{message}", log)
    require(times, f'the fork has not logged "{message}":\n{log}')
    return max(map(datetime.fromisoformat, times))


def rehearse(rig, shop):
    """The seconds of each part of one rehearsal."""
    with shop.unharmed():
        began = time.monotonic()
        up = shop.up("--rehearse", "--dry-run", app="app:2", migration=GOOD_MIGRATION)
        output = up.ends(0, "Rehearsal started")
        total = time.monotonic() - began
    log = Command(rig, "stack", "logs", shop.fork).ends(0)
    ready = last_time(log, "database system is ready to accept connections")
    start = (ready - last_time(log, "starting PostgreSQL")).total_seconds()
    migration = re.search(r"migration migrate completed in ([\d.]+)s", output)
    require(migration, f"the output lacks the migration's time:\n{output}")
    own = float(migration[1])
    return {"total": total, "database_start": start, "migration": own, "added": total - start - own}


def measure(rig):
    megabytes = int(os.environ.get("BENCH_LARGE_MB", "5000"))
    rig.load_app("2", "rehearsed")
    shop = rig.deploy("shop", Release(volume_labels={"swarm.volume.history": "24h"}, has_check=False, monitor=None))
    scale = max(1, megabytes // MB_PER_SCALE)
    fill = ("pgbench", "--initialize", "--init-steps=dtGp", f"--scale={scale}")
    run(rig.program, "exec", "shop_db.1", *fill, env=rig.environment, timeout=3600)
    rig.swarm("exec", "shop_db.1", "psql", "-c", "checkpoint")
    # Requests that waited too long for the disk until now say nothing about rehearsals.
    shop.load.lost.clear()
    [size] = shop.sql("select pg_database_size('postgres') / 1000000")
    print(f"rehearsal_database {size} MB")
    runs = [rehearse(rig, shop) for _ in range(int(os.environ.get("BENCH_RUNS", "3")))]
    for part in runs[0]:
        print(f"rehearsal_{part} {statistics.median(it[part] for it in runs):.3f} s")
    print(f"rehearsal_added_max {max(it['added'] for it in runs):.3f} s")
