"""Runs programs, and waits for conditions."""

import shlex
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


class Failure(Exception):
    """A command or a check has failed."""


def require(condition, message):
    if not condition:
        raise Failure(message)


@contextmanager
def recorded(failures):
    """Appends the block's Failure to the list, so that the later checks still run."""
    try:
        yield
    except Failure as failure:
        log(f"  FAILED: {failure}")
        failures.append(failure)


def run(*command, codes=(0,), timeout=900, stdin="", **options):
    """Returns the standard output."""
    line = shlex.join(map(str, command))
    try:
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout, **options)
    except subprocess.TimeoutExpired:
        raise Failure(f"no end after {timeout} s: {line}") from None
    require(result.returncode in codes, f"exit code {result.returncode}: {line}\n{result.stdout}{result.stderr}")
    return result.stdout.strip()


def eventually(seconds, check, *arguments):
    """Repeats the check until it raises no Failure, and returns its result."""
    deadline, next_report = time.monotonic() + seconds, time.monotonic() + 30
    while True:
        try:
            return check(*arguments)
        except Failure as failure:
            if time.monotonic() > deadline:
                raise Failure(f"after {seconds} s: {failure}") from None
            if time.monotonic() > next_report:
                log(f"  waiting: {failure!s:.400}")
                next_report += 60
        time.sleep(1)


def log(text):
    print(time.strftime("%T"), text)
