"""The cases of `swarm up --rehearse`."""

import http.server
import threading

import archives
from rig import PATIENCE, Command, Release
from scriptkit import eventually, require

GOOD_MIGRATION = "alter table orders add column if not exists note text"
# It succeeds on an empty table.
BAD_MIGRATION = "alter table orders alter email set not null"
NULL_VALUES = 'column "email" of relation "orders" contains null values'
NOT_DEPLOYED = "Nothing was deployed."


def good_release(rig):
    """The tag moves during the check, and production must still get the build that was rehearsed."""
    shop = rig.shop
    changes = {"app": "app:2", "migration": GOOD_MIGRATION}
    rig.load_app("2", "rehearsed")
    with shop.unharmed(deploys=True), shop.holding_checks():
        up = shop.up("--rehearse", **changes)
        shop.await_check(up)
        rehearsed = shop.image_of(f"{shop.fork}_app")
        require(shop.image_of("shop_app") != rehearsed, "production has the release before the verdict")
        rig.load_app("2", "later")
        shop.release_check()
        up.ends(0, "migration migrate completed in", "check smoke passed in", "Rehearsal verified")
        shop.deployed(**changes)

    print_build = ("/bin/busybox", "sh", "-c", "echo $BUILD")
    require(rig.swarm("run", "--rm", "--network=none", "app:2", *print_build) == "later", "the tag has not moved")
    deployed = shop.image_of("shop_app")
    require("@sha256:" in rehearsed and deployed == rehearsed, f"rehearsed {rehearsed}, but deployed {deployed}")
    require(rig.swarm("exec", "shop_app.1", *print_build) == "rehearsed", "production runs another build")
    shop.sql("select note from orders limit 1")
    rig.load_app("2", "rehearsed")


def bad_migration(rig):
    """The override is only for "cannot rehearse". The logs outlive the fork."""
    shop = rig.shop
    with shop.unharmed():
        up = shop.up("--rehearse", "--allow-unrehearsed", migration=BAD_MIGRATION)
        up.ends(1, "migration migrate failed after", "Rehearsal failed", NULL_VALUES, NOT_DEPLOYED)
    Command(rig, "stack", "logs", shop.fork).ends(0, NULL_VALUES)


def new_major(rig):
    shop = rig.shop
    with shop.unharmed():
        up = shop.up("--rehearse", database=archives.NEW_POSTGRES)
        up.ends(1, "Rehearsal failed: service db", "database files are incompatible with server", NOT_DEPLOYED)


def keep_fork(rig):
    """A kept fork has the data, and blocks the next rehearsal until the advised command removes it."""
    shop = rig.shop
    removal = f"down --volumes --project-name {shop.fork}"
    with shop.unharmed():
        shop.up("--rehearse", "--keep-fork", migration=BAD_MIGRATION).ends(1, "Rehearsal failed", f"`swarm {removal}`")
        shop.up("--rehearse", migration="select 2").ends(1, "Cannot rehearse", shop.fork, NOT_DEPLOYED)
        require(shop.sql_in_fork("select count(*) from orders where email is null") == "1", "the fork lacks the row")
        require(rig.leftovers(), "the search for leftovers misses a whole fork")
        rig.swarm(*removal.split(), "--yes", cwd=shop.folder)


class Internet(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests += 1
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


def needs_internet(rig):
    """This machine's address in the cluster's network stands for the internet."""
    gateway = rig.addresses["m3"].rpartition(".")[0] + ".1"
    server = http.server.HTTPServer((gateway, 0), Internet)
    server.requests = 0
    threading.Thread(target=server.serve_forever, daemon=True).start()
    online = rig.deploy("online", Release(app_needs=f"wget -qO /dev/null http://{gateway}:{server.server_port}/"))
    with online.unharmed():
        up = online.up("--rehearse", migration=GOOD_MIGRATION)
        up.ends(1, "Cannot rehearse: the current revision fails", "service app", NOT_DEPLOYED, "--allow-unrehearsed")
    require(server.requests == 1, f"expected only production's request, found {server.requests}")
    with online.unharmed(deploys=True):
        up = online.up("--rehearse", "--allow-unrehearsed", migration=GOOD_MIGRATION)
        up.ends(0, "Cannot rehearse", "Deploying without a rehearsal")
    online.sql("select note from orders limit 1")
    online.remove()
    server.shutdown()


def client_killed(rig):
    """Once during the check, which then passes, and once before the client has sent the release."""
    shop = rig.shop
    with shop.unharmed(), shop.holding_checks():
        up = shop.up("--rehearse", migration="select 3")
        shop.await_check(up)
        up.kill()
        shop.release_check()
    with shop.unharmed():
        up = shop.up("--rehearse", migration="select 3")
        shop.await_fork(up)
        up.kill()


def leader_killed(rig):
    """Once while the fork starts, and once during the check. The client still gets the verdict."""
    shop = rig.shop

    def lead():
        eventually(PATIENCE, rig.swarm, "node", "lead", "m1")

    lead()
    with shop.unharmed(), shop.holding_checks():
        up = shop.up("--rehearse", "--dry-run", migration="select 4")
        shop.await_fork(up)
        rig.dev("kill", "m1")
        shop.await_check(up)
        rig.dev("start", "m1")
        lead()
        rig.dev("kill", "m1")
        shop.release_check()
        up.ends(0, "Rehearsal verified", NOT_DEPLOYED)
        rig.dev("start", "m1")
