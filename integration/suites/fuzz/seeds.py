"""usage: seeds.py FOLDER. Writes a first corpus for each fuzz target."""

import hashlib
import io
import json
import struct
import sys
import tarfile
from pathlib import Path

ROOT = Path(__file__).parents[3]
TEMPLATES = [
    '{{range $k, $v := .Service.Labels}}{{printf "%5s=%q" $k $v}}{{else}}-{{end}}',
    '{{if eq .Task.Slot "1"}}{{slice .Task.ID 0 3 | len}}{{end}}{{join "-" .Node.ID $.Task.Name}}',
    '{{- with $x := index .Service.Labels "a"}}{{$x = print (not $x) 1.5}}{{/* c */}}{{end -}}',
]
SETTINGS = [
    ({"swarm.https": "a.internal/b", "swarm.https.port": "80"}, {"Replicated": {"Replicas": 2}}),
    ({"swarm.schedule": "*/5 1-3 * * mon", "swarm.job.timeout": "1h"}, {"ReplicatedJob": {}}),
    ({"swarm.stop-after-disconnect": "1m30s", "swarm.volumes": "compose"}, {"Global": {}}),
]


def services():
    options = {"Labels": {"swarm.backup.schedule": "0 3 * * *", "swarm.volume.rate-limit": "1.5m"}}
    mount = {"Type": "volume", "Source": "s_d{{.Task.Slot}}", "Target": "/d", "VolumeOptions": options}
    for template, (labels, mode) in zip(TEMPLATES, SETTINGS, strict=True):
        container = {"Image": "web:1", "Env": [f"A={template}"], "Hostname": "{{.Node.ID}}", "Mounts": [mount]}
        task = {"ContainerSpec": container, "Placement": {"Constraints": ["node.labels.a!=b"]}}
        labels = {**labels, "com.docker.stack.namespace": "s"}
        yield json.dumps({"Name": "s_a", "Labels": labels, "Mode": mode, "TaskTemplate": task}).encode()


def bodies():
    host = {
        "Binds": ["/a:/b:ro,z"],
        "PortBindings": {"80/tcp": [{"HostIp": "::", "HostPort": "81-82"}]},
        "Tmpfs": {"/t": "size=1m,mode=1777"},
        "Links": ["/db:/web/sql"],
        "ExtraHosts": ["a:192.0.2.1"],
        "SecurityOpt": ["no-new-privileges:true"],
        "CpuQuota": 50000,
        "CpuPeriod": 100000,
        "Memory": 1 << 30,
    }
    yield from services()
    yield json.dumps({"Image": "web", "Cmd": ["a"], "StopTimeout": 3, "HostConfig": host}).encode()
    yield json.dumps({"Name": "a", "Data": "YQ==", "IPAM": {"Config": [{"Subnet": "10.0.0.0/24"}]}}).encode()


def queries():
    edns = struct.pack("!BHHIH", 0, 41, 1232, 0, 0)
    for name, kind in [("web", 1), ("tasks.web.back", 255), ("3.1.0.10.in-addr.arpa", 12)]:
        labels = b"".join(bytes([len(it)]) + it.encode() for it in name.split("."))
        yield struct.pack("!6H", 7, 0x100, 1, 0, 0, 1) + labels + struct.pack("!BHH", 0, kind, 1) + edns


def tar(members, mode="w"):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode=mode) as archive:
        for name, data in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return out.getvalue().rstrip(b"\0") + bytes(1536)


def archives():
    blobs = {}

    def blob(kind, content):
        data = content if isinstance(content, bytes) else json.dumps(content).encode()
        digest = hashlib.sha256(data).hexdigest()
        blobs[f"blobs/sha256/{digest}"] = data
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

    layer = blob("layer.v1.tar", tar({"a": b"a"}))
    rootfs = {"type": "layers", "diff_ids": [layer["digest"]]}
    config = blob("config.v1+json", {"os": "linux", "architecture": "amd64", "rootfs": rootfs})
    files = dict(zip(["l" * 101, "config"], blobs.values(), strict=True))
    files["manifest.json"] = json.dumps([{"Config": "config", "RepoTags": ["a:1"], "Layers": ["l" * 101]}]).encode()
    manifest = blob("manifest.v1+json", {"schemaVersion": 2, "config": config, "layers": [layer]})
    blobs["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [manifest]}).encode()
    return [tar(files), tar(files, "w:gz"), tar(blobs)]


files = (it.read_bytes() for it in (ROOT / "crates/compose/fixtures").rglob("*.y*ml"))
seeds = {"admission": services(), "compose": files, "dns": queries(), "docker_json": bodies(), "tar": archives()}
for target, inputs in seeds.items():
    folder = Path(sys.argv[1], target)
    folder.mkdir(parents=True, exist_ok=True)
    for number, data in enumerate(inputs):
        (folder / f"seed-{number}").write_bytes(data)
