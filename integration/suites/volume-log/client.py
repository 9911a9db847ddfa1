"""A client of PostgreSQL that runs outside the cluster, and so outlives each fault."""

import itertools
import socket
import struct
import threading
import time

from scriptkit import Failure

# Seconds between two inserts.
PAUSE = 0.02
# After this many rows the server begins another log file, so that it also recycles them.
ROWS_PER_LOG_FILE = 400


class Connection:
    """PostgreSQL's simple query protocol, for a server that trusts its clients. Any error is an OSError."""

    def __init__(self, address, timeout):
        with socket.create_connection(address, timeout=1) as connected:
            connected.settimeout(timeout)
            self.stream = connected.makefile("rwb")
        self.request(b"", struct.pack("!I", 3 << 16) + b"user\0postgres\0\0")

    def query(self, sql):
        """Returns the first column of each row, once the server has committed."""
        return self.request(b"Q", sql.encode() + b"\0")

    def request(self, kind, body):
        self.stream.write(kind + struct.pack("!I", len(body) + 4) + body)
        self.stream.flush()
        values = []
        while True:
            kind, length = struct.unpack("!cI", self.read(5))
            body = self.read(length - 4)
            if kind == b"Z":
                return values
            if kind == b"E":
                raise OSError(body.replace(b"\0", b" ").decode())
            if kind == b"D":
                values.append(body[6:].decode())

    def read(self, length):
        data = self.stream.read(length)
        if len(data) < length:
            raise OSError("the server has closed the connection")
        return data


class Client:
    """Inserts numbers into whichever server answers, and records those that it has acknowledged."""

    def __init__(self, addresses):
        self.addresses = addresses
        self.acknowledged = []
        # Acknowledged by a server that had a row in the table `doomed`. A restore is about to take these away.
        self.doomed = []
        self.is_stopped = False
        threading.Thread(target=self.write, daemon=True).start()

    def write(self):
        numbers = itertools.count(1)
        for address in itertools.cycle(self.addresses):
            if self.is_stopped:
                return
            try:
                connection = Connection(address, timeout=3)
                for number in numbers:
                    [count] = connection.query(f"insert into rows values ({number}) returning (select count(*) from doomed)")
                    (self.acknowledged if count == "0" else self.doomed).append(number)
                    if number % ROWS_PER_LOG_FILE == 0:
                        connection.query("select pg_switch_wal()")
                    time.sleep(PAUSE)
            except OSError:
                time.sleep(0.1)

    def query(self, sql):
        errors = []
        for address in self.addresses:
            try:
                return Connection(address, timeout=60).query(sql)
            except OSError as error:
                errors.append(str(error))
        raise Failure(f"{sql}: {errors}")
