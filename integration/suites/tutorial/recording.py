"""usage: recording.py FILE

Types the commands of SCENES into a terminal, on the hosts that `test --record FILE` has prepared, and draws the screen as an
animated SVG. It replays the output of each command in a few seconds, and highlights the line with its result.
"""

import errno
import os
import pty
import re
import subprocess
import sys
import termios
from pathlib import Path
from typing import NamedTuple

import pyte
from animation import Frame, Span, draw
from page import COMMAND_TIMEOUT, Shell
from scriptkit import require

COLUMNS = 104
ROWS = 18
# Seconds in the animation.
PER_WORD = 0.09
PER_SCREEN = 0.3
AFTER_COMMAND = 1.4
AFTER_SCENE = 2.5
# The most screens that show one command's output.
SCREENS = 8


class Step(NamedTuple):
    command: str
    # What the output must contain. Its last line with this text is highlighted.
    expected: str = ""
    # An unseen command that runs first.
    before: str = ":"


COPY_APPLICATION = """
    cp -R docs/examples/notes ~/notes && cd ~/notes &&
    printf '%s\\n' SITE=notes.example.com DB_PASSWORD=$(openssl rand -hex 16) >.env
"""
CONFIGURE_CLUSTER = """
    adapt_cluster &&
    echo RESTIC_PASSWORD=$(openssl rand -hex 32) | swarm secret create backup-env - &&
    swarm update --backup-repository /mnt/backups --backup-secret backup-env
"""
SERVES = "eventually all_serve notes.example.com"
SCENES = {
    "1. Three hosts, a compose file and HTTPS": [
        Step(
            "swarm node add --acme-email ops@example.com ssh://root@m1 ssh://root@m2 ssh://root@m3",
            "3 nodes checked",
            before=COPY_APPLICATION,
        ),
        Step("swarm up", "https://notes.example.com", before=CONFIGURE_CLUSTER),
        Step('curl -d note="buy milk" https://notes.example.com', "saved", before=SERVES),
    ],
    "2. A broken release rolls back": [
        Step('echo "import markdown" >>app.py', before="note_is_saved"),
        Step("swarm up --build", "was rolled back"),
        Step("curl https://notes.example.com", "buy milk"),
    ],
    "3. Drop a table, and get it back": [
        Step("swarm exec db psql -U notes -c 'DROP TABLE notes'", "DROP TABLE", before="eventually history_has_note; sleep 60"),
        Step('swarm stack restore notes --at "1 minute ago" --yes', "is restored"),
        Step("curl https://notes.example.com", "buy milk", before=SERVES),
    ],
}


def run_in_terminal(command, env):
    """Yields the output of a command, as it arrives."""
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(ours, (ROWS, COLUMNS))
    env = {name: value for name, value in env.items() if name not in ("NO_COLOR", "CI")} | {"TERM": "xterm"}
    line = ["timeout", "--foreground", str(COMMAND_TIMEOUT), "bash", "-c", command]
    with subprocess.Popen(line, cwd=env["PWD"], env=env, stdin=theirs, stdout=theirs, stderr=theirs):
        os.close(theirs)
        try:
            while chunk := os.read(ours, 65536):
                yield chunk
        except OSError as error:
            # Linux reports the end of a terminal's output this way.
            if error.errno != errno.EIO:
                raise
        finally:
            os.close(ours)


class Terminal:
    """An emulated screen, and the frames that were taken of it."""

    def __init__(self):
        self.screen = pyte.Screen(COLUMNS, ROWS)
        self.stream = pyte.ByteStream(self.screen)
        self.title = ""
        self.frames = []

    def lines(self):
        rows = ([self.screen.buffer[y][x] for x in range(COLUMNS)] for y in range(ROWS))
        return tuple(Span.merge(Span(cell.data, cell.fg, cell.bold) for cell in row) for row in rows)

    def show(self, text, seconds):
        self.stream.feed(text.encode())
        self.frames.append(Frame(self.title, self.lines(), seconds))

    def highlight(self, text):
        row = self.screen.buffer[max(y for y, line in enumerate(self.screen.display) if text in line)]
        for x in row:
            row[x] = row[x]._replace(fg="brown")

    def play(self, step, shell):
        shell.output(step.before)
        self.show("\x1b[32m$\x1b[0m ", 4 * PER_WORD)
        for word in re.findall(r"\S+ *", step.command):
            self.show(f"\x1b[1m{word}\x1b[0m", PER_WORD)
        self.show("\r\n", PER_SCREEN)

        output = b""
        screens = []
        for chunk in run_in_terminal(step.command, shell.env):
            output += chunk
            self.stream.feed(chunk)
            # In the middle of a line, a table of progress is only half drawn.
            if chunk.endswith(b"\n"):
                screens.append(self.lines())
        print(f"$ {step.command}\n{output.decode()}", flush=True)
        require(step.expected in output.decode(), f"`{step.command}` did not print: {step.expected}")
        screens = list(dict.fromkeys(screens))
        self.frames += [Frame(self.title, lines, PER_SCREEN) for lines in screens[:: len(screens) // SCREENS + 1]]
        if step.expected:
            self.highlight(step.expected)
            self.show("", AFTER_COMMAND)


def main():
    shell = Shell()
    terminal = Terminal()
    for title, steps in SCENES.items():
        terminal.screen.reset()
        terminal.title = title
        for step in steps:
            terminal.play(step, shell)
        terminal.show("", AFTER_SCENE)
    Path(sys.argv[1]).write_text(draw(terminal.frames, COLUMNS, ROWS, "a real run on a test cluster, sped up"))


if __name__ == "__main__":
    main()
