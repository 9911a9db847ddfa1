"""Makes Compose do what Swarm does on purpose. Each rule has a row in the reference, and an example in deliberate/.

A rule hides no difference. It changes Compose's file or command as the row says, and all facts must then be equal.
"""

import copy
import hashlib
import json
from collections import Counter

from images import REGISTRY


def fingerprint(value):
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:12]


def subset(services, names):
    """These services, without their dependencies on others."""
    kept = {name: copy.deepcopy(services[name]) for name in names}
    for service in kept.values():
        service["depends_on"] = {name: it for name, it in service.get("depends_on", {}).items() if name in kept}
    return kept


class Rules:
    def __init__(self, rows, project, compose):
        self.rows = rows
        self.project = project
        self.compose = compose
        # The services as Compose last got them.
        self.deployed = {}
        # The names in the file at the last `up`.
        self.written = set()
        self.stopped = set()
        self.replicas = {}
        # The tag that last ran on each volume and host folder.
        self.tags = {}

    def command(self, verb, words):
        """Prepares Compose's folder for the command, and returns the arguments."""
        if verb == "up":
            return self.up(words)
        if verb == "scale":
            self.replicas |= {name: int(count) for name, count in (it.split("=") for it in words)}
        if verb == "down":
            if self.deployed and "orphans" in self.rows:
                # Compose stops only the services of its file in order.
                self.compose.write_services(subset(self.deployed, self.deployed))
            self.deployed = {}
            self.replicas = {}
            self.stopped = set()
            options = {"orphans": "--remove-orphans", "forgotten-builds": "--rmi=local"}
            return [option for row, option in options.items() if row in self.rows]
        known = {name: it for name, it in self.deployed.items() if name in self.written or "orphans" in self.rows}
        if verb == "stop":
            self.stopped = set(known)
        if verb == "start":
            self.stopped = set()
            known = self.startable(known)
        self.compose.write_services(subset(known, known))
        return words

    def startable(self, services):
        """Compose starts what its file has. It must not see the services with nothing to start."""
        skipped = {name for name, it in services.items() if it.get("job") and "start-jobs" in self.rows}
        skipped |= {name for name in services if self.replicas[name] == 0}
        return subset(services, services.keys() - skipped)

    def up(self, words):
        options = [it for it in words if it.startswith("-")]
        named = [it for it in words if it not in options]
        chosen = self.project.with_dependencies(named or self.project.services)
        if named and "named-services" in self.rows:
            chosen = self.project.with_dependencies(named, lambda it: it not in self.deployed)
            words = [*options, "--no-deps", *sorted(chosen)]
        sidecars = self.unnamed_sidecars(chosen) if named and "unnamed-sidecars" in self.rows else {}
        self.stopped -= chosen
        self.written = set(self.project.services)
        services = {name: self.rewrite(name, copy.deepcopy(it)) for name, it in self.project.services.items()}
        self.compose.write_services(services | sidecars)
        if "forgotten-tags" in self.rows:
            self.pull_forgotten_tags([services[name] for name in chosen])
        for name in chosen:
            self.deployed[name] = services[name]
            self.replicas[name] = services[name].replicas()
            self.tags |= {it.source: services[name].get("image", "latest") for it in services[name].data()}
        if "--remove-orphans" in options:
            self.deployed = {name: it for name, it in self.deployed.items() if name in services}
            self.replicas = {name: it for name, it in self.replicas.items() if name in services}
        return [*words, *sidecars]

    def unnamed_sidecars(self, chosen):
        """The running sidecars of these services, as they were deployed. Compose recreates each only with its primary."""
        known = subset(self.deployed, self.deployed.keys() & self.project.services.keys())
        return {name: it for name, it in known.items() if it.primary() in chosen and name not in chosen | self.stopped}

    def rewrite(self, name, service):
        for row, rule in REWRITES.items():
            if row in self.rows:
                rule(self, name, service)
        return service

    def copy_of(self, source):
        """A path with the present contents of the source, which later edits don't change."""
        files = self.project.below(source)
        folder = f"copies/{fingerprint(files)}"
        for path, text in files.items():
            self.compose.write(f"{folder}/{path}", text)
        return f"{folder}/{source.removeprefix('./')}"

    def bundle_files(self, name, service):
        if service.get("labels", {}).get("swarm.bind.live") == "true":
            return
        written = {it.source for other in self.project.services.values() for it in other.data()}
        placeholders = self.deployed.get(name, {}).get("x-placeholders", [])
        for index, mount in enumerate(service.mounts()):
            if not mount.is_bind() or mount.source in written:
                continue
            if mount.source in placeholders or all(it.endswith("/.gitkeep") for it in self.project.below(mount.source)):
                service.setdefault("x-placeholders", []).append(mount.source)
            else:
                service["volumes"][index] = f"./{self.copy_of(mount.source)}:{mount.target}:ro"

    def rotate_secrets(self, _name, service):
        for kind in {"secrets", "configs"} & set(service):
            service[kind] = [self.copy_of(it) for it in service[kind]]

    def follow_replaced_paths(self, _name, service):
        for mount in service.mounts():
            if generation := self.project.generations.get(mount.source.removeprefix("./")):
                service.setdefault("labels", {})[f"generation.{mount.target}"] = str(generation)

    def name_anonymous_volumes(self, name, service):
        for index, mount in enumerate(service.mounts()):
            if not mount.source:
                service["volumes"][index] = f"{name}{mount.target.replace('/', '-')}:{mount.target}"

    def keep_replicas(self, name, service):
        if service.replicas() is None and self.replicas.get(name) is not None:
            service.setdefault("deploy", {})["replicas"] = self.replicas[name]

    def merge_restart_policies(self, _name, service):
        if service.get("restart") == "always":
            service["restart"] = "unless-stopped"

    def pull_forgotten_tags(self, services):
        known = {it.get("image", "latest") for it in self.deployed.values()}
        for service in services:
            tag = service.get("image", "latest")
            is_known = tag in known or any(self.tags.get(it.source) == tag for it in service.data())
            if "build" not in service and not is_known and not tag.startswith("local"):
                self.compose.docker("pull", f"{REGISTRY}/{self.compose.project}:{tag}")

    def amend(self, facts):
        absent = tuple(fact for row, fact in ABSENT_FACTS.items() if row in self.rows)
        return Counter({it: count for it, count in facts.items() if not it.endswith(absent)})


# In this order: a bundled path no longer counts as replaced.
REWRITES = {
    "bundled-files": Rules.bundle_files,
    "secrets": Rules.rotate_secrets,
    "replaced-paths": Rules.follow_replaced_paths,
    "anonymous-volumes": Rules.name_anonymous_volumes,
    "replicas": Rules.keep_replicas,
    "restart-always": Rules.merge_restart_policies,
}
# No file or command rids Compose of these facts. Swarm must never have them.
ABSENT_FACTS = {
    "container-files": ": starts in a used container",
    "sidecar-order": ": is stopped before the exit of its primary",
}
