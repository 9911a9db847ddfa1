"""A stack's timeline, and the restores that begin there."""

import json
import os
import re
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import screenshots
from access import post
from harness import PageTest, create_user, expect, repository, scratch, shop, swarm
from scriptkit import wait_for

WIKI = """
services:
  db:
    image: "web:1"
    stop_grace_period: 1s
    command: sleep 100000
    environment: {RELEASE: NAME}
    volumes: ["pages:/data", "files:/files"]
volumes:
  pages:
    labels: {swarm.volume.scope: single, swarm.volume.history: 5m}
  files:
    labels: {swarm.volume.scope: single}
"""
ZONE = "Asia/Tokyo"


def release(name):
    path = Path(scratch.name) / "wiki.yaml"
    path.write_text(WIKI.replace("NAME", name))
    swarm("stack", "deploy", "--detach=false", "--yes", "-c", str(path), "wiki")


def write(text):
    swarm("exec", "wiki_db.1", "sh", "-c", f"echo {text} >/data/page")


def state():
    """The running release and its data."""
    return swarm("exec", "wiki_db.1", "sh", "-c", "echo $RELEASE $(cat /data/page)")


def wait_for_snapshot():
    """Returns a whole second by which a new periodic snapshot was complete."""
    began = datetime.now(ZoneInfo(ZONE))

    def newest():
        rows = swarm("stack", "snapshots", "--no-backups", "--format", "json", "wiki").splitlines()
        return max((datetime.fromisoformat(json.loads(row)["From"]) for row in rows), default=began)

    wait_for("a snapshot", newest, lambda it: it > began)
    time = datetime.now(ZoneInfo(ZONE)).replace(microsecond=0) + timedelta(seconds=1)
    wait_for("the next second", lambda: datetime.now(ZoneInfo(ZONE)), lambda it: it > time)
    return time


def ask(page, text):
    """Opens the plan of the newest entry with that text, and returns the button that confirms it."""
    page.locator("#timeline tr", has_text=text).first.get_by_role("button", name="Restore").click()
    expect(page.locator("dialog[open]")).to_contain_text("to undo")
    return page.locator("dialog button[data-run]")


def shoot(page, name):
    screenshots.shoot(page, os.environ["SCREENSHOTS"], name)


class Timeline(PageTest):
    @classmethod
    def setUpClass(cls):
        shop()
        repository()
        cls.addClassCleanup(swarm, "stack", "rm", "wiki")
        cls.deployer = create_user("wes", "--role", "deployer", "--stack", "wiki")

    def setUp(self):
        release("old")
        write("good")

    def open(self, user):
        page = self.log_in(user, timezone_id=ZONE)
        page.goto("/stacks/wiki")
        return page

    def confirm(self, page, expected):
        """Returns the id that undoes the restore."""
        undo = page.locator("dialog .plan code").inner_text().split()[-1]
        page.locator("dialog button[data-run]").click()
        expect(page.get_by_role("dialog")).to_contain_text("have accepted it")
        page.get_by_role("button", name="Close").click()
        expect(page.locator("#timeline")).to_contain_text(undo)
        expect(page.locator("[data-name=wiki_db]")).to_contain_text("1 of 1")
        expect(page.locator("#heading")).not_to_contain_text("deploying")
        self.assertEqual(state(), expected)
        return undo

    def test_backup_appears_on_the_open_page_and_is_restored(self):
        page = self.open(self.deployer)
        expect(page.locator("#periodic")).to_be_visible()
        swarm("stack", "backup", "wiki")
        write("bad")

        ask(page, "Backup")

        self.confirm(page, "old good")
        page.goto("/volumes/wiki_files")
        expect(page.locator("#facts")).to_contain_text(re.compile(r"History5 minutes.*Pool[\d.]+\w?B of"))
        shoot(page, "volume-pooled")

    def test_release_goes_back_with_its_data_and_that_is_undone(self):
        release("new")
        write("bad")
        page = self.open(self.deployer)

        ask(page, "before a release")
        shoot(page, "restore-plan")
        self.assertEqual(state(), "new bad")
        undo = self.confirm(page, "old good")
        shoot(page, "stack-timeline")

        ask(page, undo)
        self.confirm(page, "new bad")

    def test_time_is_that_of_the_browser(self):
        time = wait_for_snapshot()
        write("bad")
        wait_for_snapshot()
        page = self.open(self.deployer)

        page.get_by_role("button", name="Restore to a time").click()
        page.get_by_label("Your local time").fill(time.strftime("%Y-%m-%dT%H:%M:%S").removesuffix(":00"))
        shoot(page, "restore-time")
        page.get_by_role("button", name="Next").click()

        expect(page.get_by_role("dialog")).to_contain_text("+09:00")
        self.confirm(page, "old good")

    def test_other_users_and_other_plans_are_refused(self):
        release("new")
        write("kept")
        page = self.open(self.deployer)
        action = ask(page, "before a release").get_attribute("data-run")
        viewer = self.open(create_user("val", "--role", "viewer", "--all-stacks"))
        stranger = self.open(create_user("sam", "--role", "deployer", "--stack", "shop"))

        expect(viewer.locator("#timeline")).to_contain_text("A viewer does not see")
        # Another stack's deployer gets an empty list, so for him the snapshot doesn't exist.
        for other, status in (viewer, 403), (stranger, 409):
            self.assertEqual(post(other, action), status)
            self.assertEqual(other.evaluate("it => fetch(it).then(it => it.status)", action), status)
        self.assertEqual(state(), "new kept")
        later = f"at={wait_for_snapshot().timestamp():.0f}"
        self.assertEqual(post(page, re.sub(r"snapshot=\w+", later, action)), 409)
        release("newer")
        self.assertEqual(post(page, action), 409)
        self.assertEqual(state(), "newer kept")
