"""The log viewer, with the output of real tasks."""

import re
import statistics
from pathlib import Path

from harness import PageTest, dev, expect, shop, swarm
from scriptkit import wait_for

COUNTER = "n=0; while :; do for i in 1 2 3; do n=$((n + 1)); echo line $n; done; sleep 0.2; done"
# Scrolls in steps and in jumps, and returns the milliseconds of each frame.
SCROLL = """async () => {
    const times = []
    for (let frame = 0, last = performance.now(); frame < 100; frame++) {
        document.getElementById('log-scroll').scrollTop -= frame % 20 ? 120 : 100000
        await new Promise(requestAnimationFrame)
        times.push(performance.now() - last)
        last = performance.now()
    }
    return times
}"""


def count(page):
    return int(re.match(r"[\d,]*", page.locator("#log-count").inner_text())[0].replace(",", "") or 0)


def cpu_clock(page):
    """Returns a function that reads the CPU time of the page's main thread, in milliseconds."""
    tools = page.context.new_cdp_session(page)
    tools.send("Performance.enable", {"timeDomain": "threadTicks"})
    metrics = lambda: {it["name"]: it["value"] for it in tools.send("Performance.getMetrics")["metrics"]}
    return lambda: metrics()["TaskDuration"] * 1000


class Logs(PageTest):
    @classmethod
    def setUpClass(cls):
        shop()

    def open_log(self, name, script, node="m1"):
        """Starts a service that runs a script, and opens its log."""
        options = ["--constraint", f"node.hostname=={node}", "--stop-grace-period", "1s"]
        swarm("service", "create", "--name", name, *options, "web:1", "sh", "-c", f"{script}; sleep 100000")
        self.addCleanup(swarm, "service", "rm", name)
        page = self.log_in()
        page.goto(f"/services/{name}/logs")
        expect(page.locator("#log-rows > div").first).to_be_visible()
        return page

    def assert_no_gap(self, page, lines):
        """Waits for that many lines. The last one must have the number of lines as its number."""
        wait_for(f"{lines} lines in the log", lambda: count(page), lambda shown: shown >= lines)
        page.get_by_role("button", name="Pause").click()
        page.evaluate("new Promise(requestAnimationFrame)")
        self.assertEqual(page.locator("#log-rows > div").last.inner_text().split()[-1], str(count(page)))

    def test_colors_show_and_other_escapes_are_harmless(self):
        colors = r"\033[1;31mred\033[0m \033[38;5;208morange \033[38;2;1;2;3;44mtrue\nnext\033[m plain\n"
        hostile = r"<img src=x>\033]0;title\007\033[2J\033[8m\377\010end\n"
        page = self.open_log("colors", f"printf '{colors}{hostile}'; printf 'name?'")
        rows = page.locator("#log-rows")

        for text, name, value in [
            ("red", "color", "rgb(207, 34, 46)"),
            ("red", "font-weight", "700"),
            ("orange", "color", "rgb(255, 135, 0)"),
            ("true", "background-color", "rgb(0, 0, 238)"),
            ("next", "color", "rgb(1, 2, 3)"),
            ("plain", "background-color", "rgba(0, 0, 0, 0)"),
        ]:
            expect(rows.get_by_text(text, exact=True)).to_have_css(name, value)
        expect(rows).to_contain_text("<img src=x>\ufffd\u2408end")
        expect(rows.locator("> div").last).to_contain_text("name?")

    def test_pause_loses_no_line(self):
        page = self.open_log("paused", COUNTER)
        page.get_by_role("button", name="Pause").click()
        expect(page.locator("#log-state")).to_have_text("Paused")
        page.evaluate("new Promise(requestAnimationFrame)")
        before = count(page)

        wait_for("30 more lines", lambda: swarm("logs", "paused"), lambda log: f"line {before + 30}\n" in log)

        self.assertEqual(count(page), before)
        page.get_by_role("button", name="Resume").click()
        self.assert_no_gap(page, before + 30)

    def test_silent_node_is_named_and_its_lines_follow(self):
        page = self.open_log("remote", COUNTER, node="w1")
        # The task must not be replaced while its node is away.
        swarm("update", "--dispatcher-heartbeat", "1m")
        self.addCleanup(swarm, "update", "--dispatcher-heartbeat", "5s")

        dev("kill", "w1")
        try:
            expect(page.locator("#log-notices")).to_contain_text(re.compile("remote.1 are missing: .*w1"))
            before = count(page)
        finally:
            dev("start", "w1")

        expect(page.locator("#log-notices")).to_be_hidden()
        self.assert_no_gap(page, before + 30)

    def test_new_task_joins(self):
        page = self.open_log("growing", "echo hello")

        swarm("service", "scale", "growing=2")

        expect(page.locator("#log-rows > div")).to_have_text([re.compile(rf"growing\.{slot} hello") for slot in (1, 2)])

    def test_removed_service_is_searched(self):
        options = ["--constraint", "node.hostname==w1", "--stop-grace-period", "1s"]
        swarm("service", "create", "--name", "gone", *options, "web:1", "sh", "-c", "echo 'f(x)'; echo fx; sleep 999")
        swarm("service", "rm", "gone")
        page = self.log_in()
        rows = page.locator("#log-rows > div")

        page.goto("/services/gone/logs")
        expect(rows).to_have_count(2)
        self.assertIn("gone.1@w1 | fx", page.evaluate("fetch('/logs/download?service=gone').then(it => it.text())"))
        page.goto("/services/gone/logs?search=F(X&range=custom&since=2001-01-01T00:00")

        expect(rows).to_have_text([re.compile(r"gone\.1 f\(x\)")])
        expect(page.locator("#log-notices")).to_contain_text("have expired")

    def test_range_limits_lines_and_download(self):
        page = self.open_log("timed", "echo first; sleep 2; echo second; sleep 2; echo third")
        rows = page.locator("#log-rows > div")
        expect(rows).to_have_count(3)
        # A field takes no seconds that are zero.
        times = [rows.nth(row).locator("time").get_attribute("title")[:19].replace(" ", "T") for row in (1, 2)]

        page.get_by_label("Time range").select_option("custom")
        for label, time in zip(("From", "To"), times):
            page.get_by_label(label, exact=True).fill(time.removesuffix(":00"))
        page.reload()

        expect(page.locator("#log-state")).to_have_text("Complete")
        expect(rows).to_have_text([re.compile("second")])
        with page.expect_download() as download:
            page.get_by_role("link", name="Download").click()
        self.assertEqual(download.value.suggested_filename, "timed.log")
        self.assertRegex(Path(download.value.path()).read_text(), r"^\S+Z timed\.1@m1 \| second\n$")

    def test_many_lines_stay_smooth(self):
        line = r"\033[32mINFO\033[0m order %d was paid with the card that ends in 4242\n"
        page = self.open_log("many", f"seq 120000 | awk '{{ printf \"{line}\", $1 }}'")
        rows = page.locator("#log-rows > div")
        cpu_millis = cpu_clock(page)

        page.get_by_label("Time range").select_option("all")

        expect(rows.last).to_contain_text("order 120000 ")
        expect(page.locator("#log-count")).to_contain_text("100,000 lines")
        before = cpu_millis()
        frames = page.evaluate(SCROLL)
        cpu = (cpu_millis() - before) / len(frames)
        median, slow = statistics.median(frames), statistics.quantiles(frames, n=20)[-1]
        print(f"frames: median {median:.1f} ms, 95th percentile {slow:.1f} ms, CPU {cpu:.1f} ms, {len(frames)} frames")
        self.assertLess(rows.count(), 150)
        # The budget of a frame at 60 Hz. Unlike the frame times, it hardly depends on the load of the machine.
        self.assertLess(cpu, 16.7)

        # The browser does not have this line.
        page.get_by_label("Search the log").fill("order 17 ")
        expect(rows).to_have_text([re.compile("order 17 ")])

        page.get_by_label("Search the log").fill("info ORDER 54321 ")

        expect(page.locator("#log-count")).to_contain_text("1 matching line")
        expect(rows.locator("mark")).to_have_text(["INFO", "order 54321"])
        rows.locator("time").click()
        expect(page.get_by_text("order 54322 ")).to_be_in_viewport()
