"""A server for failures.sh. It passes the node's port probe, and then fails.

usage: failing.py refuse|stall|hang|crash
"""

import os
import signal
import socket
import sys

signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
listener = socket.create_server(("", 80), backlog=0)
listener.accept()[0].close()
if sys.argv[1] == "refuse":
    listener.close()
elif sys.argv[1] == "stall":
    # The accept queue is now full, so the kernel drops new connections, as an unreachable host does.
    queued = socket.create_connection(("127.0.0.1", 80))
elif sys.argv[1] == "hang":
    # The kernel accepts connections and requests for a process that never reads them.
    listener.listen(100)
else:
    while not listener.accept()[0].recv(4096):
        pass
    os._exit(1)
signal.pause()
