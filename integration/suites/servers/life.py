"""The steps of a server's life. Each proves that it has happened; main.py stores and checks the records around it."""

import copy
import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime

from images import RELEASES
from scriptkit import eventually, require, wait_for
from stack import PATIENCE, Stack


@dataclass
class Step:
    name: str
    # Called for each stack.
    act: Callable
    # Called for each stack before it stores the step's record.
    set_up: Callable | None = None
    # Called for each stack after it has stored that record, and before the fault.
    protect: Callable | None = None
    # Called once, with the cluster, before `act`. It hits all stacks.
    fault: Callable | None = None
    # A host folder cannot take this step.
    needs_pool: bool = False


def start(stack):
    stack.up()
    stack.await_new_task("m1")
    stack.prepare()


def refuse_rivals(stack: Stack) -> None:
    """The managers don't know that a host path leads to a volume, so the node is on its own."""
    if not stack.server.get("has_rivals"):
        return
    swarm = stack.cluster.swarm
    name = f"{stack.name}-rival"
    image = f"{name}:{stack.release}"
    source = swarm("volume", "inspect", "--format", "{{.Mountpoint}}", stack.volume_name)
    target = stack.data_path()
    on_m1 = "node.hostname==m1"
    file = stack.folder / "rival.yaml"
    service = {"image": image, "volumes": [f"{source}:{target}"], "deploy": {"placement": {"constraints": [on_m1]}}}
    file.write_text(json.dumps({"services": {"db": service}}))
    bind = f"type=bind,source={source},target={target}"

    by_node = f"belongs to the database server {stack.service_name}.1"
    # The managers see that two specs name the same folder, and refuse before they create anything.
    for_services = "would have two writers" if stack.has_folder else by_node

    def require_refusal(reason: str, *command: str) -> None:
        answer = stack.cluster.refusal(*command)
        require(reason in answer, f"{command}: {answer}")

    require_refusal(by_node, "run", "--rm", "--volume", f"{source}:{target}", image)
    require_refusal(for_services, "service", "create", "--name", name, "--constraint", on_m1, "--mount", bind, image)
    if not stack.has_folder:
        swarm("service", "rm", name)
    require_refusal(for_services, "stack", "deploy", "--compose-file", str(file), name)
    if not stack.has_folder:
        swarm("stack", "rm", name)
    stack.require_same_task()


def crash(stack):
    stack.cluster.dev("exec", "m1", "--", "ctr", "-n", "swarm", "tasks", "kill", "--all", "--signal", "KILL", stack.task.id)
    stack.await_new_task("m1")


def stop_and_start(stack):
    stack.cluster.swarm("stack", "stop", stack.project)
    containers = stack.cluster.dev("exec", "m1", "--", "ctr", "-n", "swarm", "tasks", "ls").splitlines()
    require(not any(stack.task.id in it and "RUNNING" in it for it in containers), "the stopped stack still runs")
    stack.cluster.swarm("stack", "start", stack.project)
    stack.await_new_task("m1")


def release(stack):
    stack.release = RELEASES[1]
    stack.up()
    stack.await_new_task("m1")
    require(stack.shell("echo $RELEASE") == stack.release, "the new task runs the former image")


def rename(stack):
    stack.service = "store"
    # As in Compose, an anonymous volume belongs to the service's name. Swarm asks before it leaves one behind.
    confirmation = ["--yes"] if stack.has_anonymous_volume() else []
    stack.up("--prune", *confirmation)
    stack.await_new_task("m1")
    services = [it["Name"] for it in stack.cluster.rows("stack", "services", stack.project)]
    require(services == [stack.service_name], f"the stack has the services {services}")


def reboot_m1(cluster):
    cluster.dev("kill", "--all", "m1")
    cluster.dev("start", "m1")
    eventually(PATIENCE, cluster.node_state, "m1")


def return_after_reboot(stack):
    stack.await_new_task("m1")


def move(stack):
    stack.cluster.swarm("volume", "move", stack.volume_name, "w1")
    stack.await_new_task("w1")


def restore(stack, snapshot):
    """Stores another record, which the restore must take away."""
    saved = set(stack.records)
    stack.store("after_the_snapshot")
    stack.check_records()
    stack.cluster.swarm("stack", "restore", "--yes", "--snapshot", snapshot["ID"], stack.project)
    stack.records = saved
    stack.await_new_task("w1")


def back_up_and_restore(stack):
    # The backup leaves out the anonymous volume that a rename has left behind.
    is_incomplete = stack.has_anonymous_volume() and stack.service == "store"
    stack.cluster.swarm("stack", "backup", stack.project, codes=(3,) if is_incomplete else (0,))
    backups = [it for it in stack.snapshots() if it["Kind"] == "backup"]
    # The first nightly backup may have come before.
    require(1 <= len(backups) <= 2, f"expected one or two backups, found {backups}")
    restore(stack, max(backups, key=lambda it: it["From"]))


def enable_history(stack):
    # This period gives a snapshot every 10 s. The volume moves into the pool, which restarts the server.
    stack.volume_labels["swarm.volume.history"] = "10m"
    stack.up()
    stack.await_new_task("w1")
    stack.check_records()


def go_back_in_history(stack):
    stored_at = datetime.now(UTC)

    def later_snapshots():
        periodic = [it for it in stack.snapshots("--no-backups") if it["Kind"] == "periodic"]
        return [it for it in periodic if datetime.fromisoformat(it["From"]) > stored_at]

    restore(stack, wait_for("a snapshot", later_snapshots, seconds=PATIENCE, pause=1)[0])


def fork(stack):
    twin = copy.copy(stack)
    twin.project = f"{stack.project}-fork"
    twin.records = set(stack.records)
    twin.up("--data-from", stack.project)
    twin.await_new_task("w1")
    twin.check_records()

    twin.store("only_in_the_fork")
    stack.store("only_in_the_source")
    twin.check_records()
    stack.cluster.swarm("down", "--project-name", twin.project, cwd=stack.folder)
    stack.require_same_task()


def enable_standby(stack):
    stack.volume_labels["swarm.volume.standby"] = "5s"
    stack.up()


def await_standby(stack):
    stored_at = datetime.now(UTC)

    def has_record(standby):
        return standby and datetime.fromisoformat(standby["TakenAt"]) > stored_at

    wait_for("a standby round", lambda: stack.volume()["Standby"], has_record, seconds=PATIENCE, pause=1)


def lose_w1(cluster):
    cluster.dev("kill", "--all", "w1")
    wait_for("w1 to be down", lambda: cluster.node_state("w1") == "down", seconds=PATIENCE, pause=1)


def fail_over(stack):
    stack.cluster.swarm("volume", "failover", "--force", stack.volume_name)
    stack.await_new_task("m1")
    # No later step shows that the server still takes writes.
    stack.check_records()
    stack.store("last")


STEPS = [
    Step("rivals", refuse_rivals),
    Step("crash", crash),
    Step("stop", stop_and_start),
    Step("release", release),
    Step("rename", rename),
    Step("reboot", return_after_reboot, fault=reboot_m1),
    Step("move", move),
    Step("backup", back_up_and_restore),
    Step("history", go_back_in_history, set_up=enable_history, needs_pool=True),
    Step("fork", fork),
    Step("failover", fail_over, set_up=enable_standby, protect=await_standby, fault=lose_w1, needs_pool=True),
]
