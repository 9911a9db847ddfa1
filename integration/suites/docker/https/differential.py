"""Sends the same requests to witness.py directly and through its route, and compares both sides' view.

usage: differential.py compare HOST PROXY TASK       prints each difference
       differential.py half-close HOST PROXY         closes the sending side after each request
       differential.py load HOST PROXY STOP          repeats the requests until the file STOP exists
       differential.py idle HOST PROXY               meets connections that the task closes
       differential.py guard HOST PROXY STATUS       fails unless each spelling of /admin gets STATUS or 400

PROXY and TASK are ADDRESS:PORT. $JOURNAL has the ids of the requests that have reached a task.
"""

import collections
import difflib
import itertools
import json
import os
import socket
import ssl
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from witness import (
    ANSWERS,
    CHUNKED,
    KEEP_ALIVE,
    digest,
    field,
    read_body,
    read_chunk,
    read_exactly,
    read_fields,
)

TARGETS = """
/ /a/ /a//b //a /a/// /a.b/..c/... /.well-known/a /a;b=c /a:b@c,d=e+f&g /a%20b /a%2Fb /a%2F%2Fb /a%25b /a%252e%252e/b
/a%3Fb%23c%3B /a%00b /a%5Cb /%C3%A9 /%FF /a%2fb /%61%7E /\xc3\xa9 /a|b /a%2Fb|c /a%zz /a#b
/a/./b /a/../b /a/.. /a/%2e%2E/b /a/..%2fb /a%2F../b /a/..;/b /a/..\\b /a/..%5cb /a%2F.%2Fb|
/? /?a /?b=2&a=1&a=0 /?a=&&=b /?a=b+c%20d /?a=%2f%7E /?a=%zz% /?a[]={"b"}|\xc3\xa9 /?a=//b/../c?d /?a=1%3Bb=2
/?a=1;b=2 //a//b?c=1;d=//e https://HOST/a//b?c http:http://HOST/a
""".split()
METHODS = "POST PUT PATCH DELETE OPTIONS TRACE PROPFIND LOCK QUERY get".split()
HEADERS = {
    "repeated": "A: 2\r\nB: 0\r\nA: 1\r\nCookie: a=1\r\nCookie: b=2",
    "odd values": 'Empty:\r\nBytes: \xe9\t"a,  b"\r\nLong: ' + "a" * 16000,
    "odd names": "x-lower: 1\r\nUnder_Score: 2\r\nDotted.Name: 3",
    "credentials": "Authorization: Basic YTpi\r\nUser-Agent: test\r\nRange: bytes=0-1\r\nForwarded: for=192.0.2.1",
    "hop-by-hop": "Connection: X-Hop\r\nX-Hop: 1\r\nKeep-Alive: 5\r\nProxy-Authorization: a\r\nTE: gzip",
    "forged": "X-Forwarded-Prefix: /a\r\nX-Forwarded-Uri: /b",
    "the proxy's names": "X-Swarm-Target: a\r\nX-Swarm-Path: b",
    "too long": "Long: " + "a" * 40000,
    "invalid name": "A B: 1",
    "invalid upgrade": "Connection: Upgrade\r\nUpgrade: \xe9",
}
# The proxy adds these to each request.
ADDED = {"x-real-ip"} | {f"x-forwarded-{name}" for name in ("for", "host", "port", "proto", "server")}
ADMIN_PATHS = """
/admin /admin/ //admin ///admin//a /%61dmin /./admin /a/../admin /a/%2e%2e/admin /a/..%2Fadmin /a/..;/admin //admin?a;b
/.;/admin /.%2Fadmin /.\\admin /a%2F..%2Fadmin/| https://HOST//admin http:http://HOST/admin http:admin
""".split()


def request(line, *headers, rest=b"\r\n", encoding="Accept-Encoding: identity"):
    head = [line if " HTTP/" in line else f"{line} HTTP/1.1", "Host: HOST", "Request-Id: <ID>", encoding, *headers]
    return "".join(f"{it}\r\n" for it in head if it).encode("latin-1") + rest


def sized(body):
    return b"Content-Length: %d\r\n\r\n%s" % (len(body), body)


def requests():
    for target in TARGETS:
        yield f"GET {ascii(target)[1:-1]}", request(f"GET {target}")
    for method in METHODS:
        yield f"{method} with a body", request(f"{method} /", rest=sized(b"body"))
    for name, headers in HEADERS.items():
        yield f"headers: {name}", request("GET /", headers)
    for answer in sorted(ANSWERS.keys() - {"head", "upgrade"}):
        yield f"answer: {answer}", request("GET /", f"Answer: {answer}")
    yield "HEAD", request("HEAD /", "Answer: head")
    yield "OPTIONS *", request("OPTIONS *")
    yield "HTTP/1.0", request("GET / HTTP/1.0")
    yield "no Accept-Encoding", request("GET /", "Answer: gzip", encoding=None)
    yield "WebSocket", request("GET /a//b", "Answer: upgrade", "Connection: Upgrade", "Upgrade: websocket")
    yield "GET with a body", request("GET /", rest=sized(b"body"))
    yield "POST without a body", request("POST /")
    yield "large body", request("POST /", rest=sized(bytes(range(256)) * 4096))
    yield "Expect", request("POST /", "Expect: 100-continue", rest=sized(b"body"))
    yield "chunks", request("POST /", rest=CHUNKED + b"2;a=b\r\nbo\r\n2\r\ndy\r\n0\r\n\r\n")
    yield "chunks and a length", request("POST /", "Content-Length: 1", rest=CHUNKED + b"4\r\nbody\r\n0\r\n\r\n")
    yield "trailer", request("POST /", "Trailer: Sum", rest=CHUNKED + b"4\r\nbody\r\n0\r\nSum: 1\r\n\r\n")


def lines(kind, fields, ignored):
    """Neither the case of names nor the order of different names counts."""
    fields = sorted(((name.lower(), value) for name, value in fields), key=lambda it: it[0])
    return [f"{kind} {name}: {ascii(value)[1:-1]}" for name, value in fields if name not in ignored]


class Exchange:
    """One request. `view` has what the task and the client have seen."""

    def __init__(self, peer, message, half_close=False):
        self.id = uuid.uuid4().hex
        self.may_repeat = message.startswith((b"GET ", b"HEAD ", b"OPTIONS ", b"TRACE "))
        self.status = None
        self.from_task = False
        self.view = []
        with peer.connect() as connection, connection.makefile("rb") as stream:
            try:
                connection.sendall(message.replace(b"HOST", peer.host.encode()).replace(b"<ID>", self.id.encode()))
                if half_close:
                    # The method of a TLS socket would also stop decrypting.
                    socket.socket.shutdown(connection, socket.SHUT_WR)
                self.receive(connection, stream, message)
            except (EOFError, ConnectionError, ssl.SSLError):
                self.view.append("client: connection cut")

    def receive(self, connection, stream, message):
        while self.status in (None, 100, 103):
            status = stream.readline().decode("latin-1").rstrip().partition(" ")[2]
            headers = read_fields(stream)
            self.status = int(status[:3])
            if self.status == 103:
                self.view.append(f"client: {status}")
        self.from_task = field(headers, "report") is not None
        if not self.from_task:
            self.view = [f"the proxy answers {self.status}"]
            return
        report = json.loads(field(headers, "report"))
        self.view += [f"task: {ascii(report['line'])[1:-1]}", f"task body: {report['body']}", f"client: {status}"]
        self.view += lines("task header", report["headers"], ADDED | {"request-id"})
        self.view += lines("task trailer", report["trailers"], ())
        self.view += lines("client header", headers, {"report", "date"})
        trailers = []
        if self.status == 101:
            connection.sendall(b"ping")
            body = read_exactly(stream, 4)
        elif field(headers, "content-type") == "text/event-stream":
            body = read_chunk(stream)
        elif message.startswith(b"HEAD ") or self.status in (204, 304):
            body = b""
        elif field(headers, "content-length") or field(headers, "transfer-encoding"):
            body, trailers = read_body(stream, headers)
        else:
            body = stream.read()
        self.view += [f"client body: {digest(body)}", *lines("client trailer", trailers, ())]


class Peer:
    def __init__(self, host, address, tls=None):
        self.host = host
        self.address = tuple(address.split(":"))
        self.tls = tls

    def connect(self):
        connection = socket.create_connection(self.address, timeout=60)
        return self.tls.wrap_socket(connection, server_hostname=self.host) if self.tls else connection


def journal():
    with open(os.environ["JOURNAL"]) as file:
        return collections.Counter(file.read().split())


def check_arrivals(exchanges):
    arrivals = journal()
    for it in exchanges:
        if it.status in range(200, 300):
            assert it.from_task and arrivals[it.id], f"a success did not come from a task: {it.view}"
        assert it.status != 400 or not arrivals[it.id], "a refused request has reached a task"
        assert it.may_repeat or arrivals[it.id] <= 1, f"a request was sent twice: {it.view}"


def compare(proxy, task_address):
    task = Peer(proxy.host, task_address)
    for name, message in requests():
        direct = Exchange(task, message)
        routed = Exchange(proxy, message)
        assert direct.from_task, f"{name}: {direct.view}"
        if not routed.from_task:
            print(f"{name}\n  {routed.view[0]}")
        elif direct.view != routed.view:
            changes = (it for it in difflib.ndiff(direct.view, routed.view) if it[0] in "+-")
            print(name, *sorted(changes, key=lambda it: it[0] == "+"), sep="\n  ")


def half_close(proxy):
    encodings = [f"Accept-Encoding: {it}" for it in ("identity", "gzip", "br")] * 30
    messages = (request("POST /", rest=sized(b"body"), encoding=it) for it in encodings)
    check_arrivals([Exchange(proxy, it, half_close=True) for it in messages])


def load(proxy, stop):
    """Each request must fare as it does with healthy tasks, or fail visibly."""
    # Go answers `OPTIONS *` itself, and a response without a length cannot show that its task has died.
    cases = [it for it in requests() if it[0] not in ("OPTIONS *", "answer: until-close")]
    expected = {name: Exchange(proxy, message).view for name, message in cases}
    print("ready", flush=True)
    failures = [f"the proxy answers {status}" for status in (502, 503, 504)] + ["client: connection cut"]

    def repeat(first):
        exchanges = []
        for name, message in itertools.cycle(cases[first:] + cases[:first]):
            if os.path.exists(stop):
                break
            exchanges.append(routed := Exchange(proxy, message))
            assert routed.view == expected[name] or routed.view[-1] in failures, f"{name}: {routed.view}"
            exchanges.append(Exchange(proxy, request("POST /", rest=sized(b"body")), half_close=True))
            time.sleep(0.05)
        return exchanges

    with ThreadPoolExecutor() as pool:
        exchanges = list(itertools.chain.from_iterable(pool.map(repeat, range(0, len(cases), 25))))
    check_arrivals(exchanges)
    statuses = collections.Counter(it.status for it in exchanges)
    assert statuses[200] > len(cases), f"too few requests have succeeded: {statuses}"
    print(f"{len(exchanges)} requests: {dict(statuses.most_common())}", file=sys.stderr)


def idle(proxy):
    for _ in range(6):
        late = Exchange(proxy, request("POST /", rest=sized(b"body")))
        assert late.status == 200, f"the proxy has reused an idle connection: {late.view}"
        time.sleep(KEEP_ALIVE + 0.2)
    for method in ("POST", "PATCH", "PUT", "DELETE"):
        for body in (b"", b"body"):
            # The first request leaves a connection for the second.
            Exchange(proxy, request("GET /"))
            dropped = Exchange(proxy, request(f"{method} /", "Answer: drop", rest=sized(body)))
            assert (dropped.status, journal()[dropped.id]) == (502, 1), f"{method} {body}: {dropped.view}"


def guard(proxy, status):
    for target in ADMIN_PATHS:
        routed = Exchange(proxy, request(f"GET {target}"))
        assert routed.status in (int(status), 400) and not routed.from_task, f"{target}: {routed.view}"


context = ssl.create_default_context(cafile=os.environ["ROOTS"])
COMMANDS = {"compare": compare, "half-close": half_close, "load": load, "idle": idle, "guard": guard}
COMMANDS[sys.argv[1]](Peer(*sys.argv[2:4], context), *sys.argv[4:])
