"""A server for options.sh and balancer.sh. It answers with its task's name and the headers of the request.

At /verify it is an auth service: it lets pass the cookie `user=ann`, and each request for /public.
"""

import http.server
import os
import signal
import socket
import sys
import time


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        size = len(self.rfile.read(int(self.headers["Content-Length"] or 0)))
        status, headers = 200, {"Content-Type": "text/plain"}
        if self.path == "/verify" and self.headers["Cookie"] == "user=ann":
            headers["Remote-User"] = "ann"
        elif self.path == "/verify" and self.headers["X-Forwarded-Uri"] != "/public":
            status, headers["Location"] = 302, "/login"
        body = f"task: {socket.gethostname()}\nsize: {size}\n{self.headers}".ljust(2000).encode()
        self.send_response(status)
        for header in {**headers, "Content-Length": len(body)}.items():
            self.send_header(*header)
        self.end_headers()
        time.sleep(int(self.headers["Pause"] or 0))
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
time.sleep(int(sys.argv[1]))
http.server.ThreadingHTTPServer.request_queue_size = 1024
http.server.ThreadingHTTPServer(("", 80), Handler).serve_forever()
