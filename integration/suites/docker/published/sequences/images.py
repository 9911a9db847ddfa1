"""Makes the application's images. They differ only in the file /version."""

import gzip
import hashlib
import io
import json
import os
import platform
import shutil
import tarfile
from functools import cache
from pathlib import Path
from urllib.request import Request, urlopen

REGISTRY = "127.0.0.1:5000"
APP = Path(__file__).with_name("app")
BUSYBOX = Path(os.environ["BUSYBOX"])
OCI = "application/vnd.oci.image"
DOCKERFILE = 'FROM scratch\nCOPY root /\nCOPY version /\nENTRYPOINT ["/bin/app"]\n'


def archive(files):
    """A tar archive. A path whose content is None is a folder."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for path, content in files.items():
            entry = tarfile.TarInfo(path)
            entry.mode = 0o777
            entry.type = tarfile.DIRTYPE if content is None else tarfile.REGTYPE
            entry.size = len(content or b"")
            tar.addfile(entry, io.BytesIO(content or b""))
    return data.getvalue()


@cache
def base():
    return archive({"bin": None, "bin/busybox": BUSYBOX.read_bytes(), "bin/app": APP.read_bytes()})


def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


def parts(version):
    """The configuration and the layers. A volume at /data/assets starts with a file of the image."""
    layers = [base(), archive({"version": version.encode(), "data/assets/version": version.encode()})]
    config = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "config": {"Entrypoint": ["/bin/app"]},
        "rootfs": {"type": "layers", "diff_ids": [digest(it) for it in layers]},
    }
    return json.dumps(config).encode(), layers


def loadable(name, version):
    """The archive for `docker load`."""
    config, layers = parts(version)
    files = {f"{number}.tar": layer for number, layer in enumerate(layers)}
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": list(files)}]
    return archive({**files, "config.json": config, "manifest.json": json.dumps(manifest).encode()})


def push(repository, tag, version):
    """Moves a tag in the registry, without either engine's knowledge."""

    def send(method, url, data=b"", kind="application/octet-stream"):
        with urlopen(Request(url, data, {"Content-Type": kind}, method=method), timeout=60) as answer:
            return answer.headers

    def upload(kind, data):
        location = send("POST", f"{url}/blobs/uploads/")["Location"]
        send("PUT", f"{location}&digest={digest(data)}", data)
        return {"mediaType": f"{OCI}.{kind}", "digest": digest(data), "size": len(data)}

    url = f"http://{REGISTRY}/v2/{repository}"
    config, layers = parts(version)
    manifest = {
        "schemaVersion": 2,
        "config": upload("config.v1+json", config),
        "layers": [upload("layer.v1.tar+gzip", gzip.compress(it, 1, mtime=0)) for it in layers],
    }
    send("PUT", f"{url}/manifests/{tag}", json.dumps(manifest).encode(), f"{OCI}.manifest.v1+json")


def write_context(folder):
    """The build context, but for its file `version`."""
    (folder / "root/bin").mkdir(parents=True)
    shutil.copy(BUSYBOX, folder / "root/bin")
    shutil.copy(APP, folder / "root/bin")
    (folder / "Dockerfile").write_text(DOCKERFILE)
