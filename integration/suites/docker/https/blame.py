"""A server and clients for blame.sh.

usage: blame.py serve|serve-tls|serve-grpc-tls
       blame.py stranger HOST ADDRESS
       blame.py calls HOST ADDRESS METHOD...

The server answers `/` as $MODE says, and each other path as its name says: ok, error, close or hang.
With TLS, it reads key and certificate from the secret `pair`.
"""

import http.server
import os
import signal
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor

PAIR = "/run/secrets/pair"
CHUNKED = "Transfer-Encoding: chunked"
UPGRADE = "Connection: Upgrade"
# The request line, the headers, and what follows: text to send, or seconds to wait.
STRANGE_REQUESTS = [
    ("GET /", [UPGRADE, "Upgrade: é"], []),
    ("GET /", [UPGRADE, "Upgrade: unknown"], []),
    ("GET /", [UPGRADE, "Upgrade: websocket"], []),
    ("GET /", ["Content-Type: application/grpc"], []),
    ("GET /", ["Content-Type: application/grpc", "Accept: text/event-stream"], []),
    ("GET /", ["Content-Type: text/plain", "Content-Type: application/grpc"], []),
    ("CONNECT /", [], []),
    ("DELETE /", [], []),
    ("GET /", [CHUNKED], ["no size\r\n"]),
    ("POST /", [CHUNKED, "Expect: 100-continue"], [0.5, "no size\r\n"]),
    ("POST /", [CHUNKED, "Trailer: é"], ["0\r\n\r\n"]),
    ("POST /", [CHUNKED], ["1\r\na\r\n0\r\nno colon\r\n\r\n"]),
    ("PUT /", [CHUNKED], ["1\r\na\r\n0\r\n\r\n"]),
    ("POST /", ["Content-Length: 2"], ["a", 0.5, None]),
    ("POST /", ["Content-Length: 2"], ["a", 3, None]),
    # The server closes the connection after 4 s.
    ("POST /", ["Content-Length: 2"], ["a", 5, "b"]),
    ("GET /hang", [], [0.5, None]),
]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    timeout = 4

    def do_GET(self):
        if self.headers["Transfer-Encoding"]:
            while self.rfile.readline() not in (b"\r\n", b""):
                pass
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        mode = self.path.split("?")[0][1:] or os.environ.get("MODE", "ok")
        if mode == "hang":
            time.sleep(60)
        if mode == "close" or self.headers["Upgrade"]:
            self.close_connection = True
            return
        body = b"tls" if isinstance(self.connection, ssl.SSLSocket) else b"plain"
        self.send_response(500 if mode == "error" else 200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128


def serve(has_tls=False):
    server = Server(("", 8443), Handler)
    if has_tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(PAIR)
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()


def serve_grpc_tls():
    """Each method ends with the status in its name."""
    import grpc

    def handler(code):
        def answer(request, context):
            context.set_code(code)
            return request

        return grpc.unary_unary_rpc_method_handler(answer)

    methods = {code.name: handler(code) for code in grpc.StatusCode}
    server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("test", methods)])
    with open(PAIR, "rb") as file:
        pair = file.read()
    server.add_secure_port("0.0.0.0:8443", grpc.ssl_server_credentials([(pair, pair)]))
    server.start()
    server.wait_for_termination()


def calls(host, address, *methods):
    """Prints the status of each call."""
    import grpc

    with open(os.environ["ROOTS"], "rb") as roots:
        credentials = grpc.ssl_channel_credentials(roots.read())
    options = [("grpc.ssl_target_name_override", host), ("grpc.default_authority", host), ("grpc.enable_http_proxy", 0)]
    channel = grpc.secure_channel(f"{address}:443", credentials, options)
    print(*(channel.unary_unary(f"/test/{it}").future(b"x", timeout=20).code().name for it in methods))


def stranger(host, address):
    """Sends each strange request three times. `None` closes the connection without reading."""
    context = ssl.create_default_context(cafile=os.environ["ROOTS"])

    def send(request):
        line, headers, steps = request
        with context.wrap_socket(socket.create_connection((address, 443), timeout=30), server_hostname=host) as stream:
            stream.sendall("\r\n".join([f"{line} HTTP/1.1", f"Host: {host}", *headers, "", ""]).encode())
            for step in steps:
                if step is None:
                    return "left"
                if isinstance(step, str):
                    stream.sendall(step.encode())
                else:
                    time.sleep(step)
            return stream.recv(12)[9:].decode()

    with ThreadPoolExecutor(len(STRANGE_REQUESTS)) as pool:
        print(*pool.map(send, STRANGE_REQUESTS * 3))


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
COMMANDS = {"serve": serve, "serve-tls": lambda: serve(has_tls=True), "serve-grpc-tls": serve_grpc_tls}
COMMANDS |= {"stranger": stranger, "calls": calls}
COMMANDS[sys.argv[1]](*sys.argv[2:])
