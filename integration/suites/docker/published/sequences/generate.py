"""Draws a script from a seed: a project, and then edits and commands."""

import json
import random

from project import Mount, Project

NAMES = ["db", "cache", "api", "web", "worker", "proxy", "search", "mail", "queue", "admin"]
FILES = {
    ".env": "LEVEL=0", "app.env": "APP_FILE=0", "token": "0", "settings": "0", "site.conf": "0",
    "conf/a": "0", "live/a": "0", "plugins/.gitkeep": "", "src/version": "0",
}
READ_ONLY = ["./conf:/files/conf:ro", "./site.conf:/files/site.conf:ro", "./plugins:/files/plugins:ro"]
RESTART_POLICIES = ["no", "always", "on-failure", "unless-stopped"]


class Generator:
    def __init__(self, seed):
        self.draw = random.Random(seed)
        self.project = Project()
        self.services = self.project.services
        self.steps = []
        self.state = "down"
        self.is_deployed_as_written = False
        # Services with data never have replicas: see the row `two-writers`.
        self.stateful = set()
        # The same row: an orphan must not write to the data of its successor.
        self.must_prune = False
        # The row `shared-content`: the files edited since the last `up` of all services, and who has ever used each path.
        self.edited = set()
        self.users = {}
        # The row `waiting-replicas`: how many replicas of each service may be running.
        self.counts = {}
        # The row `following-sidecar`: the services that no edit since the last `up` of all services can restart.
        self.unchanged = set()
        # Since the last `stop`, no command has started all services. Swarm refuses a sidecar of a stopped primary.
        self.has_stopped_services = False

    def emit(self, verb, subject="", rest=""):
        self.steps.append(f"{verb} {subject} {rest}".strip())
        self.project.edit(verb, subject, rest)
        if verb in ("set", "unset"):
            self.unchanged.discard(subject.split(".")[0])
        elif verb in ("write", "delete", "replace", "load", "push", "remove", "rename"):
            self.unchanged = set()
        if verb in ("write", "delete"):
            self.edited.add(subject.split("/")[0])
        for name, service in self.services.items():
            sources = [it.source.removeprefix("./") for it in service.mounts()]
            for path in sources + service.get("secrets", []) + service.get("configs", []):
                self.users.setdefault(path, set()).add(name)

    def fresh(self):
        """A value that the script doesn't have yet."""
        return str(len(self.steps))

    def chance(self, probability):
        return self.draw.random() < probability

    def pick(self, accepts=lambda name, service: True):
        """A service, or else IndexError, on which another step is drawn."""
        name = self.draw.choice([name for name, it in self.services.items() if accepts(name, it)])
        return name, self.services[name]

    def unused_name(self):
        return self.draw.choice([it for it in NAMES if it not in self.project.names])

    def is_primary(self, name):
        return any(it.primary() == name for it in self.services.values())

    def may_scale(self, name, service):
        return name not in self.stateful and not (service.get("job") or service.primary() or self.is_primary(name))

    def toggle(self, name, key, item):
        items = self.services[name].get(key, [])
        self.emit("set", f"{name}.{key}", json.dumps([it for it in items if it != item] + [item] * (item not in items)))

    # Edits

    def add(self):
        name = self.unused_name()
        service = self.draw.choice([{"image": name}] * 4 + [{"image": "local"}, {"build": "./src"}])
        if self.services and self.chance(0.15):
            primary, _ = self.pick(lambda name, it: name in self.stateful and not it.get("job") and not it.primary())
            service["network_mode"] = f"service:{primary}"
        elif self.chance(0.15):
            service["job"] = True
        elif self.chance(0.2):
            service["restart"] = self.draw.choice(RESTART_POLICIES)
        self.emit("add", name, json.dumps(service))
        if self.chance(0.5):
            self.stateful.add(name)
            self.toggle(name, "volumes", f"{name}:/data/own")

    def remove(self):
        name, _ = self.pick(lambda name, _: len(self.services) > 2 and not self.is_primary(name))
        self.emit("remove", name)
        self.must_prune |= name in self.stateful

    def rename(self):
        old, _ = self.pick()
        new = self.unused_name()
        self.emit("rename", old, new)
        if old in self.stateful:
            self.stateful.add(new)
            self.must_prune = True

    def variable(self):
        name, service = self.pick()
        key = self.draw.choice(["APP_A", "APP_B", "APP_FILE"])
        if key in service.get("environment", {}) and self.chance(0.3):
            self.emit("unset", f"{name}.environment.{key}")
        else:
            self.emit("set", f"{name}.environment.{key}", json.dumps(self.draw.choice([self.fresh(), "${LEVEL}"])))

    def attachment(self):
        name, _ = self.pick()
        self.toggle(name, *self.draw.choice([("env_file", "app.env"), ("secrets", "token"), ("configs", "settings")]))

    def setting(self):
        name, service = self.pick()
        choices = [("labels.note", self.fresh()), ("stop_grace_period", f"{self.fresh()}s"), ("mem_limit", f"1{self.fresh()}m")]
        if not service.get("job"):
            choices.append(("restart", self.draw.choice(RESTART_POLICIES)))
        if not service.primary():
            networks = [["default"], ["back"], ["default", "back"], {"default": {"aliases": [f"alias{self.fresh()}"]}}]
            choices += [("networks", it) for it in networks]
        if not service.primary() and not service.get("job"):
            choices.append(("ports", [] if service.get("ports") else ["80"]))
        key, value = self.draw.choice(choices)
        self.emit("set", f"{name}.{key}", json.dumps(value))

    def mount(self):
        name, service = self.pick()
        mounts = list(READ_ONLY)
        if name in self.stateful:
            mounts += [f"{name}:/data/own", f"{name}-assets:/data/assets", "/data/anonymous", f"./{name}:/data/host"]
        # What a job finds in shared data is a matter of chance.
        if not service.get("job"):
            mounts += ["./live:/files/live:ro", "shared:/files/shared:ro"]
            mounts += ["./live:/data/live", "shared:/data/shared"] * (name in self.stateful)
        mount = self.draw.choice(mounts)
        same_target = (it for it in service.get("volumes", []) if Mount.parse(it).target == Mount.parse(mount).target)
        self.toggle(name, "volumes", next(same_target, mount))

    def dependency(self):
        name, service = self.pick()
        other, needed = self.pick(lambda other, _: name not in self.project.with_dependencies([other]))
        if other in service.get("depends_on", {}):
            self.emit("unset", f"{name}.depends_on.{other}")
            return
        conditions = ["service_completed_successfully"] if needed.get("job") else ["service_started", "service_healthy"]
        dependency = {"condition": self.draw.choice(conditions), "restart": self.chance(0.2)}
        self.emit("set", f"{name}.depends_on.{other}", json.dumps(dependency))

    def replicas(self):
        name, service = self.pick(self.may_scale)
        if service.replicas() is None:
            self.emit("set", f"{name}.deploy.replicas", str(self.draw.choice([0, 1, 2, 2])))
        else:
            self.emit("unset", f"{name}.deploy.replicas")

    def image(self):
        name, service = self.pick(lambda _, it: "image" in it)
        if self.chance(0.3):
            self.emit("set", f"{name}.image", json.dumps(f"v{self.fresh()}"))
        else:
            self.emit("load" if service["image"] == "local" else "push", service["image"], self.fresh())

    def file(self):
        path = self.draw.choice([*FILES, "conf/b", "plugins/b"])
        if path in self.project.files and path not in FILES:
            self.emit("delete", path)
        elif not path.endswith(".gitkeep"):
            self.emit("write", path, FILES.get(path, "0").removesuffix("0") + self.fresh())

    def checkout(self):
        self.emit("replace", self.draw.choice(["conf", "live", "plugins", "site.conf", "token"]))

    def edit(self):
        self.one_of({
            self.variable: 5, self.file: 5, self.mount: 4, self.dependency: 4, self.image: 3, self.attachment: 3, self.setting: 4,
            self.checkout: 2, self.replicas: 1, self.add: 1, self.remove: 1, self.rename: 1,
        })
        self.is_deployed_as_written = False

    # Commands

    def up(self):
        options = ["--build"] * self.chance(0.3) + ["--remove-orphans"] * (self.must_prune or self.chance(0.5))
        if self.chance(0.2) and not any(it.get("image") == "local" for it in self.services.values()):
            options.append("--pull=always")
        name, _ = self.pick()
        is_partial = self.chance(0.35) and not self.must_prune and not self.shares_edited_files(name)
        if self.has_stopped_services and any(self.services[it].primary() for it in self.project.with_dependencies([name])):
            is_partial = False
        self.limit_replicas()
        self.limit_sidecars(options)
        self.emit("up", " ".join(options + [name] * is_partial))
        for it, service in self.services.items():
            if not is_partial or it == name or it not in self.counts:
                self.counts[it] = self.counts.get(it, 1) if service.replicas() is None else service.replicas()
        self.state = "up"
        self.is_deployed_as_written = not is_partial
        self.must_prune = False
        if not is_partial:
            self.edited = set()
            self.unchanged = set(self.services)
            self.has_stopped_services = False

    def limit_replicas(self):
        """Takes back the replicas that a release would add to a running service that may wait for another."""
        for name, service in self.services.items():
            if service.dependencies() and 0 < self.counts.get(name, 0) < (service.replicas() or 0):
                self.emit("set", f"{name}.deploy.replicas", str(self.counts[name]))

    def limit_sidecars(self, options):
        """Takes back the other dependencies of a running sidecar whose primary the release may replace."""
        for name, service in self.services.items():
            if not (primary := service.primary()) or name not in self.counts:
                continue
            follows = any(it.get("restart") for it in self.services[primary].dependencies().values())
            if follows or primary not in self.unchanged or {"--build", "--pull=always"} & set(options):
                for other in sorted(service.dependencies().keys() - {primary}):
                    self.emit("unset", f"{name}.depends_on.{other}")

    def shares_edited_files(self, name):
        chosen = self.project.with_dependencies([name])
        return any(len(users) > 1 and users & chosen for path, users in self.users.items() if path in self.edited)

    def release(self):
        for _ in range(self.draw.randint(1, 4)):
            self.edit()
        self.up()

    def stop_or_start(self):
        verb = self.draw.choice({"up": ["stop"], "stop": ["start"], "start": ["stop"], "down": []}[self.state])
        self.emit(verb)
        self.state = verb
        self.has_stopped_services = verb == "stop"

    def down(self):
        self.emit("down")
        self.state = "down"
        self.counts = {}

    def scale(self):
        # Compose makes the additional containers from its files, with the edits that wait for an `up`.
        is_ready = self.state == "up" and self.is_deployed_as_written
        name, _ = self.pick(lambda name, it: is_ready and self.may_scale(name, it))
        self.counts[name] = self.draw.randint(0, 3)
        self.emit("scale", f"{name}={self.counts[name]}")

    def crash(self):
        name, _ = self.pick(lambda name, it: self.state == "up" and self.is_deployed_as_written and not self.is_primary(name))
        self.emit("crash", name)

    def one_of(self, weights):
        while True:
            try:
                return self.draw.choices(list(weights), list(weights.values()))[0]()
            except IndexError:
                continue


def generate(seed, commands):
    generator = Generator(seed)
    for path, text in FILES.items():
        generator.emit("write", path, text)
    generator.emit("load", "local", "0")
    for _ in range(generator.draw.randint(2, 4)):
        generator.one_of({generator.add: 1})
    for _ in range(8):
        generator.one_of({generator.mount: 3, generator.dependency: 3, generator.attachment: 2, generator.variable: 1})
    generator.up()
    for _ in range(commands - 1):
        stopping = 8 if generator.state == "stop" else 2
        generator.one_of({
            generator.release: 9, generator.up: 1, generator.stop_or_start: stopping, generator.scale: 2, generator.crash: 2,
            generator.down: int(generator.state != "down"),
        })
    return generator.steps
