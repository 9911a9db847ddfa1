"""The page after the loss of a host with data, and the buttons that end the outage."""

import os
from pathlib import Path

import screenshots
from harness import PageTest, dev, expect, repository, scratch, shop, swarm
from scriptkit import wait_for

BLOG = """
x-task: &task {image: "web:1", stop_grace_period: 1s}
services:
  migrate:
    <<: *task
    command: "true"
    deploy: {restart_policy: {condition: none}}
  db:
    <<: *task
    command: sleep 100000
    volumes: ["posts:/data"]
volumes:
  posts:
    labels: {swarm.volume.scope: single}
"""


def volume(field):
    return swarm("volume", "inspect", "--format", "{{" + field + "}}", "blog_posts")


class Outage(PageTest):
    @classmethod
    def setUpClass(cls):
        shop()
        repository()
        folder = Path(scratch.name)
        (folder / "blog.yaml").write_text(BLOG)
        swarm("stack", "deploy", "--detach=false", "-c", str(folder / "blog.yaml"), "blog")
        cls.addClassCleanup(swarm, "stack", "rm", "blog")

    def write_on_the_worker(self, text):
        state = ("node", "inspect", "--format", "{{.Status.State}}", "w1")
        wait_for("w1 to be ready", lambda: swarm(*state), lambda it: it == "ready")
        if swarm("service", "ps", "--filter", "desired-state=running", "--format", "{{.Node}}", "blog_db") != "w1":
            swarm("volume", "move", "blog_posts", "w1")
        swarm("exec", "blog_db.1", "sh", "-c", f"echo {text} >/data/post")

    def cure_outage(self, button):
        page = self.log_in()
        expect(page.locator("#stack-blog .forecast")).to_contain_text("blog_db stops")
        dev("kill", "--all", "w1")
        self.addCleanup(dev, "start", "w1")

        outage = page.locator("#outage-blog_db")
        expect(outage).to_contain_text("blog is down: the data of db is on w1")
        expect(outage).to_contain_text("To fix that, start w1 again, or continue with an older copy:")
        expect(page.locator("[data-name=blog_migrate]")).to_contain_text("completed")
        screenshots.shoot(page, os.environ["SCREENSHOTS"], "overview-outage")
        outage.get_by_role("button", name=button).click()
        expect(page.get_by_role("dialog")).to_contain_text("Make sure that w1 is off")
        name = page.get_by_role("dialog").locator("label code").inner_text()
        page.get_by_role("dialog").get_by_role("textbox").fill(name)
        page.get_by_role("dialog").get_by_role("button", name=button).click()

        expect(page.locator("[data-name=blog_db]")).to_contain_text("1 of 1")
        expect(outage).to_have_count(0)
        return swarm("exec", "blog_db.1", "cat", "/data/post")

    def test_backup_is_restored_on_another_node(self):
        self.write_on_the_worker("saved")
        swarm("volume", "backup", "blog_posts")

        self.assertEqual(self.cure_outage("Restore"), "saved")

    def test_standby_copy_takes_over(self):
        self.write_on_the_worker("copied")
        swarm("volume", "update", "--detach", "--label-add", "swarm.volume.standby=1h", "blog_posts")
        wait_for("the standby copy", lambda: volume("json .Cluster.Standby"), lambda standby: "Problem" in standby)

        self.assertEqual(self.cure_outage("Fail over"), "copied")
