"""usage: screenshots.py DIR STATE

Writes a picture of each kind of page, for desktop and phone, light and dark. It shows the cluster
behind SWARM_SOCKET. STATE is a word for the names of the files, such as `healthy`.
"""

import re
import sys

from harness import DESKTOP, PHONE, expect, log_in


def kind(path):
    """`stack-logs` for /stacks/shop/logs: the path without the names of objects."""
    parts = path.strip("/").split("/")
    words = [word.removesuffix("s") if index + 1 < len(parts) else word for index, word in enumerate(parts)]
    return "-".join(words[::2]) or "overview"


def visit(page):
    """Follows the links from the overview. Yields the first page of each kind while it is open."""
    paths = {"overview": "/"}
    waiting = ["overview"]
    while waiting:
        name = waiting.pop(0)
        status = page.goto(paths[name]).status
        assert status == 200, f"{paths[name]}: {status}"
        if name.endswith("logs"):
            expect(page.locator("#log-state")).to_have_text(re.compile("Live|Complete"))
        yield name
        for path in page.eval_on_selector_all("a[href^='/']:not([download])", "all => all.map(a => a.pathname)"):
            if kind(path) not in paths:
                paths[kind(path)] = path
                waiting.append(kind(path))


def shoot(page, folder, name):
    """Checks that the open page is not wider than the screen. `folder` may be empty."""
    if folder:
        # Graphs, events and lines arrive after the page.
        page.wait_for_timeout(1500)
    for device, size in ("phone", PHONE), ("desktop", DESKTOP):
        page.set_viewport_size(size)
        for scheme in ("dark", "light") if folder else ():
            page.emulate_media(color_scheme=scheme)
            page.screenshot(path=f"{folder}/{name}-{device}-{scheme}.png", full_page=True)
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{name} is wider than a {device}"


def take(page, folder, state):
    """Shoots each kind of page, and returns the kinds."""
    names = []
    for name in visit(page):
        names.append(name)
        shoot(page, folder, f"{name}-{state}")
    return names


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    print(*take(log_in(), *sys.argv[1:]))
