"""Production's users: a client of PostgreSQL outside the cluster, which counts the requests that it loses."""

import itertools
import socket
import struct
import threading

from scriptkit import Failure, require, wait_for

# Seconds between two requests.
PAUSE = 0.1
# Seconds after which a request is lost. A freeze for a copy only delays it.
TIMEOUT = 15


def query(address, sql):
    """Runs SQL on a new connection to a server that trusts its clients. Returns the first column of each row."""
    try:
        with socket.create_connection(address, TIMEOUT) as connection, connection.makefile("rwb") as stream:
            exchange(stream, b"", struct.pack("!I", 3 << 16) + b"user\0postgres\0\0")
            values = exchange(stream, b"Q", sql.encode() + b"\0")
            stream.write(b"X\0\0\0\4")
            return values
    except (OSError, struct.error) as error:
        raise Failure(f"{sql}: {error}") from None


def exchange(stream, kind, body):
    stream.write(kind + struct.pack("!I", len(body) + 4) + body)
    stream.flush()
    values = []
    while True:
        kind, length = struct.unpack("!cI", stream.read(5))
        body = stream.read(length - 4)
        if kind == b"Z":
            return values
        if kind == b"E":
            raise OSError(body.replace(b"\0", b" ").decode())
        if kind == b"D":
            values.append(body[6:].decode())


class Load:
    """Inserts orders until it is stopped, and never repeats a request."""

    def __init__(self, address, pause=PAUSE):
        self.address, self.pause = address, pause
        self.acknowledged = []
        self.lost = []
        self.stopped = threading.Event()
        threading.Thread(target=self.write, daemon=True).start()

    def write(self):
        for number in itertools.count(1):
            if self.stopped.wait(self.pause):
                return
            try:
                query(self.address, f"insert into orders (number, email) values ({number}, 'a@example.com')")
                self.acknowledged.append(number)
            except Failure as failure:
                self.lost.append(str(failure))

    def check(self):
        """The server still answers, has failed no request, and has each row that it acknowledged."""
        count = len(self.acknowledged)
        wait_for("more requests", lambda: self.lost or len(self.acknowledged) > count + 1)
        require(not self.lost, f"production has lost {len(self.lost)} requests: {self.lost[:3]}")
        required = set(self.acknowledged)
        missing = required - set(map(int, query(self.address, "select number from orders")))
        require(not missing, f"production lacks the orders {sorted(missing)[:10]}")
