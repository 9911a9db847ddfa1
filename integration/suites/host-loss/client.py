"""The world outside the cluster: visitors, the receiver of alerts, and the provider of the floating address."""

import http.client
import json
import re
import socket
import ssl
import threading
import time
import uuid
from collections import deque
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from scriptkit import Failure, require

# Seconds. On slow hosts the client waits longer, but such a request still counts as an outage.
TIMEOUT = 2
# Method, host name and path of each kind of request.
REQUESTS = {
    "page": ("GET", "shop.localhost", "/"),
    "order": ("POST", "shop.localhost", "/orders"),
    "note": ("POST", "notes.localhost", "/"),
    "all notes": ("GET", "notes.localhost", "/"),
}


class Client:
    def __init__(self, root_certificate, slowdown):
        self.tls = ssl.create_default_context(cadata=root_certificate)
        self.timeout, self.pause = TIMEOUT * slowdown, 0.2 * slowdown

    def request(self, address, kind, item=None):
        method, host, path = REQUESTS[kind]
        connection = http.client.HTTPConnection(host)
        try:
            connection.sock = socket.create_connection((address, 443), self.timeout)
            connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=host)
            body = f"item={item}" if method == "POST" else None
            connection.request(method, path, body, {"Content-Type": "application/x-www-form-urlencoded"})
            response = connection.getresponse()
            require(response.status in (200, 201), f"{kind} at {address}: status {response.status}")
            return json.load(response)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Failure(f"{kind} at {address}: {error}") from None
        finally:
            connection.close()


@dataclass
class Attempt:
    item: str
    sent: float
    ended: float
    answer: dict | None
    error: str | None


class Visitor(threading.Thread):
    """Sends one request after the other, each on a new connection, until `stop`."""

    def __init__(self, client, address, kind):
        super().__init__(daemon=True)
        self.client, self.address, self.kind = client, address, kind
        self.attempts = []
        self.stopping = threading.Event()
        self.start()

    def run(self):
        while not self.stopping.wait(self.client.pause):
            item, sent, answer, error = uuid.uuid4().hex, time.time(), None, None
            try:
                answer = self.client.request(self.address, self.kind, item)
            except Failure as failure:
                error = str(failure)
            self.attempts.append(Attempt(item, sent, time.time(), answer, error))

    def stop(self):
        self.stopping.set()
        self.join()

    def acknowledged(self):
        return [it for it in self.attempts if not it.error]

    def check_served(self, since):
        """The last five requests began after `since`, and succeeded."""
        last = [it for it in self.attempts[-5:] if it.sent > since]
        for attempt in last:
            require(not attempt.error, attempt.error)
        require(len(last) == 5, f"{self.kind}: too few requests")

    def outage(self, start, end):
        """When the first failed or slow request between `start` and `end` began, and when answers came again."""
        failed = [it for it in self.attempts if (it.error or it.ended - it.sent > TIMEOUT) and start < it.ended < end]
        if not failed:
            return start, start
        return failed[0].sent, next(it.ended for it in self.acknowledged() if it.sent >= failed[-1].sent)


class Receiver(ThreadingHTTPServer):
    """Records what is posted to each path."""

    def __init__(self, address):
        super().__init__((address, 0), Handler)
        self.url = f"http://{address}:{self.server_port}"
        self.posts = {"/all": [], "/faults": [], "/provider": []}
        self.faults = deque()
        self.failovers = []
        self.last_heartbeat = 0
        self.last_claim = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def accept(self, path, text):
        # The provider refuses the first call of each new holder, so the hook must be repeated.
        if path == "/provider" and text != self.last_claim:
            self.last_claim = text
            return False
        self.posts[path].append(text)
        if path == "/faults" and is_only_failover(text):
            self.failovers.append(text)
        elif path == "/faults" or "FAULT" in text:
            self.faults.append(text)
        return True

    def take_faults(self):
        """The faults that were alerted since the last call."""
        return [self.faults.popleft() for _ in range(len(self.faults))]


def is_only_failover(alert):
    """A failover that left writes behind also goes to a receiver of faults, with its cause."""
    lines = alert.removeprefix("[faults] ").splitlines()
    line = r"Fix: |(FAULT:|RESOLVED:|Still:|Cause:|-) (node \w+ is down|volume shop_notes has failed over)"
    return "has failed over" in alert and all(re.match(line, it) for it in lines)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.last_heartbeat = time.time()
        self.send_response_only(204)
        self.end_headers()

    def do_POST(self):
        text = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.send_response_only(204 if self.server.accept(self.path, text) else 503)
        self.end_headers()
