"""A project as a script describes it, and the edits that change it."""

import copy
import json
from dataclasses import dataclass

from images import REGISTRY

HEALTH_CHECK = {"interval": "1m", "start_period": "1m", "start_interval": "500ms", "timeout": "30s"}


@dataclass
class Mount:
    source: str
    target: str
    is_read_only: bool

    @staticmethod
    def parse(text):
        parts = text.split(":")
        return Mount("", text, False) if len(parts) == 1 else Mount(parts[0], parts[1], parts[2:] == ["ro"])

    def is_bind(self):
        return self.source.startswith("./")


class Service(dict):
    """The keys of a service. `image` is only a tag, and `job` marks a service that exits."""

    def mounts(self):
        return [Mount.parse(it) for it in self.get("volumes", [])]

    def data(self):
        return [it for it in self.mounts() if not it.is_read_only]

    def primary(self):
        return self.get("network_mode", "").removeprefix("service:")

    def dependencies(self):
        implied = {self.primary(): {"condition": "service_started"}} if self.primary() else {}
        return implied | self.get("depends_on", {})

    def aliases(self):
        networks = self.get("networks")
        return [alias for it in networks.values() for alias in it["aliases"]] if isinstance(networks, dict) else []

    def replicas(self):
        return self.get("deploy", {}).get("replicas")


class Project:
    def __init__(self):
        self.services = {}
        self.files = {}
        # How often each path was replaced.
        self.generations = {}
        # Every name and alias that a service has had.
        self.names = set()

    def edit(self, verb, subject, rest):
        """Applies a step that changes no more than the project. README.md lists the verbs."""
        match verb:
            case "add":
                self.services[subject] = Service(json.loads(rest or "{}"))
            case "remove":
                del self.services[subject]
                for service in self.services.values():
                    service.get("depends_on", {}).pop(subject, None)
            case "rename":
                self.rename(subject, rest)
            case "set" | "unset":
                *path, key = subject.split(".")
                parent = self.services
                for part in path:
                    parent = parent.setdefault(part, {})
                if verb == "set":
                    parent[key] = json.loads(rest)
                else:
                    del parent[key]
            case "write":
                self.files[subject] = rest
            case "delete":
                del self.files[subject]
            case "replace":
                self.generations[subject] = self.generations.get(subject, 0) + 1
        for name, service in self.services.items():
            self.names |= {name, *service.aliases()}

    def rename(self, old, new):
        self.services[new] = self.services.pop(old)
        for service in self.services.values():
            if old in service.get("depends_on", {}):
                service["depends_on"][new] = service["depends_on"].pop(old)
            if service.primary() == old:
                service["network_mode"] = f"service:{new}"

    def below(self, source):
        """The files at or below the source of a bind mount."""
        path = source.removeprefix("./")
        return {name: text for name, text in self.files.items() if f"{name}/".startswith(f"{path}/")}

    def with_dependencies(self, names, follows=lambda _: True):
        found = set(names)
        while added := {it for name in found for it in self.services[name].dependencies() if follows(it)} - found:
            found |= added
        return found


def compose_file(name, services, journal):
    """Adds what all services have in common, and declares what they use."""
    file = {"name": name, "services": {}, "volumes": {}, "networks": {}, "secrets": {}, "configs": {}}
    for key, service in services.items():
        written = file["services"][key] = copy.deepcopy(dict(service))
        role = "job" if written.pop("job", False) else "sidecar" if service.primary() else "server"
        written["command"] = [key, role]
        written.setdefault("volumes", []).append(f"{journal}:/test:ro")
        # Swarm's default of 5 s would take most of the test's time.
        written.setdefault("deploy", {})["update_config"] = {"monitor": "2s"}
        if "build" not in service:
            written["image"] = f"{REGISTRY}/{name}:{service.get('image', 'latest')}"
        if role != "job":
            written.setdefault("restart", "unless-stopped")
            written["healthcheck"] = {"test": ["CMD", "/bin/busybox", "test", "-e", f"/dev/shm/ready-{key}"], **HEALTH_CHECK}
        file["volumes"] |= {it.source: {} for it in service.mounts() if it.source and not it.is_bind()}
        file["networks"] |= {it: {} for it in service.get("networks", [])}
        for kind in ("secrets", "configs"):
            written[kind] = [{"source": it.replace("/", "-"), "target": target(kind, it)} for it in service.get(kind, [])]
            file[kind] |= {it.replace("/", "-"): {"file": f"./{it}"} for it in service.get(kind, [])}
    return json.dumps(file, indent=2)


def target(kind, path):
    return ("/run/secrets/" if kind == "secrets" else "/files/") + path.split("/")[-1]
