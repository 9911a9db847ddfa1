"""usage: compare.py [--show] FOLDER...

Runs each folder's project by `docker compose up` and by `swarm up`, with a stand-in for every image, and
compares the facts of each service's container. Each line of a file `expected` in the folder is `SERVICE: PATTERN`
or `SERVICE! PATTERN`: under both programs, a fact of the service matches the pattern, or none does.
"""

import io
import json
import os
import re
import resource
import subprocess
import sys
import tarfile
import time
from pathlib import Path

from facts import CGROUP_FILES, facts_of, names_that_resolve
from scriptkit import Failure, wait_for

SWARM = os.environ["SWARM"]
NAMES = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]
OVERRIDE = Path("/run/test/stand-in.yaml")
TOOLS = "sh awk cat find md5sum mkdir nslookup readlink sed sleep stat timeout tr".split()
# Seconds for one command, and for all containers of a project to report.
TIMEOUT = 180


def run(*words, data=None, check=True):
    try:
        ran = subprocess.run(words, input=data, capture_output=True, timeout=TIMEOUT)
    except subprocess.TimeoutExpired:
        raise Failure(f"{' '.join(words)}: no end within {TIMEOUT} s") from None
    if check and ran.returncode:
        raise Failure(f"{' '.join(words)}: {ran.stderr.decode()[-600:].strip()}")
    return ran.stdout.decode(errors="replace")


def programs(services):
    """The paths of the programs that the services start."""
    first = {"/bin/sh", "/bin/bash", "/usr/bin/env", "image-entry", "image-command"}
    for service in services.values():
        test = (service.get("healthcheck") or {}).get("test") or []
        command = service.get("command") if service.get("entrypoint") in ([], [""]) else []
        for words in (service.get("entrypoint"), command, test[1:] if test[:1] == ["CMD"] else []):
            word = (words or [""])[0]
            folder = (service.get("working_dir") or "/") if "/" in word else "/bin"
            first.update([os.path.join(folder, word)] if word else [])
    return {os.path.normpath(os.path.join("/bin", path)).lstrip("/") for path in first}


def make_image(name, services):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:

        def add(path, data=b"", link=None):
            entry = tarfile.TarInfo(path)
            entry.mode, entry.size = 0o755, len(data)
            if link:
                entry.type, entry.linkname = tarfile.SYMTYPE, link
            tar.addfile(entry, io.BytesIO(data))

        add(".stand-in/busybox", Path(os.environ["BUSYBOX"]).read_bytes())
        for tool in TOOLS:
            add(f".stand-in/{tool}", link="busybox")
        for path in programs(services):
            add(path, Path(__file__).with_name("stand-in").read_bytes())
        names = [part for it in services.values() for part in [*it.get("user", "").split(":"), *it.get("group_add", [])]]
        names = sorted({name for name in names if name and name != "root" and not name.isdigit()})
        accounts = [("root", 0), *zip(names, range(2000, 3000))]
        add("etc/passwd", "".join(f"{name}:x:{id}:{id}::/home/{name}:/bin/sh\n" for name, id in accounts).encode())
        add("etc/group", "".join(f"{name}:x:{id}:\n" for name, id in accounts).encode())
    settings = ['ENTRYPOINT ["image-entry"]', 'CMD ["image-command"]', "ENV PATH=/bin"]
    run("docker", "import", *(f"--change={it}" for it in settings), "-", name, data=archive.getvalue())


def lowered_limits(service):
    """The ulimits that this host cannot grant, as in a container without CAP_SYS_RESOURCE, at their highest value."""
    for name, wanted in service.get("ulimits", {}).items():
        soft, hard = (wanted["soft"], wanted["hard"]) if isinstance(wanted, dict) else (wanted, wanted)
        if subprocess.run(["prlimit", f"--{name}={hard}", "true"], capture_output=True).returncode:
            highest = resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))[1]
            yield name, {"soft": highest if soft == -1 else min(soft, highest), "hard": highest}


def write_override(image, services):
    """Replaces the images, tells the stand-in what to do, and shortens the waits for health checks."""
    awaited = {(name, it["condition"]) for service in services.values() for name, it in service.get("depends_on", {}).items()}
    lines = ["services:"]
    for name, service in services.items():
        files = [os.path.join("/run/secrets", it.get("target") or it["source"]) for it in service.get("secrets", [])]
        files += [os.path.join("/", it.get("target") or it["source"]) for it in service.get("configs", [])]
        files += ["/proc/sys/" + key.replace(".", "/") for key in service.get("sysctls", {})]
        variables = {"STAND_IN_FILES": " ".join(files + CGROUP_FILES)}
        binds = [it for it in service.get("volumes", []) if it["type"] == "bind" and it.get("read_only")]
        paths = [it["target"].rstrip("/") for it in binds if Path.cwd() in Path(it["source"]).parents]
        variables["STAND_IN_PATHS"] = " ".join(paths)
        if (name, "service_completed_successfully") in awaited:
            variables["STAND_IN_ENDS"] = "1"
        lines += [f"  {json.dumps(name)}:", f"    image: {image}", f"    environment: {json.dumps(variables)}"]
        lines += [f"    {key}: !reset null" for key in ("build", "pull_policy", "platform") if key in service]
        if limits := dict(lowered_limits(service)):
            lines.append(f"    ulimits: {json.dumps(limits)}")
        if (name, "service_healthy") in awaited:
            check = {"interval": "1s", "timeout": "30s", "start_period": "1ms"}
            if not (service.get("healthcheck") or {}).get("test"):
                check["test"] = ["CMD", "image-entry"]
            lines.append(f"    healthcheck: {json.dumps(check)}")
    OVERRIDE.write_text("\n".join(lines) + "\n")


def collect(project, label):
    """The facts of each service, once its container has reported. `label` selects the project's containers."""
    wanted = {name for name, it in project["services"].items() if it.get("scale", it.get("deploy", {}).get("replicas")) != 0}
    found = {}

    def look():
        ids = run("docker", "ps", "--all", "--quiet", "--filter", f"label={label}={project['name']}").split()
        ids = [id for id in ids if not any(it["Id"].startswith(id) for it, _ in found.values())]
        for container in json.loads(run("docker", "inspect", *ids, check=False) or "[]") if ids else []:
            labels = container["Config"]["Labels"]
            service = labels.get("com.docker.swarm.service.name", "").removeprefix(project["name"] + "_")
            service = service or labels["com.docker.compose.service"]
            is_first = labels.get("com.docker.compose.container-number", "1") == "1"
            if container["State"]["Status"] != "created" and service not in found and is_first:
                report = run("docker", "logs", container["Id"], check=False)
                if "end of report" in report:
                    found[service] = (container, report)
        missing = sorted(wanted - set(found))
        tasks = run(SWARM, "stack", "ps", "--no-trunc", project["name"], check=False) if missing else ""
        if re.search(r"(?m)^.*\b(Rejected|Failed)\b", tasks):
            raise Failure("\n".join(re.findall(r"(?m)^.*\b(?:Rejected|Failed)\b.*", tasks)[:3]))
        return missing and f"no report of {', '.join(missing)}\n{tasks}"

    wait_for("the containers' reports", look, lambda complaint: not complaint, seconds=TIMEOUT)
    facts = {name: facts_of(project["services"][name], *it, run) for name, it in found.items()}
    for name, lines in names_that_resolve(project, {name: it for name, (it, _) in found.items()}, run).items():
        facts[name] |= lines
    return facts


def by_compose(project, files):
    try:
        run("docker", "compose", *files, "up", "--detach")
        return collect(project, "com.docker.compose.project")
    finally:
        run("docker", "compose", *files, "down", "--volumes", "--timeout", "0", check=False)


def by_swarm(project, files):
    def containers(*options):
        return run("docker", "ps", "--quiet", *options, "--filter", f"label=com.docker.stack.namespace={project['name']}")

    try:
        run(SWARM, "up", *files, "--detach", "--resolve-image", "never")
        facts = collect(project, "com.docker.stack.namespace")
        before = containers("--all"), run("docker", "network", "ls", "--quiet")
        run("docker", "compose", *files, "down", "--remove-orphans")
        if before != (containers("--all"), run("docker", "network", "ls", "--quiet")):
            raise Failure("docker compose down has changed the stack")
        return facts
    finally:
        run(SWARM, "stack", "rm", project["name"], check=False)
        wait_for("the stack's removal", lambda: containers("--all"), lambda ids: not ids, seconds=TIMEOUT)


def starts_without_volumes(project, files):
    """Complains unless both programs refuse the project while its external volumes are missing."""
    existing = run("docker", "volume", "ls", "--quiet").split()
    missing = [it["name"] for it in project.get("volumes", {}).values() if it.get("external") and it["name"] not in existing]
    for words in (["docker", "compose", *files, "up"], [SWARM, "up", *files, "--resolve-image", "never"]) if missing else []:
        try:
            run(*words, "--detach")
            yield f"{words[0]} starts without its external volumes"
        except Failure as error:
            if not any(re.search(rf"external volume \"?{re.escape(name)}\b", str(error)) for name in missing):
                yield f"{words[0]} names no missing external volume: {error}"


def unmet(folder, facts):
    """The lines of the file `expected` that these facts do not meet."""
    file = folder / "expected"
    for line in file.read_text().splitlines() if file.exists() else []:
        service, sign, pattern = re.fullmatch(r"(\S+)([:!]) (.*)", line).groups()
        if any(re.fullmatch(pattern, fact) for fact in facts.get(service, [])) != (sign == ":"):
            yield line


def compare(folder, shows):
    """Returns the number of services, and the differences."""
    os.chdir(folder)
    os.environ["PWD"] = str(folder)
    main = next(Path(name) for name in NAMES if Path(name).exists())
    files = [word for path in (main, main.with_suffix(".override" + main.suffix)) if path.exists() for word in ("-f", str(path))]
    project = json.loads(run("docker", "compose", *files, "config", "--format", "json"))
    image = f"stand-in:{project['name']}"
    make_image(image, project["services"])
    write_override(image, project["services"])
    problems, results = list(starts_without_volumes(project, [*files, "-f", str(OVERRIDE)])), {}
    for kind, options in (("volume", []), ("network", ["--driver", "overlay", "--attachable"])):
        for it in project.get(kind + "s", {}).values():
            if it.get("external"):
                run("docker", kind, "create", *options, it["name"], check=False)
    for way, start in (("docker compose", by_compose), ("swarm up", by_swarm)):
        try:
            results[way] = start(project, [*files, "-f", str(OVERRIDE)])
        except Failure as error:
            problems.append(f"{way} fails: {error}")
            continue
        problems += [f"{way} does not meet `{line}`" for line in unmet(folder, results[way])]
        for name in sorted(results[way]) if shows else []:
            print("".join(f"{way}: {name}: {fact}\n" for fact in sorted(results[way][name])), end="")
    if len(results) == 2:
        for way, other in (results, reversed(results)):
            for name, facts in sorted(results[way].items()):
                problems += [f"{name}: only {way}: {fact}" for fact in sorted(facts - results[other].get(name, set()))]
    return len(project["services"]), problems


def main():
    folders = [Path(word) for word in sys.argv[1:] if word != "--show"]
    failures = 0
    for folder in folders:
        start = time.monotonic()
        try:
            count, problems = compare(folder, "--show" in sys.argv)
        except Failure as error:
            count, problems = 0, [str(error)]
        print(f"{folder.name}: {count} services, {'DIFFERENT' if problems else 'the same'} ({time.monotonic() - start:.0f} s)")
        print("".join(f"    {line}\n" for line in problems), end="")
        failures += bool(problems)
    print(f"{len(folders) - failures} of {len(folders)} projects run the same both ways")
    return failures


sys.exit(bool(main()))
