"""Keeps notes in SQLite. Ignores SIGTERM, as process 1 does by default, so it writes until it is killed."""

import json
import sqlite3
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

STARTED = time.time()
lock = threading.Lock()
database = sqlite3.connect("/data/notes.db", isolation_level=None, check_same_thread=False)
database.execute("create table if not exists notes (item text)")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        with lock:
            items = [item for (item,) in database.execute("select item from notes")]
            (integrity,) = database.execute("pragma integrity_check").fetchone()
        self.answer({"items": items, "integrity": integrity})

    def do_POST(self):
        item = self.rfile.read(int(self.headers["Content-Length"])).decode().removeprefix("item=")
        with lock:
            database.execute("insert into notes values (?)", [item])
        self.answer({"writer_started": STARTED, "committed": time.time()})

    def answer(self, value):
        body = json.dumps(value).encode()
        self.send_response_only(200)
        # A proxy in Go sometimes cuts an answer of unknown length to a POST: https://go.dev/issue/40747.
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
