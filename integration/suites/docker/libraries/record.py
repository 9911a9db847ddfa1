"""A plugin of pytest: runs the part $PART of the tests, and writes a line for each to $OUT/tests.jsonl."""

import json
import os
from urllib.parse import urlsplit

import aiohttp
import requests

# Read now: a test of docker-py replaces the environment.
RESULTS = os.environ["OUT"] + "/tests.jsonl"
outcomes = {}
# The builds that the present test has sent.
builds = []


def noting_builds(request):
    def noted(session, method, url, *arguments, **options):
        if method.upper() == "POST" and urlsplit(str(url)).path.endswith("/build"):
            builds.append(url)
        return request(session, method, url, *arguments, **options)

    return noted


requests.Session.request = noting_builds(requests.Session.request)
aiohttp.ClientSession.request = noting_builds(aiohttp.ClientSession.request)


def pytest_collection_modifyitems(items):
    part, parts = map(int, os.environ["PART"].split("/"))
    items[:] = items[part - 1 :: parts]


def pytest_runtest_makereport(item, call):
    """Keeps the first error of setup, test and teardown."""
    if call.excinfo and item.nodeid not in outcomes:
        cause = " ".join(call.excinfo.exconly().split())
        outcomes[item.nodeid] = ("failed", cause)


def pytest_runtest_logfinish(nodeid):
    with open(RESULTS, "a") as out:
        print(json.dumps([nodeid, *outcomes.get(nodeid, ("passed", "")), bool(builds)]), file=out)
    builds.clear()
