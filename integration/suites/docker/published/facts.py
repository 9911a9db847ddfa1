"""The facts of a container, as lines without the parts that differ between any two containers."""

import ipaddress
import json
import re

# The limits in cgroup v2 and v1.
CGROUP_FILES = [
    f"/sys/fs/cgroup/{name}"
    for name in "memory.max memory.swap.max cpu.max pids.max memory/memory.limit_in_bytes "
    "memory/memory.memsw.limit_in_bytes cpu/cpu.cfs_quota_us pids/pids.max".split()
]
# Labels that say which program has made the container, and from which files.
OWN_LABELS = re.compile(
    r"swarm\.|com\.docker\.(swarm|stack)\.|com\.docker\.compose\.(config-hash|depends_on|image|version|project\.)"
)


def facts_of(service, container, report, run):
    lines = report.replace("\r", "").split("end of report")[0].splitlines()
    files = {line.split()[1] for line in lines if line.startswith("file ")}
    paths = {line.split()[1] for line in lines if line.startswith("path ")}
    facts = {fact for line in lines if (fact := from_inside(line, files, paths))}
    # A folder of the host brings along the mounts below it, also those of other containers.
    volumes = service.get("volumes", [])
    binds = tuple(f"mount {it['target'].rstrip('/')}/" for it in volumes if it["type"] == "bind")
    named = tuple(f"mount {it['target'].rstrip('/')} " for it in volumes)
    facts = {fact for fact in facts if fact.startswith(named) or not fact.startswith(binds)}
    # Swarm limits the processes of every container, and Docker only on request.
    limits = service.get("deploy", {}).get("resources", {}).get("limits", {})
    if (service.get("pids_limit") or limits.get("pids") or 0) <= 0:
        facts = {fact for fact in facts if not re.match(r"file /sys/fs/cgroup/(pids/)?pids\.max ", fact)}
    facts |= from_outside(container, {it.get("published") for it in service.get("ports", [])}, run)
    if hostname := next((line.split()[1] for line in lines if line.startswith("hostname ")), None):
        facts = {re.sub(rf"^hosts \S+ (?=(.* )?{re.escape(hostname)}( |$))", "hosts OWN ", fact) for fact in facts}
    # A container without a host name is called by its id, or by that of the container whose network it has.
    return {re.sub(r"^(hostname |env HOSTNAME=)[0-9a-f]{12}$", r"\1ID", fact) for fact in facts}


def from_inside(line, files, paths):
    kind, _, rest = line.partition(" ")
    if kind == "mount":
        return mount(rest, files, paths)
    if kind == "hosts" and re.search(r" [0-9a-f]{12}$", rest):
        return None
    if kind == "env" and rest.startswith("STAND_IN_"):
        return None
    return line


def mount(line, files, paths):
    """A line of mountinfo. The content of a secret, config or read-only path of the project counts, not how it gets there."""
    own, system = (part.split() for part in line.split(" - "))
    source, target, options = own[3:6]
    if target in files or target == "/run/secrets":
        return None
    if target in {"/", *paths} or target.startswith(("/sys/fs/cgroup", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf")):
        return f"mount {target} {options[:2]}"
    source = re.sub(r".*/volumes/([0-9a-f]{64}|[^/]+\.\d+\.[^/]+)/.*", "anonymous", source)
    source = re.sub(r"/api/[0-9a-z]{25}/", "/api/ID/", source)
    return f"mount {target} from {system[0]}:{source} {options} {system[2] if source == '/' else ''}".strip()


def from_outside(container, named, run):
    """`named` are the published ports whose numbers the file has."""
    config = container["Config"]
    labels = config["Labels"]
    facts = {f"label {key}={value}" for key, value in labels.items() if not OWN_LABELS.match(key)}
    facts |= {f"{key} {json.dumps(config.get(key) or None)}" for key in ("Healthcheck", "StopSignal", "OpenStdin")}
    ports = (container["NetworkSettings"]["Ports"] or {}).items()
    ports = [(it["HostIp"], it["HostPort"], target) for target, bound in ports for it in bound or []]
    if service := labels.get("com.docker.swarm.service.id"):
        mesh = json.loads(run("docker", "service", "inspect", service))[0]["Endpoint"].get("Ports", [])
        mesh = [it for it in mesh if it["PublishMode"] == "ingress"]
        ports += [("0.0.0.0", it["PublishedPort"], f"{it['TargetPort']}/{it['Protocol']}") for it in mesh]
    for address, port, target in ports:
        address = "all" if ipaddress.ip_address(address).is_unspecified else address
        facts.add(f"port {target} at {address}:{port if str(port) in named else 'chosen'}")
    return facts


def names_that_resolve(project, containers, run):
    """Facts about names: one container of each set of networks looks up all, and `docker inspect` each own one."""
    services, names, askers = project["services"], set(), {}
    facts = {name: set() for name in containers}
    awaited = {name for it in services.values() for name, on in it.get("depends_on", {}).items() if "completed" in on["condition"]}
    for name in sorted(containers):
        service = services[name]
        if own := service.get("container_name"):
            found = run("docker", "inspect", "--type", "container", "--format", "{{.Id}}", own, check=False).strip()
            facts[name] |= {f"found as {own}"} if found == containers[name]["Id"] else set()
        if name in awaited or not service.get("networks"):
            continue
        aliases = [alias for it in service["networks"].values() for alias in (it or {}).get("aliases", [])]
        names.update([name, *aliases, *([own] if own else [])])
        if not service.get("dns"):
            askers.setdefault(frozenset(service["networks"]), name)
    script = 'for name; do /.stand-in/nslookup -type=a "$name." 2>&1 | /.stand-in/sed -n "s/^Name:\\s*/resolves /p" & done; wait'
    for name in askers.values():
        answers = run("docker", "exec", containers[name]["Id"], "/.stand-in/sh", "-c", script, "sh", *sorted(names))
        facts[name] |= set(answers.splitlines())
    return facts
