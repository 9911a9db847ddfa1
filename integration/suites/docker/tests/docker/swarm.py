"""What scripts do with docker-py on a swarm. Arguments: the API's URL. Prints `ok` at the end."""

import sys

import docker
from docker.types import EndpointSpec, ServiceMode, UpdateConfig
from scriptkit import wait_for

client = docker.DockerClient(base_url=sys.argv[1])
assert client.ping()
assert client.info()["Swarm"]["ControlAvailable"]
assert client.swarm.attrs["JoinTokens"]["Worker"].startswith("SWMTKN-1-")
(node,) = client.nodes.list()
spec = node.attrs["Spec"] | {"Labels": {"disk": "ssd"}}
node.update(spec)
assert client.nodes.get(node.id).attrs["Spec"]["Labels"] == {"disk": "ssd"}

service = client.services.create(
    "busybox:test",
    ["sh", "-c", "echo begun; sleep 100000"],
    name="py",
    env=["A=1"],
    labels={"made.by": "docker-py"},
    constraints=["node.labels.disk==ssd"],
    mode=ServiceMode("replicated", replicas=2),
    update_config=UpdateConfig(parallelism=0, monitor=1_000_000_000),
    endpoint_spec=EndpointSpec(mode="vip"),
    stop_grace_period=1_000_000_000,
)
assert [it.name for it in client.services.list(filters={"label": "made.by"})] == ["py"]


def running():
    tasks = service.tasks(filters={"desired-state": "running"})
    return [it for it in tasks if it["Status"]["State"] == "running"]


wait_for("two running tasks", running, lambda tasks: len(tasks) == 2)
kept = {task["ID"] for task in running()}
assert service.scale(3)
wait_for("three running tasks", running, lambda tasks: len(tasks) == 3)
assert kept < {task["ID"] for task in running()}
assert b"begun" in b"".join(service.logs(stdout=True))

container = client.containers.get(running()[0]["Status"]["ContainerStatus"]["ContainerID"])
assert container.status == "running" and container.name.startswith("py.")
assert container.exec_run(["sh", "-c", "echo hi; exit 3"]) == (3, b"hi\n")
assert b"begun" in container.logs()
assert container.stats(stream=False)["memory_stats"]["usage"] > 0

try:
    client.services.create("busybox:test", name="py")
    raise SystemExit("a name was taken twice")
except docker.errors.APIError as refusal:
    assert refusal.status_code == 409, refusal
service.remove()
try:
    client.services.get("py")
    raise SystemExit("a removed service is still there")
except docker.errors.NotFound:
    pass

client.swarm.reload()
client.swarm.update(autolock_managers=True)
key = client.swarm.get_unlock_key()["UnlockKey"]
client.swarm.reload()
client.swarm.update(autolock_managers=True, rotate_manager_unlock_key=True)
rotated = client.swarm.get_unlock_key()["UnlockKey"]
assert rotated.startswith("SWMKEY-1-") and rotated != key
# As in Docker, a spec without autolock turns it off, also beside a rotation.
client.swarm.reload()
client.swarm.update(autolock_managers=False, rotate_manager_unlock_key=True)
client.swarm.reload()
assert not client.swarm.attrs["Spec"]["EncryptionConfig"]["AutoLockManagers"]
print("ok")
