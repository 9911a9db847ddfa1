"""usage: sequences [--show] [SCRIPT...]

Plays the scripts. Without one, it plays those in fixed/ and deliberate/, and then random ones. See README.md.
"""

import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from textwrap import indent

import deliberate
from generate import generate
from play import Player

HERE = Path(__file__).parent
FIRST_SEED = int(os.environ.get("SEQUENCES_SEED") or random.randrange(10**9))
SEEDS = int(os.environ.get("SEQUENCES", "2"))
COMMANDS = 8
# Projects at a time. They mostly wait.
WIDTH = 4
ROWS = {it for it in deliberate.rows() if not it.startswith(deliberate.ENV_FILES)}


@dataclass
class Case:
    name: str
    steps: list
    rows: set
    # The differences after the last step.
    expected: list = field(default_factory=list)


def cases_of(path):
    """A script that states differences must have exactly these there without the rule of its name, and none with it."""
    lines = [it for it in path.read_text().splitlines() if it and not it.startswith("#")]
    has_rule = "no rule" not in lines
    lines = [it for it in lines if it != "no rule"]
    expected = [it.removeprefix("differs ") for it in lines if it.startswith("differs ")]
    steps = [it for it in lines if not it.startswith("differs ")]
    if expected:
        before = steps[: lines.index(f"differs {expected[0]}")]
        yield Case(f"{path.stem}-differs", before, ROWS - {path.stem}, expected)
    if has_rule:
        yield Case(path.stem, steps, ROWS)


def check(case):
    start = time.monotonic()
    player = Player(case.name, case.rows)
    found = player.play(case.steps)
    has_passed = found == case.expected and player.played == case.steps
    report = f"{case.name}: {'as expected' if has_passed else 'DIFFERENT'} ({time.monotonic() - start:.0f} s)\n"
    if "--show" in sys.argv:
        report += indent(player.transcript, "    ")
    if not has_passed:
        sections = {
            "the script up to the difference": "\n".join(player.played),
            "differences, with the number of processes that report each": "\n".join(found) or "none",
            "expected differences": "\n".join(case.expected),
            "output of the last step": player.output.strip(),
        }
        report += "".join(f"  {title}:\n{indent(text, '    ')}\n" for title, text in sections.items() if text)
    print(report, end="")
    return has_passed


def main():
    examples = sorted(HERE.glob("deliberate/*.txt"))
    deliberate.require_examples(ROWS, {it.stem for it in examples})
    named = [Path(it) for it in sys.argv[1:] if it != "--show"]
    cases = [case for path in named or [*sorted(HERE.glob("fixed/*.txt")), *examples] for case in cases_of(path)]
    if not named:
        cases += [Case(f"seed-{it}", generate(it, COMMANDS), ROWS) for it in range(FIRST_SEED, FIRST_SEED + SEEDS)]
    with ThreadPoolExecutor(WIDTH) as pool:
        results = list(pool.map(check, cases))
    print(f"{sum(results)} of {len(results)} sequences ran as expected")
    return all(results)


sys.exit(not main())
