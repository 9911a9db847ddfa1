"""usage: page.py PAGE [--write]

Runs the commands of a page such as docs/tutorial.md, and compares their output with it. With --write, records it there.

A block `console` has commands, as `$ COMMAND`, each followed by its output. `...` stands for omitted lines.
A comment in the line above a block has settings for its commands, separated by semicolons:

  <!-- test: exit 1 -->           the expected exit code
  <!-- test: show REGEX -->       record only the lines that match; the others depend on timing, or are too many
  <!-- test: until REGEX -->      the commands only read, so repeat each until its output matches, with any exit code
  <!-- test: before COMMAND -->   what the reader does by hand, or only the test needs; see the functions of the page's suite
  <!-- test: from PAGE -->        the block is an excerpt of that page, whose test runs it
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from itertools import groupby

from scriptkit import ROOT, require, wait_for

EXAMPLE = "docs/examples/notes/compose.yaml"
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
            require(code == exit_code, f"exit code {code}, expected {exit_code}:\n{text}")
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


def check_excerpt(block, source):
    tested = [step for other in BLOCK.finditer((ROOT / source).read_text()) for step in steps(other[2])]
    for command, shown in steps(block):
        if not any(command == other and not missing(shown, output) for other, output in tested):
            yield f"{source} does not have `{command}` with this output"


def run_block(block, shell, write, errors):
    """Returns the block with the output of this run."""
    settings = dict(setting.strip().partition(" ")[::2] for setting in (block[1] or "").split(";"))
    if settings.keys() - {"", "exit", "show", "until", "before", "from"}:
        sys.exit(f"unknown setting: {block[1]}")
    if "from" in settings:
        errors += check_excerpt(block[2], settings["from"])
        return block[0]
    if "before" in settings:
        shell.output(settings["before"])
    recorded = []
    for command, shown in steps(block[2]):
        printed = shell.output(command, int(settings.get("exit", 0)), settings.get("until", ""))
        recorded += [f"$ {command}", *shortened(printed, settings.get("show", ""))]
        if not write:
            errors += [f"`{command}` did not print: {line}" for line in missing(shown, printed)]
            if "show" not in settings:
                errors += [f"`{command}` also printed: {line}" for line in missing(printed, shown)]
    return block.string[block.start():block.start(2)] + "\n".join([*recorded, "```"])


def check_compose_files(text):
    """A block `yaml` is the example's compose file, with or without the labels of its volume.

    A comment `test:` above a block says that the page's suite uses it instead.
    """
    _comment, _, whole = (ROOT / EXAMPLE).read_text().partition("\n\n")
    short = re.sub(r"^    labels:\n(      .*\n)+", "", whole, flags=re.MULTILINE)
    for shown in re.findall(r"(?<!-->\n)^```yaml\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        if shown not in (whole, short):
            yield f"the compose file differs from {EXAMPLE}"


def main():
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["--write"]):
        sys.exit(__doc__)
    name = sys.argv[1]
    write = "--write" in sys.argv
    text = (ROOT / name).read_text()
    shell = Shell()
    errors = list(check_compose_files(text))
    recorded, blocks = BLOCK.subn(lambda block: run_block(block, shell, write, errors), text)
    if not blocks:
        errors.append("no commands found")
    if write:
        (ROOT / name).write_text(recorded)
    sys.exit("\n".join(f"{name}: {error}" for error in errors) or None)


if __name__ == "__main__":
    main()
