"""Runs the commands of docs/tutorial.md, and compares their output with the page. With --write, records it there.

A block `console` has commands, as `$ COMMAND`, each followed by its output. `...` stands for omitted lines.
A comment in the line above a block has settings for its commands, separated by semicolons:

  <!-- test: exit 1 -->           the expected exit code
  <!-- test: show REGEX -->       record only the lines that match; the others depend on timing, or are too many
  <!-- test: until REGEX -->      the commands only read, so repeat each until its output matches, with any exit code
  <!-- test: before COMMAND -->   what the reader does by hand, or only the test needs; see the functions in `test`

README's compose file must be that of the example, and its blocks `console` must be excerpts of the tutorial.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from itertools import groupby

from scriptkit import ROOT, require, wait_for

TUTORIAL = ROOT / "docs/tutorial.md"
BLOCK = re.compile(r"^(?:<!-- test: ([^\n]*) -->\n)?```console\n(.*?)^```", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)
OMITTED = "..."
# Seconds for one command with its retries. Only a failing test waits that long.
COMMAND_TIMEOUT = 600
# Parts of the output that differ between runs: ids, commits, addresses, nodes, tasks, dates, durations and sizes.
VARIABLE = re.compile(
    r"""\b[0-9a-z]{25}\b | \b[0-9a-z]{12}\b | \b[0-9a-f]{7,8}\b | \b\d+(\.\d+){3}\b | \bm[123]\b | (?<=[a-z]\.)\d\b
    | \d{4}-\d\d-\d\d\ [\d:]+ | ([Ll]ess\ than\ a|[Aa]bout\ an?|\d+)\ (second|minute|hour)s? | \b[\d.]+(m?s|[kM]?B)\b""",
    re.VERBOSE,
)


class Shell:
    """The reader's terminal. It keeps its folder and its variables from one command to the next."""

    def __init__(self):
        self.env = os.environ | {"PWD": str(ROOT)}

    def run(self, command):
        with tempfile.NamedTemporaryFile("r") as saved:
            script = f"set -a -o pipefail; trap 'env -0 >{saved.name}' EXIT\n{command}"
            done = subprocess.run(
                ["timeout", str(COMMAND_TIMEOUT), "bash", "-c", script],
                cwd=self.env["PWD"], env=self.env | {"SHLVL": "1"}, text=True,
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            )
            self.env = dict(entry.split("=", 1) for entry in saved.read().split("\0") if entry) or self.env
        return done.returncode, done.stdout

    def output(self, command, exit_code=0, until=""):
        """The lines that a command prints. Ends the test if the command has another result."""
        print(f"$ {command}", flush=True)
        started = time.monotonic()
        if until:
            matches = re.compile(until).search
            text = wait_for(f"`{until}`", lambda: self.run(command)[1], matches, seconds=COMMAND_TIMEOUT, pause=1)
        else:
            code, text = self.run(command)
            require(code == exit_code, f"docs/tutorial.md: exit code {code}, expected {exit_code}:\n{text}")
        print(f"{text}[{time.monotonic() - started:.0f} s]", flush=True)
        return [line.rstrip() for line in text.splitlines()]


def steps(block):
    """The commands of a block, each with the lines of its output."""
    parts = COMMAND.split(block)
    if parts[0]:
        sys.exit(f"a block `console` must begin with a command:\n{block}")
    return [(command, output.splitlines()) for command, output in zip(parts[1::2], parts[2::2])]


def missing(shown, printed):
    """The shown lines that were not printed. The order of lines does not count."""
    left, lacking = [VARIABLE.sub("*", line).split() for line in printed], []
    for line in shown:
        if (words := VARIABLE.sub("*", line).split()) in left:
            left.remove(words)
        elif line != OMITTED:
            lacking.append(line)
    return lacking


def shortened(lines, pattern):
    """Keeps the lines that match, each only once: a table of progress may repeat a row."""
    return [line for line, _ in groupby(line if re.search(pattern, line) else OMITTED for line in dict.fromkeys(lines))]


def run_block(block, shell, write, errors):
    """Returns the block with the output of this run."""
    settings = dict(setting.strip().partition(" ")[::2] for setting in (block[1] or "").split(";"))
    if settings.keys() - {"", "exit", "show", "until", "before"}:
        sys.exit(f"docs/tutorial.md: unknown setting: {block[1]}")
    if "before" in settings:
        shell.output(settings["before"])
    recorded = []
    for command, shown in steps(block[2]):
        printed = shell.output(command, int(settings.get("exit", 0)), settings.get("until", ""))
        recorded += [f"$ {command}", *shortened(printed, settings.get("show", ""))]
        if not write:
            errors += [f"docs/tutorial.md: `{command}` did not print: {line}" for line in missing(shown, printed)]
            if "show" not in settings:
                errors += [f"docs/tutorial.md: `{command}` also printed: {line}" for line in missing(printed, shown)]
    return block.string[block.start():block.start(2)] + "\n".join([*recorded, "```"])


def check_copies(tutorial):
    readme = (ROOT / "README.md").read_text()
    _comment, _, compose = (ROOT / "docs/examples/notes/compose.yaml").read_text().partition("\n\n")
    for name, page in (("README.md", readme), ("docs/tutorial.md", tutorial)):
        if f"```yaml\n{compose}```" not in page:
            yield f"{name}: the compose file differs from docs/examples/notes/compose.yaml"
        if not BLOCK.search(page):
            yield f"{name}: no commands found"
    tested = [step for block in BLOCK.finditer(tutorial) for step in steps(block[2])]
    for block in BLOCK.finditer(readme):
        for command, shown in steps(block[2]):
            if not any(command == other and not missing(shown, output) for other, output in tested):
                yield f"README.md: the tutorial does not have `{command}` with this output"


def main():
    write, shell, errors = "--write" in sys.argv, Shell(), []
    recorded = BLOCK.sub(lambda block: run_block(block, shell, write, errors), TUTORIAL.read_text())
    if write:
        TUTORIAL.write_text(recorded)
    errors += check_copies(TUTORIAL.read_text())
    sys.exit("\n".join(errors) or None)


if __name__ == "__main__":
    main()
