"""A server for differential.py. It reports each request as it arrived, and appends its id to the file $JOURNAL.

The request header `Answer` selects one of ANSWERS, or a failure.
"""

import gzip
import hashlib
import json
import os
import signal
import socketserver
import sys
import threading
import time

# A request after this many idle seconds finds the connection closing: it is read, but not answered.
KEEP_ALIVE = 0.5
ZIPPED = gzip.compress(b"text" * 100, mtime=0)
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"
# What follows `HTTP/1.1 `. The report becomes the first header.
ANSWERS = {
    "plain": b"200 OK\r\nContent-Length: 2\r\n\r\nok",
    "head": b"200 OK\r\nContent-Length: 2\r\n\r\n",
    "empty": b"204 No Content\r\n\r\n",
    "html": b"200 OK\r\nContent-Length: 6\r\n\r\n<html>",
    "cookies": b"200 OK\r\nSet-Cookie: b=1\r\nSet-Cookie: a=2\r\nx_lower: \xe9\r\nContent-Length: 0\r\n\r\n",
    "hop-by-hop": b"200 OK\r\nConnection: X-Hop\r\nX-Hop: 1\r\nKeep-Alive: timeout=5\r\nContent-Length: 0\r\n\r\n",
    "redirect": b"302 Found\r\nLocation: http://other//a/../b?c;d\r\nContent-Length: 0\r\n\r\n",
    "partial": b"206 Partial Content\r\nContent-Range: bytes 0-1/9\r\nContent-Length: 2\r\n\r\nok",
    "not-modified": b'304 Not Modified\r\nETag: W/"1"\r\n\r\n',
    "reason": b"299 Own Reason\r\nContent-Length: 0\r\n\r\n",
    "unavailable": b"503 Service Unavailable\r\nRetry-After: 1\r\nContent-Length: 4\r\n\r\nbusy",
    "gzip": b"200 OK\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s" % (len(ZIPPED), ZIPPED),
    "large": b"200 OK\r\nContent-Length: 1048576\r\n\r\n" + bytes(range(256)) * 4096,
    "trailer": b"200 OK\r\nTrailer: Sum\r\n" + CHUNKED + b"2\r\nok\r\n0\r\nSum: 1\r\n\r\n",
    "hints": b"200 OK\r\nContent-Length: 2\r\n\r\nok",
    "events": b"200 OK\r\nContent-Type: text/event-stream\r\n" + CHUNKED + b"4\r\nmore\r\n",
    "upgrade": b"101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    "until-close": b"200 OK\r\n\r\nok",
    "cut-chunks": b"200 OK\r\n" + CHUNKED + b"2\r\nok\r\n",
    "cut-length": b"200 OK\r\nContent-Length: 2000000\r\n\r\n" + bytes(1000000),
}
stalled = threading.Lock()


def read_fields(stream):
    """Reads headers or trailers as pairs of name and value."""
    fields = []
    while (line := stream.readline()) != b"\r\n":
        if not line.endswith(b"\n"):
            raise EOFError
        name, _, value = line.decode("latin-1").partition(":")
        fields.append((name, value.strip(" \t\r\n")))
    return fields


def field(fields, name):
    return next((value for key, value in fields if key.lower() == name), None)


def read_exactly(stream, size):
    if len(data := stream.read(size)) < size:
        raise EOFError
    return data


def read_chunk(stream):
    if not (line := stream.readline()):
        raise EOFError
    size = int(line.split(b";")[0], 16)
    return read_exactly(stream, size + 2)[:-2] if size else b""


def read_body(stream, headers):
    """Returns body and trailers."""
    if field(headers, "transfer-encoding"):
        return b"".join(iter(lambda: read_chunk(stream), b"")), read_fields(stream)
    return read_exactly(stream, int(field(headers, "content-length") or 0)), []


def digest(body):
    return repr(body) if len(body) < 20 else f"{len(body)} bytes, {hashlib.sha256(body).hexdigest()[:8]}"


class Handler(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True
    answered_at = None

    def handle(self):
        try:
            while self.exchange():
                self.answered_at = time.monotonic()
        except (EOFError, ConnectionError):
            pass

    def exchange(self):
        """Returns whether the connection stays open."""
        line = self.rfile.readline().decode("latin-1").rstrip()
        is_late = self.answered_at and time.monotonic() - self.answered_at > KEEP_ALIVE
        headers = read_fields(self.rfile)
        with open(os.environ["JOURNAL"], "a") as journal:
            journal.write(f"{field(headers, 'request-id')}\n")
        if field(headers, "expect"):
            self.wfile.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        body, trailers = read_body(self.rfile, headers)
        answer = field(headers, "answer") or "plain"
        if answer == "crash":
            os._exit(1)
        with stalled:
            time.sleep(5 if answer == "stall" else 0)
        if is_late or answer not in ANSWERS:
            return False
        if answer == "hints":
            self.wfile.write(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n")
        report = json.dumps({"line": line, "headers": headers, "body": digest(body), "trailers": trailers})
        self.wfile.write(b"HTTP/1.1 " + ANSWERS[answer].replace(b"\r\n", f"\r\nReport: {report}\r\n".encode(), 1))
        if answer in ("events", "upgrade"):
            # Neither stream ends, so a proxy that buffers passes nothing on.
            while data := self.rfile.read1():
                self.wfile.write(data)
        return answer not in ("events", "upgrade", "until-close", "cut-chunks", "cut-length")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 1024


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    Server(("", int(sys.argv[1])), Handler).serve_forever()
