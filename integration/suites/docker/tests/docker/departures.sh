# shellcheck shell=bash
# Functions for the commands of departures.txt, which run on the manager m1 of the cluster in $NODES.

# `swarm` is the program that the daemon runs.
read -r daemon _ <"$NODES/m1/daemon.pid"
PATH=$(dirname "$(readlink "/proc/$daemon/exe")"):$PATH
SOCKET=$NODES/m1/run/docker.sock
export DOCKER_HOST=unix://$SOCKET
QUIET=(busybox:test sh -c 'echo hello; head -c 50000000 /dev/zero >/big; exec httpd -f')
# shellcheck disable=SC2034
SURVIVOR=(sh -c 'echo hello; exec sleep 9999')

# The service `near` and the container `plain` run on m1, and the service `far` on w1.
prepare() {
    swarm service create --detach --name near --constraint node.role==manager "${QUIET[@]}" || return
    swarm service create --quiet --name far --constraint node.role==worker "${QUIET[@]}" || return
    docker run --detach --interactive --name plain "${QUIET[@]}" || return
    docker tag busybox:test 127.0.0.1:5999/silent || return
    # The builder outlives its first build.
    printf 'FROM busybox:test\nRUN true' | docker build --quiet - || return
    mkdir ~/project
    printf 'FROM busybox:test\nARG N\nRUN echo step $((6 * 7)); sleep 9999' >~/project/Dockerfile

    swarm context create prod --token "$(swarm user create --quiet ann --role admin)" 127.0.0.1:2377 || return
    swarm context export --docker prod >~/tls || return
    swarm context use default || return
    link=$(swarm ui --print) || return
    curl --silent --fail --insecure --noproxy '*' --cookie-jar ~/cookies --request POST \
        --header 'Origin: https://127.0.0.1:2378' --header "Authorization: Bearer ${link#*#}" https://127.0.0.1:2378/login || return
}

# Accepts connections, and never answers.
silent_registry() {
    python3 -uc 'import signal, socket; it = socket.create_server(("127.0.0.1", 5999)); print("listening"); signal.pause()'
}

# http PATH [OPTION...]: calls the Docker API, and prints the request and the answer.
http() { curl --silent --verbose --no-buffer --unix-socket "$SOCKET" "${@:2}" "http://docker$1"; }

# page PATH [OPTION...]
page() { curl --silent --include --no-buffer --insecure --noproxy '*' --cookie ~/cookies "${@:2}" "https://127.0.0.1:2378$1"; }

# tls COMMAND...: runs `docker` as a user of port 2377.
tls() {
    # shellcheck source=/dev/null
    . ~/tls
    "$@"
}

# like_ssh REQUEST: the relay is in a session of its own, so it only sees its pipes close, as under sshd.
like_ssh() {
    { printf '%s HTTP/1.1\r\nHost: docker\r\n\r\n' "$1" && cat; } | setsid swarm dial-stdio "$SOCKET" | cat
}

# Prints the start of its input, and reads no more.
stall() { head -c 3 && sleep 9999; }

# Prints its argument, and keeps its output open.
trickle() { echo "$1" && sleep 9999; }

# Writes over a megabyte, and reports when its reader takes no more.
flood() {
    python3 -c '
import os, select, signal
os.write(1, bytes(1 << 20))
while select.select([], [1], [], 3)[1]:
    os.write(1, bytes(4096))
os.write(2, b"blocked")
signal.pause()'
}

# Waits until the silent registry has a connection.
registry_client() { until ss --tcp --numeric state established 'dport = 5999' | grep 5999; do sleep 1; done; }

# Prints how many commands have outlived their clients, and ends them.
end_survivors() { docker exec plain sh -c 'pidof sleep | wc -w; killall -q sleep; true'; }

# A client leaves with its input unread. Its command prints a line afterwards, and must still get all of the input.
read_late() {
    id=$(http /containers/plain/exec --header 'Content-Type: application/json' --data '{"AttachStdin": true, "AttachStdout": true,
        "Cmd": ["sh", "-c", "until [ -e /go ]; do usleep 100000; done; echo late; md5sum >/sum"]}' | cut -d'"' -f4)
    python3 -c '
import hashlib, os, socket, sys
it = socket.socket(socket.AF_UNIX)
it.connect(sys.argv[1])
it.sendall(f"POST /exec/{sys.argv[2]}/start HTTP/1.1\r\nHost: docker\r\n".encode())
it.sendall(b"Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}")
it.recv(4096)
it.settimeout(3)
sent = hashlib.md5()
try:
    while data := os.urandom(9999):
        sent.update(data[:it.send(data)])
except TimeoutError:
    print(sent.hexdigest(), " -")' "$SOCKET" "$id" && docker exec plain touch /go
}
