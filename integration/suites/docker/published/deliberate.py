"""Reads the table of deliberate differences from the reference. A comment names each row, as in `<!-- replicas -->`."""

import re

from scriptkit import ROOT, require

PAGE = "docs/reference/compose.md"
HEADING = "\n## Differences from Compose\n"
# The rows with this prefix belong to env_files.py, and all others to the sequences.
ENV_FILES = "env-"


def rows():
    section = (ROOT / PAGE).read_text().split(HEADING)[1].split("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("| ")][1:]
    names = [re.search(r"<!-- ([a-z-]+) -->", line) for line in lines]
    require(all(names), f"a deliberate difference in {PAGE} has no name")
    return {name[1] for name in names}


def require_examples(listed, examples):
    """A test may allow only what the reference says, and the reference may say only what a test shows."""
    require(listed <= examples, f"no example shows these differences of {PAGE}: {sorted(listed - examples)}")
    require(examples <= listed, f"{PAGE} lacks these differences: {sorted(examples - listed)}")
