"""Login, an action, a refused action and a forged request. These need one node and no container."""

import http.client
import ssl
from urllib.parse import urlsplit

from harness import (
    PageTest,
    create_pending,
    create_user,
    expect,
    inspect,
    open_browser,
    origin_of,
    swarm,
)

REPLICAS = ".Spec.Mode.Replicated.Replicas"


def post(page, path, **headers):
    """Sends a request with the cookie and the CSRF token of a page, and returns the status."""
    cookies = "; ".join(f"{it['name']}={it['value']}" for it in page.context.cookies())
    own = {"cookie": cookies, "origin": origin_of(page.link), "x-csrf-token": page.evaluate("localStorage.csrf")}
    connection = http.client.HTTPSConnection(urlsplit(page.link).netloc, context=ssl._create_unverified_context())
    connection.request("POST", path, headers=own | headers)
    with connection.getresponse() as response:
        connection.close()
        return response.status


def ask_to_scale(page, service, replicas):
    """Opens the question, and returns the button that confirms it."""
    page.goto(f"/services/{service}")
    page.get_by_role("button", name="Scale").click()
    page.locator("dialog input[name=replicas]").fill(str(replicas))
    page.get_by_role("button", name="Next").click()
    return page.locator("dialog button[data-run]")


class Access(PageTest):
    def service(self, name):
        create_pending(name, 1)
        self.addCleanup(swarm, "service", "rm", name)

    def test_link_logs_in_once(self):
        page = self.log_in()
        stranger = open_browser(origin_of(page.link))
        self.addCleanup(stranger.context.close)

        stranger.goto(page.link)
        stranger.get_by_role("button", name="Log in").click()

        expect(stranger.locator(".refused")).not_to_be_empty()
        self.assertEqual((page.goto("/nodes").status, stranger.goto("/nodes").status), (200, 401))

    def test_admin_scales_and_viewer_is_refused(self):
        self.service("scaled")
        admin = self.log_in(create_user("ann", "--role", "admin"))
        viewer = self.log_in(create_user("vic", "--role", "viewer", "--all-stacks"))
        confirm = ask_to_scale(admin, "scaled", 3)
        viewer.goto("/services/scaled")

        expect(viewer.get_by_role("heading", name="scaled")).to_be_visible()
        expect(viewer.get_by_role("button", name="Scale")).to_have_count(0)
        self.assertEqual(post(viewer, confirm.get_attribute("data-run")), 403)
        self.assertEqual(inspect("scaled", REPLICAS), "1")

        confirm.click()

        expect(admin.locator("dialog .done")).to_be_visible()
        self.assertEqual(inspect("scaled", REPLICAS), "3")
        self.assertIn("ann", swarm("history", "scaled"))

    def test_request_of_another_origin_is_refused(self):
        self.service("target")
        page = self.log_in()
        action = ask_to_scale(page, "target", 0).get_attribute("data-run")
        # Another port of the same host is the same site, so the browser sends the cookie along.
        foreign = f"https://{urlsplit(page.link).hostname}:8443"
        form = f'<form method=post action="{origin_of(page.link)}{action}"><button>Win</button></form>'
        attack = page.context.new_page()
        attack.route(f"{foreign}/", lambda route: route.fulfill(content_type="text/html", body=form))
        attack.goto(foreign)

        with attack.expect_response(lambda response: "/actions/" in response.url) as answer:
            attack.get_by_role("button").click()

        self.assertEqual(answer.value.status, 403)
        self.assertEqual(post(page, action, origin=foreign), 403)
        self.assertEqual(post(page, action, **{"x-csrf-token": "guessed"}), 403)
        self.assertEqual(inspect("target", REPLICAS), "1")
        # The same request works from the page's own origin.
        self.assertEqual(post(page, action), 200)
        self.assertEqual(inspect("target", REPLICAS), "0")
