"""Measures the pages of a stack with 1,000 tasks. Prints `name median (least to most) unit`."""

import os
import statistics

from harness import log_in, scratch, swarm
from scriptkit import wait_for

LOADS = 15
FIRST_PAINT = """() => new Promise(seen => new PerformanceObserver(list => {
    for (const { name, startTime } of list.getEntries()) if (name == 'first-contentful-paint') seen(startTime)
}).observe({ type: 'paint', buffered: true }))"""


def report(name, values, unit):
    spread = f"({min(values):.0f} to {max(values):.0f})"
    print(f"{name} {statistics.median(values):.0f} {spread} {unit}, {len(values)} loads", flush=True)


def main():
    # The tasks wait for a node, so that they need no memory.
    service = "{image: 'web:1', deploy: {replicas: 50, placement: {constraints: [node.labels.disk == none]}}}"
    with open(f"{scratch.name}/many.yaml", "w") as file:
        file.write("services:\n" + "".join(f"  s{number}: {service}\n" for number in range(20)))
    swarm("stack", "deploy", "--detach", "--resolve-image", "never", "-c", file.name, "many")
    wait_for("1,000 tasks", lambda: len(swarm("stack", "ps", "--quiet", "many").split()), lambda count: count == 1000)
    page = log_in()
    print(f"load_average {os.getloadavg()[0]:.1f}")
    # The login page reads nothing of the cluster: it shows what the browser needs by itself.
    pages = {"login": "/login", "overview": "/", "nodes": "/nodes", "stack": "/stacks/many", "service": "/services/many_s0"}
    for name, path in pages.items():
        paints, sizes = [], []
        for _ in range(LOADS):
            response = page.goto(path)
            assert response.status == 200, f"{path}: {response.status}"
            paints.append(page.evaluate(FIRST_PAINT))
            sizes.append(response.request.sizes()["responseBodySize"])
            # The stream of this load must not slow the next one.
            page.wait_for_timeout(500)
        report(f"page_first_paint_{name}", paints, "ms")
        report(f"page_size_{name}", sizes, "bytes")


if __name__ == "__main__":
    main()
