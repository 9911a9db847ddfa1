"""The images: two major versions of PostgreSQL from Debian 12 and 13, and builds of a small application."""

import hashlib
import os
import tomllib

import images
from scriptkit import ROOT, run

OLD_POSTGRES = "postgres:15"
NEW_POSTGRES = f"postgres17:{images.RELEASES[0]}"


def old_postgres(mkimage, cache):
    source = (ROOT / "integration/tools/mkimage/src/apps.rs").read_bytes()
    path = cache / f"postgres15-{hashlib.sha256(source).hexdigest()[:12]}.tar"
    if not path.exists():
        cache.mkdir(parents=True, exist_ok=True)
        for outdated in cache.glob("postgres15-*"):
            outdated.unlink()
        partial = path.with_suffix(".partial")
        run(mkimage, "--app", "postgres", "--name", OLD_POSTGRES, "--out", partial)
        partial.rename(path)
    return path


def new_postgres(cache):
    """It has the folders of the old one, so that only a start on the real files shows the difference."""
    image = tomllib.loads((images.HERE / "servers.toml").read_text())["postgres"]["image"]
    image |= {"folders": ["/data", "/var/run/postgresql"], "volumes": ["/data"]}
    image["env"]["PGDATA"] = "/data/pg"
    return images.archive("postgres17", image, cache)


def application(mkimage, folder, tag, build):
    """BusyBox as `app:TAG`, with the variable BUILD."""
    path = folder / f"app-{tag}-{build}.tar"
    if not path.exists():
        busybox = f"{os.environ['BUSYBOX']}:/bin/busybox"
        run(mkimage, "--name", f"app:{tag}", "--out", path, "--file", busybox, "--env", f"BUILD={build}")
    return path
