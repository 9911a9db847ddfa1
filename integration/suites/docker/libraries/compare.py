"""usage: compare.py RESULTS LIBRARY...

Prints how many of the tests that Docker passed Swarm passed too, and fails below the aim. Tests that build
an image are reported beside it: Docker builds them without BuildKit. Only the tests that ran on
Swarm count, so that a selection can be compared with an earlier run of all tests.
"""

import json
import sys
from pathlib import Path

AIM_PERCENT = 98


def read(engine, library):
    files = Path(sys.argv[1], engine, library).glob("*/tests.jsonl")
    lines = (json.loads(line) for file in files for line in file.open())
    return {test: facts for test, *facts in lines}


# Whether each test passed on Swarm, by whether it builds.
results = {False: [], True: []}
for library in sys.argv[2:]:
    docker, swarm = read("docker", library), read("swarm", library)
    if not swarm.keys() <= docker.keys():
        sys.exit(f"{library}: some tests have not run on Docker: run again without --reuse")
    counted = sorted(test for test in swarm if docker[test][0] == "passed")
    failed = [test for test in counted if swarm[test][0] != "passed"]
    print(
        f"{library}: {len(swarm)} tests, {len(counted)} passed on Docker, "
        f"{len(counted) - len(failed)} of these on Swarm"
    )
    for test in failed:
        print(f"  {test.split('/')[-1]}\n      {swarm[test][1][:300]}")
    for test in counted:
        results[docker[test][2]].append(test not in failed)

if not results[False] + results[True]:
    sys.exit("no test passed on Docker")
print(f"Of the tests that build, Swarm passed {sum(results[True])} of {len(results[True])}")
passed, wanted = sum(results[False]), len(results[False])
print(f"Of the others, Swarm passed {passed} of {wanted}: {100 * passed / max(wanted, 1):.1f} %; the aim is {AIM_PERCENT} %")
sys.exit(100 * passed < AIM_PERCENT * wanted)
