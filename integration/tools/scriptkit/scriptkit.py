"""What the Python suites share: commands, waits and assertions.

A suite's shell script starts its cluster with scriptkit.sh, which also puts this file on PYTHONPATH.
"""

import shlex
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


class Failure(Exception):
    """A command, an assertion or a wait has failed."""


def require(condition, message):
    if not condition:
        raise Failure(message)


def run(*command, codes=(0,), timeout=900, stdin="", **options):
    """Runs a command that must exit with one of the codes, and returns its stdout."""
    line = shlex.join(map(str, command))
    try:
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout, **options)
    except subprocess.TimeoutExpired:
        raise Failure(f"still runs after {timeout} s: {line}") from None
    require(result.returncode in codes, f"exit code {result.returncode}: {line}\n{result.stdout}{result.stderr}")
    return result.stdout.strip()


def wait_for(what, look, accept=bool, *, seconds=90, pause=0.2):
    """Calls `look` until `accept` is true for its result, and returns that result.

    At the deadline, the Failure shows the last result. An exception from `look` ends the wait at once.
    """
    start = time.monotonic()
    next_report = 30
    while not accept(state := look()):
        waited = time.monotonic() - start
        require(waited < seconds, f"waited {seconds} s for {what}; last state: {state}")
        if waited > next_report:
            print(time.strftime("%T"), f"  waiting for {what}: {state!s:.400}", file=sys.stderr)
            next_report += 60
        time.sleep(pause)
    return state


def eventually(seconds, check, *arguments):
    """Repeats the check until it raises no Failure, and returns its result."""

    def attempt():
        try:
            return check(*arguments)
        except Failure as failure:
            return failure

    return wait_for(check.__name__, attempt, lambda it: not isinstance(it, Failure), seconds=seconds, pause=1)
