"""Servers and clients for the cases of `test` that send traffic through the proxy.

usage: traffic.py serve
       traffic.py serve-grpc
       traffic.py websocket|grpc|load HOST ADDRESS STOP

A client prints `ready`, and goes on until the file STOP exists. It exits with 1 at the first failure.
"""

import http.client
import http.server
import os
import signal
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor


class Handler(http.server.BaseHTTPRequestHandler):
    """Answers with the task's name and the client's address. After an upgrade it echoes all bytes."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def do_GET(self):
        if self.headers["Upgrade"]:
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
            while data := self.rfile.read1():
                self.wfile.write(data)
            return
        body = f"{socket.gethostname()} {self.headers['X-Forwarded-For']}".encode()
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def serve():
    # A server that listens late and ends at once must lose no request either.
    time.sleep(1)
    http.server.ThreadingHTTPServer(("", 80), Handler).serve_forever()


def serve_grpc():
    import grpc

    echo = grpc.stream_stream_rpc_method_handler(lambda requests, _: requests)
    server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("test", {"Echo": echo})])
    server.add_insecure_port("0.0.0.0:80")
    server.start()
    server.wait_for_termination()


def rounds(stop):
    """Yields until the file exists, and once more. Prints `ready` before the second round."""
    yield
    print("ready", flush=True)
    while not os.path.exists(stop):
        time.sleep(0.01)
        yield
    yield


def connect(host, address):
    context = ssl.create_default_context(cafile=os.environ["ROOTS"])
    return context.wrap_socket(socket.create_connection((address, 443), timeout=10), server_hostname=host)


def websocket(host, address, stop):
    stream = connect(host, address)
    stream.sendall(f"GET / HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n".encode())
    assert (head := stream.recv(4096)).startswith(b"HTTP/1.1 101"), head
    for _ in rounds(stop):
        stream.sendall(b"x")
        assert stream.recv(1) == b"x", "the WebSocket was cut"


def grpc_stream(host, address, stop):
    import grpc

    with open(os.environ["ROOTS"], "rb") as roots:
        credentials = grpc.ssl_channel_credentials(roots.read())
    options = [("grpc.ssl_target_name_override", host), ("grpc.default_authority", host), ("grpc.enable_http_proxy", 0)]
    channel = grpc.secure_channel(f"{address}:443", credentials, options)
    answers = channel.stream_stream("/test/Echo")(b"x" for _ in rounds(stop))
    assert set(answers) == {b"x"}


def load(host, address, stop):
    """Sends POST, which no HTTP library repeats by itself."""
    connection, tasks = http.client.HTTPConnection(host), []
    connection.sock = connect(host, address)
    for _ in rounds(stop):
        connection.request("POST", "/", b"body")
        answer = connection.getresponse()
        body = answer.read()
        assert answer.status == 200 and body, (time.ctime(), answer.status, body)
        tasks.append(body.split()[0])
    print(f"{len(tasks)} requests to {len(set(tasks))} tasks; none failed", file=sys.stderr)


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
COMMANDS = {"serve": serve, "serve-grpc": serve_grpc, "websocket": websocket, "grpc": grpc_stream, "load": load}
COMMANDS[sys.argv[1]](*sys.argv[2:])
