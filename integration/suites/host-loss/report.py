"""Reports progress and failed checks."""

import time
from contextlib import contextmanager

from scriptkit import Failure


@contextmanager
def recorded(failures):
    """Appends the block's Failure to the list, so that the later checks still run."""
    try:
        yield
    except Failure as failure:
        log(f"  FAILED: {failure}")
        failures.append(failure)


def log(text):
    print(time.strftime("%T"), text)
