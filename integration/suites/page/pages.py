"""Every page of a running stack, its changes, and the life of a session."""

import os
import re
from urllib.parse import urlsplit

import screenshots
from harness import PageTest, create_user, expect, open_browser, shop, swarm
from scriptkit import wait_for

KINDS = """overview stacks stack stack-logs service service-logs task task-logs nodes node volumes volume
           jobs routes events""".split()


class Pages(PageTest):
    @classmethod
    def setUpClass(cls):
        shop()

    def test_every_page_healthy_and_broken(self):
        page, folder = self.log_in(), os.environ["SCREENSHOTS"]
        self.assertLessEqual(set(KINDS), set(screenshots.take(page, folder, "healthy")))
        page.goto("/")

        # With a short delay, the managers would remove a failed task before its page is visited.
        failing = ["--restart-delay", "2m", "--args", "sh -c 'echo no space left >&2; exit 1'"]
        swarm("service", "update", "--detach", *failing, "shop_db")
        self.addCleanup(swarm, "service", "rollback", "shop_db")
        swarm("exec", "shop_web.1", "touch", "/tmp/end")

        expect(page.locator("#problems")).to_contain_text("shop_db")
        self.assertLessEqual(set(KINDS), set(screenshots.take(page, folder, "broken")))

    def test_open_page_shows_a_failure(self):
        page = self.log_in()
        page.goto("/services/shop_web")

        swarm("exec", "shop_web.2", "sh", "-c", "echo 7 >/tmp/code; mv /tmp/code /tmp/end")

        expect(page.locator("#failures")).to_contain_text("non-zero exit (7)")
        expect(page.locator("#facts")).to_contain_text("3 of 3")

    def test_node_shows_the_load_of_its_host(self):
        page = self.log_in()

        page.goto("/nodes/" + swarm("node", "inspect", "--format", "{{.ID}}", "w1"))

        memory = page.locator(".hour .chart", has_text="Memory")
        expect(memory).to_contain_text(re.compile(r"Host [\d.]+ [MG]iB"))
        expect(memory.locator(".series-0 .stroke")).to_have_attribute("d", re.compile(r"^M\d+,\d+ "))

    def test_graphs_of_a_week_mark_releases(self):
        page = self.log_in()

        for path, release in ("/stacks/shop", "Revision 1"), ("/services/shop_web", "web"):
            page.goto(path)
            page.get_by_label("Week").check()

            memory = page.locator(".chart:visible", has_text="Memory")
            expect(memory).to_contain_text(re.compile(r"up to [\d.]+ [KM]iB"), timeout=90000)
            expect(memory.locator(".release").last).to_contain_text(release)

    def test_other_manager_accepts_the_session(self):
        page = self.log_in()
        host = swarm("node", "inspect", "--format", "{{.Status.Addr}}", "m2")
        link = urlsplit(page.link)
        self.assertNotEqual(host, link.hostname)
        other = open_browser(f"https://{host}:{link.port}")
        self.addCleanup(other.context.close)

        # As if both managers had one host name.
        cookies = [{"name": it["name"], "value": it["value"], "url": f"https://{host}/", "secure": True}
                   for it in page.context.cookies()]
        other.context.add_cookies(cookies)

        wait_for("m2 to accept the session", lambda: other.goto("/stacks/shop").status, lambda status: status == 200)

    def test_user_sees_no_other_stack(self):
        page = self.log_in(create_user("bea", "--role", "deployer", "--stack", "blog"))

        self.assertEqual(page.goto("/services/shop_db").status, 404)
        for source in "stack=shop", "service=shop_db":
            self.assertEqual(page.evaluate(f"fetch('/logs/download?{source}').then(it => it.text())"), "")

    def test_user_rm_ends_the_session(self):
        page = self.log_in(create_user("dan", "--role", "deployer", "--stack", "shop"))
        page.goto("/stacks/shop/logs")
        expect(page.locator("#log-rows")).to_contain_text("GET /products")

        swarm("user", "rm", "dan")

        expect(page.locator("#login")).to_be_visible()
        self.assertEqual(page.goto("/").status, 401)
