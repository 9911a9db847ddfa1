"""usage: queries.py DASHBOARD API
Waits until each query of the dashboard has data in the Prometheus at that address.
"""

import json
import sys
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

from scriptkit import require, wait_for

DASHBOARD, API = sys.argv[1:]


def get(path, **query):
    with urlopen(f"{API}/{path}?{urlencode(query)}", timeout=10) as response:
        return json.load(response)["data"]


def without_data(queries):
    """Removes the queries that have data now. Each needs it only once: a ratio of idle counters is no number."""
    try:
        queries[:] = [it for it in queries if not get("query", query=it)["result"]]
        rules = [rule for group in get("rules")["groups"] for rule in group["rules"]]
    except OSError as error:
        return [error, *queries]
    failed = [rule["name"] for rule in rules if rule["health"] == "err"]
    require(rules and not failed, f"alerts that fail: {failed}")
    return queries


def main():
    panels = json.loads(Path(DASHBOARD).read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    require(len(queries) > 20, f"too few queries: {queries}")
    queries = [it.replace("$__rate_interval", "10s").replace("$stack", "shop") for it in queries]
    queries += ["count(up == 1) == 2", "max(swarm_service_tasks_running) == 3"]
    # A healthy cluster raises no alert. The disk belongs to this machine.
    queries.append('absent(ALERTS{kind!="disk"})')
    wait_for("data for these queries", lambda: without_data(queries), lambda left: not left, seconds=120, pause=1)


if __name__ == "__main__":
    main()
