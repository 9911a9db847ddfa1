"""Makes the servers' images, and keeps their archives until their description changes.

mkimage's command line can't set an image's user, its volumes or the owners of its folders.
"""

import hashlib
import json
import os
import sys
import tempfile
from pathlib import Path

from scriptkit import run

HERE = Path(__file__).parent
# An archive has both releases. They differ in the variable RELEASE. Each also has the name NAME-rival.
RELEASES = ("first", "second")
ENTRYPOINT = "/usr/bin/docker-entrypoint.sh"
ENTRYPOINT_HEAD = """#!/bin/bash -e
arguments=("$@")
# step_down USER FOLDER...: gives the folders to that user, and starts this script again as that user.
step_down() {
    [ "$(id -u)" = 0 ] || return 0
    find "${@:2}" ! -user "$1" -exec chown "$1" {} +
    exec gosu "$1" "$0" "${arguments[@]}"
}
"""


def archive(name, image, cache):
    """Returns the path of the image's archive, and makes it if the cache lacks it."""
    sources = json.dumps(image) + Path(__file__).read_text() + (HERE / "unpack").read_text()
    path = cache / f"{name}-{hashlib.sha256(sources.encode()).hexdigest()[:12]}.tar"
    if path.exists():
        return path
    print(f"making the image of {name}", file=sys.stderr)
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache) as scratch:
        work = Path(scratch)
        run(HERE / "unpack", work / "root", cache / "apt", image.get("conda", ""), *image["debian"])
        set_up(work / "root", image)
        pack(work, name, image)
        for outdated in cache.glob(f"{name}-*.tar"):
            outdated.unlink()
        (work / "archive.tar").rename(path)
    return path


def set_up(root, image):
    """Does what the official image's Dockerfile does after it has installed the program."""
    account, _, uid = image.get("account", "root:0").partition(":")
    accounts = {"root": "0", account: uid}
    home = image.get("env", {}).get("HOME", "/")
    (root / "etc/passwd").write_text("".join(f"{name}:x:{n}:{n}::{home}:/bin/sh\n" for name, n in accounts.items()))
    (root / "etc/group").write_text("".join(f"{name}:x:{n}:\n" for name, n in accounts.items()))
    if "entrypoint" in image:
        script = root / ENTRYPOINT.lstrip("/")
        script.write_text(ENTRYPOINT_HEAD + image["entrypoint"])
        script.chmod(0o755)
    commands = [f"mkdir -p {folder}; chown {uid}:{uid} {folder}" for folder in image.get("folders", [])]
    commands.append(image.get("run", ""))
    run("chroot", root, "/bin/bash", "-ec", "\n".join(commands), env={"PATH": os.environ["PATH"]})


def pack(work, name, image):
    """Writes `archive.tar` in the format of `docker save`, with `root` as its only layer."""
    run("tar", "--create", "--numeric-owner", "--file=layer.tar", "--directory=root", ".", cwd=work)
    with (work / "layer.tar").open("rb") as layer:
        digest = hashlib.file_digest(layer, "sha256").hexdigest()
    manifest = []
    for release in RELEASES:
        description = {
            "architecture": run("dpkg", "--print-architecture"),
            "os": "linux",
            "config": config(image, release),
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
        }
        (work / f"{release}.json").write_text(json.dumps(description))
        tags = [f"{name}:{release}", f"{name}-rival:{release}"]
        manifest.append({"Config": f"{release}.json", "RepoTags": tags, "Layers": ["layer.tar"]})
    (work / "manifest.json").write_text(json.dumps(manifest))
    configs = [it["Config"] for it in manifest]
    run("tar", "--create", "--file=archive.tar", "manifest.json", "layer.tar", *configs, cwd=work)


def config(image, release):
    variables = {"PATH": "/usr/bin", "RELEASE": release} | image.get("env", {})
    return {
        "Entrypoint": [ENTRYPOINT] if "entrypoint" in image else None,
        "Cmd": image.get("cmd"),
        "Env": [f"{name}={value}" for name, value in variables.items()],
        "User": image.get("user", ""),
        "WorkingDir": image.get("workdir", ""),
        "StopSignal": image.get("stop_signal", ""),
        "Volumes": {path: {} for path in image.get("volumes", [])},
        "ExposedPorts": {f"{port}/tcp": {} for port in image["ports"]},
    }
