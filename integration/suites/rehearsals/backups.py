"""The cases of `swarm stack backup --verify`."""

import time

from rig import PATIENCE, Command, Release
from scriptkit import require, wait_for


def await_metric(application, name, accept, *labels):
    def values():
        return application.rig.metric(name, f'stack="{application.name}"', *labels)

    wait_for(f"the metric {name}", values, accept, seconds=30, pause=0.5)


def await_problem(application, severity):
    """`severity` is None for no problem."""
    kind = 'kind="backup_verification"'
    if severity:
        await_metric(application, "problem", bool, kind, f'severity="{severity}"')
    else:
        await_metric(application, "problem", lambda found: not found, kind)


def doctor(rig):
    command = Command(rig, "doctor")
    command.process.wait(PATIENCE)
    return command.output()


def good_backup(rig):
    """The row that holds the check is newer than the backup, so the fork must lack it."""
    shop = rig.shop
    rig.swarm("stack", "backup", shop.name)
    with shop.unharmed(), shop.holding_checks():
        began = time.time()
        # A fork of the current data would wait for `release_check`.
        shop.verify().ends(0, "check smoke passed in", "Rehearsal verified")
        ended = time.time()

    await_metric(shop, "backup_verify_last_success_timestamp_seconds", lambda it: it and began < it[0] < ended)
    await_metric(shop, "backup_verify_duration_seconds", lambda it: it and 0 < it[0] < ended - began)
    await_metric(shop, "backup_verify_checked", lambda it: it == [1])
    report = doctor(rig)
    require("backups of stack shop: verified" in report, f"doctor doesn't show the success:\n{report}")


def damaged_pack(rig):
    """The node still has the same data in its history. The problem ends once the pack is whole again."""
    shop = rig.shop

    def packs():
        return set((rig.scratch / "backups").glob(f"volumes/{shop.name}_data/data/*/*"))

    # These rows make a pack that is larger than any with the names of files.
    shop.sql("insert into orders select -2, md5(n::text) from generate_series(1, 20000) n")
    earlier = packs()
    rig.swarm("stack", "backup", shop.name)
    pack = max(packs() - earlier, key=lambda it: it.stat().st_size)
    whole = pack.read_bytes()
    middle = len(whole) // 2
    pack.write_bytes(whole[:middle] + bytes([whole[middle] ^ 1]) + whole[middle + 1 :])
    with shop.unharmed():
        shop.verify().ends(1, "Rehearsal failed: the backup could not be restored")
    await_problem(shop, "fault")

    pack.write_bytes(whole)
    with shop.unharmed():
        shop.verify().ends(0, "Rehearsal verified")
    await_problem(shop, None)


def wrong_directory(rig):
    """The server writes beside its volume, so the backup is empty, and the fork starts with a new database."""
    astray = rig.deploy("astray", Release(data_folder="/var/run/postgresql/pg", has_cache_volume=True, has_check=False))
    rig.swarm("volume", "backup", "astray_data")
    with astray.unharmed():
        output = astray.verify().ends(0, "Rehearsal started", "nothing checked the data", "astray_cache began empty")
        require("verified" not in output, f"it claims more than it has checked:\n{output}")
        await_metric(astray, "backup_verify_checked", lambda it: it == [0])
        report = doctor(rig)
        require("backups of stack astray: started" in report, f"doctor doesn't show the start:\n{report}")

    with astray.unharmed(deploys=True):
        astray.up(has_check=True).ends(0)
        astray.deployed(has_check=True)
        astray.verify().ends(1, "Rehearsal failed: check smoke", 'relation "checks" does not exist')
    await_problem(astray, "fault")
    astray.remove()


def only_dump(rig):
    dump = "mkdir -p /data/dumps && pg_dumpall >/data/dumps/all"
    labels = {"swarm.backup.before": dump, "swarm.backup.path": "dumps"}
    dumped = rig.deploy("dumped", Release(volume_labels=labels))
    rig.swarm("stack", "backup", dumped.name)
    with dumped.unharmed():
        dumped.verify().ends(1, "Cannot rehearse", "only a dump")
    await_problem(dumped, "warning")
    await_metric(dumped, "backup_verify_last_success_timestamp_seconds", lambda it: it == [0])
    dumped.remove()
