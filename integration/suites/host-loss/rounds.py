"""One round: take a host away, wait until all is served, bring the host back, and check the client's record."""

import json
import time
from contextlib import contextmanager

from client import Visitor
from cluster import MAX_LOSS, REPLICAS
from report import log, recorded
from scriptkit import eventually, require


@contextmanager
def visitors(cluster, logs, node=None):
    """Yields the visitors of the floating address by their kind, and those that write to `node` directly."""
    entry = {kind: Visitor(cluster.client, cluster.floating, kind) for kind in ("page", "order", "note")}
    direct = {kind: Visitor(cluster.client, cluster.addresses[node], kind) for kind in ("order", "note") if node}
    everyone = [*entry.values(), *direct.values()]
    try:
        cluster.eventually(check_served, everyone, 0)
        yield entry, direct
        cluster.eventually(check_served, everyone, time.time())
    finally:
        with (logs / "requests.jsonl").open("a") as file:
            for visitor in everyone:
                visitor.stop()
                for attempt in visitor.attempts:
                    print(json.dumps({"kind": visitor.kind, "address": visitor.address} | vars(attempt)), file=file)
    cluster.orders |= {it.item for visitor in everyone if visitor.kind == "order" for it in visitor.acknowledged()}
    cluster.check_orders()


def check_served(group, since):
    for visitor in group:
        visitor.check_served(since)


class Round:
    def __init__(self, cluster, spec, random):
        self.cluster, self.hosts = cluster, cluster.hosts
        self.kind, target, self.release = [*spec.split(":"), None][:3]
        roles = cluster.eventually(cluster.roles)
        self.node = roles.get(target, random.choice(self.hosts.names))
        self.roles = [role for role, node in roles.items() if node == self.node]
        self.release_lead = random.uniform(0, 8 if self.release == "db" else 3)

    def run(self, logs, failures, *, awaits_alert):
        """Returns the figures of the round. The host also returns after a failed check."""
        cluster = self.cluster
        if awaits_alert:
            cluster.eventually(self.check_resolved)
        earlier_alerts = len(cluster.receiver.posts["/all"])
        with visitors(cluster, logs, self.node) as (entry, direct):
            if self.release:
                cluster.start_release(self.release)
                time.sleep(self.release_lead)
            before, predicted = cluster.eventually(self.predict)
            self.take()
            with recorded(failures):
                cluster.eventually(self.check_noticed)
                cluster.eventually(check_served, entry.values(), time.time())
                cluster.eventually(cluster.holder)
                with recorded(failures):
                    eventually(60 * self.hosts.slowdown, self.check_prediction, before, predicted)
                eventually(60 * self.hosts.slowdown, cluster.check_no_fault)
                if awaits_alert:
                    cluster.eventually(self.check_warned, earlier_alerts)
                cluster.eventually(check_served, entry.values(), self.taken)
            with recorded(failures):
                self.bring_back()
        with recorded(failures):
            banner = entry["page"].acknowledged()[-1].answer["banner"]
            require(banner == cluster.variables["BANNER"], "the page is not that of the last release")
        notes = entry["note"].acknowledged() + direct["note"].acknowledged()
        with recorded(failures):
            self.check_writers(notes)
        return self.figures(entry) | self.check_notes(notes)

    def predict(self):
        tasks, predicted = self.cluster.tasks(), self.cluster.explain(self.node)
        require(tasks == self.cluster.tasks(), "the tasks keep changing")
        return tasks, predicted

    def take(self):
        log(f"  {self.kind} takes {self.node} ({', '.join(self.roles) or 'no role'})")
        self.cluster.present.remove(self.node)
        self.taken = time.time()
        self.hosts.take(self.node, self.kind)

    def bring_back(self):
        log(f"  {self.node} returns")
        self.returned = time.time()
        self.hosts.bring_back(self.node, self.kind)
        self.cluster.present.append(self.node)
        if self.release:
            self.cluster.await_release()
        self.cluster.eventually(self.cluster.check_whole)

    def check_noticed(self):
        nodes = self.cluster.rows("{{.Hostname}} {{.Status}}", "node", "ls")
        require([self.node, "Down"] in nodes, f"{self.node} is not down: {nodes}")

    def check_resolved(self):
        """A loss during an open incident sends no second warning."""
        alerts = [it for it in self.cluster.receiver.posts["/all"] if f"node {self.node} is down" in it]
        require(not alerts or alerts[-1].startswith("[all] RESOLVED"), f"not resolved: {alerts[-1:]}")

    def check_warned(self, earlier_alerts):
        alerts = self.cluster.receiver.posts["/all"][earlier_alerts:]
        require(any("WARNING" in it and f"node {self.node} is down" in it for it in alerts), f"no warning: {alerts}")
        require(self.cluster.receiver.last_heartbeat > self.taken, "the heartbeats have stopped")
        if self.kind == "partition":
            require(any(f"as far as {self.node} knows" in it for it in alerts), f"{self.node} has sent no alert")

    def check_prediction(self, before, predicted):
        self.cluster.leader()
        require(predicted["quorum"] == "holds", "the quorum holds, against the prediction")
        after = self.cluster.tasks()
        for service in REPLICAS:
            effects = self.effects(service, before[service], after[service])
            # "impaired" is about a service that it needs, and says nothing about its own tasks.
            if not {"stops", "fails-over"} & set(effects):
                effects = effects and [*effects, "impaired"]
            require(predicted.get(service) in effects,
                    f"{service}: predicted {predicted.get(service)}, found {effects}: {before[service]} -> {after[service]}")

    def effects(self, service, before, after):
        """The words of `explain --without` that describe this change of tasks."""
        if not after:
            return ["stops"]
        if len(after) < REPLICAS[service]:
            return ["degraded"]
        if service == f"shop_{self.release}":
            # The release replaces these tasks in any case.
            return ["moves", "unaffected"]
        if self.node in before.values():
            return ["fails-over" if service == "shop_notes" else "moves"]
        # The return of the previous round's host moves one of two replicas that share a node.
        is_rebalanced = len(set(before.values())) < len(set(after.values())) and len(before.keys() - after.keys()) == 1
        return ["unaffected"] if before == after or is_rebalanced else []

    def check_writers(self, notes):
        starts = sorted({it.answer["writer_started"] for it in notes})
        require(len(starts) == 1 + ("notes" in self.roles), f"the notes had {len(starts)} writers")
        if len(starts) == 1:
            return
        commits = [it.answer["committed"] for it in notes if it.answer["writer_started"] == starts[0]]
        late = sum(commit >= starts[1] for commit in commits)
        log(f"  the old writer acknowledged {late} notes after the start of its successor")
        require(late == 0 or self.kind == "pause", "the notes had two writers at once")
        require(self.kind != "partition" or max(commits) > self.taken + 2,
                "the client has not reached the old writer during the partition, so a second writer would go unnoticed")

    def check_notes(self, notes):
        cluster = self.cluster
        found = cluster.eventually(cluster.client.request, cluster.floating, "all notes")
        require(found["integrity"] == "ok", f"SQLite is damaged: {found['integrity']}")
        earlier, cluster.notes = cluster.notes, set(found["items"])
        cluster.note_times |= {it.item: it.answer["committed"] for it in notes}
        lost = ((earlier & cluster.note_times.keys()) | {it.item for it in notes}) - cluster.notes
        if "notes" not in self.roles:
            require(not lost, f"SQLite has lost {len(lost)} writes without a failover")
            return {}
        successor = max(it.answer["writer_started"] for it in notes)
        require(not any(it.item in lost and it.answer["writer_started"] == successor for it in notes),
                "SQLite has lost writes of the new writer")
        # `check_writers` has judged the later writes.
        times = [cluster.note_times[item] for item in lost if cluster.note_times[item] < successor]
        span = max(times) - min(times) if times else 0
        require(span <= MAX_LOSS, f"SQLite has lost the writes of {span:.0f} s")
        return {"SQLite, span of lost writes": span}

    def figures(self, entry):
        back = {kind: it.outage(self.taken, self.returned)[1] - self.taken for kind, it in entry.items()}
        first_failure, served = entry["page"].outage(self.returned, time.time())
        return {
            "pages": back["page"],
            "PostgreSQL, primary lost" if "primary" in self.roles else "PostgreSQL, replica lost": back["order"],
            "SQLite, its node lost" if "notes" in self.roles else "SQLite, another node lost": back["note"],
            "pages, at the return": served - first_failure,
        }
