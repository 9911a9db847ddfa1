"""What the tests of the web page share: commands, users, and Chromium. `test` starts their cluster and runs them."""

import atexit
import functools
import os
import re
import tempfile
import unittest
from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import expect, sync_playwright
from scriptkit import run

SWARM = os.environ.get("SWARM", "swarm")
DESKTOP = {"width": 1440, "height": 900}
PHONE = {"width": 390, "height": 844}
# Other tests run at the same time.
PATIENCE = 90

expect.set_options(timeout=PATIENCE * 1000)
scratch = tempfile.TemporaryDirectory()
atexit.register(scratch.cleanup)


def swarm(*arguments, user=None):
    """Runs a command as the local admin or as a user, and returns its output."""
    environment = dict(os.environ, SWARM_CONFIG=scratch.name)
    if user:
        arguments = ("--context", user, *arguments)
        del environment["SWARM_SOCKET"]
    return run(SWARM, *arguments, env=environment, timeout=300)


def dev(command, *arguments):
    return swarm("dev", *command.split(), "--name", os.environ["CLUSTER"], *arguments)


@functools.cache
def shop():
    """Deploys shop.yaml."""
    image = f"{scratch.name}/image"
    options = ["--name", "web:1", "--format", "docker-archive", "--package", "busybox-static"]
    run(os.environ["MKIMAGE"], *options, "--out", image)
    dev("image load", image)
    swarm("stack", "deploy", "--detach=false", "-c", str(Path(__file__).with_name("shop.yaml")), "shop")


@functools.cache
def repository():
    """Gives the cluster a backup repository."""
    folder = Path(os.environ["SWARM_SOCKET"]).parents[2] / "repository"
    folder.mkdir()
    secret = Path(scratch.name) / "backup.env"
    secret.write_text("RESTIC_PASSWORD=page\n")
    swarm("secret", "create", "backup", str(secret))
    swarm("update", "--backup-repository", str(folder), "--backup-secret", "backup")
    swarm("backup-key", "-")


def create_pending(name, replicas):
    """Creates a service whose tasks wait for a node, so that they need no image and no memory."""
    options = ["--detach", "--no-resolve-image", "--constraint", "node.labels.disk==none"]
    swarm("service", "create", *options, "--name", name, "--replicas", str(replicas), "web:1")


def inspect(service, field):
    return swarm("service", "inspect", "--format", "{{" + field + "}}", service)


def create_user(name, *options):
    """Creates a user and its context, as on a laptop."""
    printed = swarm("user", "create", name, *options)
    swarm("context", "create", name, "--token", *re.search(r"--token (.*)", printed)[1].split())
    return name


@functools.cache
def chromium():
    playwright = sync_playwright().start()
    atexit.register(playwright.stop)
    environment = dict(os.environ, MANAGER=swarm("info", "--format", "{{.Swarm.NodeAddr}}"))
    return playwright.chromium.launch(executable_path=Path(__file__).with_name("chromium"), env=environment)


def origin_of(address):
    return f"https://{urlsplit(address).netloc}"


def open_browser(origin, **options):
    """A page without a session. Its `errors` collects exceptions and violations of the CSP."""
    # The certificate is from the cluster's own root.
    context = chromium().new_context(base_url=origin, viewport=DESKTOP, ignore_https_errors=True, **options)
    context.set_default_timeout(PATIENCE * 1000)
    page = context.new_page()
    page.errors = []
    page.on("pageerror", lambda error: page.errors.append(str(error)))
    page.on("console", lambda line: "Content Security Policy" in line.text and page.errors.append(line.text))
    return page


def log_in(user=None, **options):
    """Opens the link of `swarm ui`, and returns the page at the overview."""
    link = re.search(r"https://\S+", swarm("ui", "--print", user=user))[0]
    page = open_browser(origin_of(link), **options)
    page.link = link
    page.goto(link)
    page.get_by_role("button", name="Log in").click()
    expect(page.locator("#nav")).to_be_visible()
    return page


class PageTest(unittest.TestCase):
    def log_in(self, user=None, **options):
        """As `log_in`. The test fails if a script of the page does."""
        page = log_in(user, **options)
        self.addCleanup(page.context.close)
        self.addCleanup(lambda: self.assertEqual(page.errors, []))
        return page
