# shellcheck shell=bash
# What the shell suites share: cleanup, waits, assertions and a test cluster. Source it; it also loads scripts/lib.sh,
# which changes to the repository's root. Python programs that a suite starts can import scriptkit.py.

# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../../scripts/lib.sh"
export PYTHONPATH=$ROOT/integration/tools/scriptkit

# Cleanup

# nextest signals the suite's whole process group. With these traps, bash first waits for the current command to exit,
# and the cleanup sees a failure.
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

DEFERRED=()

# defer COMMAND...: runs the command when the script exits, after its background jobs were killed. Like Go's `defer`,
# the last one runs first.
defer() {
    DEFERRED=("${*@Q}" "${DEFERRED[@]}")
    trap run_deferred EXIT
}

# on_failure COMMAND...: like `defer`, but only if the script fails or is terminated.
on_failure() { defer if_failed "$@"; }

if_failed() { [ "$exit_code" = 0 ] || "$@"; }

run_deferred() {
    local exit_code=$? job step
    # A second Ctrl-C must not leave half a cluster behind.
    trap '' HUP INT TERM
    for job in $(jobs -pr); do { kill -KILL "$job" && wait "$job"; } 2>/dev/null || :; done
    set +e
    for step in "${DEFERRED[@]}"; do
        # Not `(...) || ...`, which would turn `set -e` off for the step.
        (set -e; eval "$step")
        exit_code=$((exit_code ? exit_code : $?))
    done
    exit "$exit_code"
}

# make_scratch: sets `dir` to a temporary folder. A failure prints the end of each *.log in it.
make_scratch() {
    dir=$(mktemp -d)
    defer rm -rf "$dir"
    on_failure show_logs "$dir" '*.log'
}

# show_logs FOLDER PATTERN
show_logs() { compgen -G "$1/$2" | xargs -r tail --verbose --lines 30 >&2 || :; }

# remove_cgroups PREFIX: a cgroup outlives the namespaces of its processes, and is busy until they have exited.
remove_cgroups() { (within 10 find /sys/fs/cgroup -depth -type d -path "*/$1*" -delete) >&2 || :; }

# Waits

# within SECONDS COMMAND...: repeats the command until it succeeds, and prints the output of that attempt. At the
# deadline, the script fails with the output of the last attempt. Attempts run in a subshell, $POLL seconds apart.
within() {
    local deadline=$((SECONDS + $1)) last_output
    until last_output=$("${@:2}" 2>&1); do
        [ $SECONDS -lt $deadline ] || die "still fails after $1 s: ${*:2}"$'\n'"$last_output"
        sleep "${POLL:-0.2}"
    done
    [ -z "$last_output" ] || printf '%s\n' "$last_output"
}

# eventually COMMAND...: a silent `within`, for $PATIENCE seconds.
eventually() { within "${PATIENCE:-90}" "$@" >/dev/null; }

# Assertions. For any other condition, write `CONDITION || die MESSAGE`.

# assert_equal WHAT ACTUAL EXPECTED
assert_equal() { [ "$2" = "$3" ] || die "$1: expected '$3', found '$2'"; }

# assert_line FILE GREP_ARGUMENT...: a line of the file matches.
assert_line() { grep -q "${@:2}" "$1" || die "no line matches '${*: -1}' in:"$'\n'"$(<"$1")"; }

# prints TEXT COMMAND...: the command succeeds, and its stdout contains the text.
prints() {
    local output
    output=$("${@:2}") && [[ $output == *"$1"* ]] || die "expected \"$1\" from ${*:2}:"$'\n'"$output"
}

# fails COMMAND...: `!` as a command, for `prints` and the waits.
fails() { ! "$@"; }

# A test cluster

# The process id lets suites run side by side, and lets integration/tools/sweep remove the cluster of a killed suite.
export CLUSTER=t$$-script
CLUSTER_DIR=/var/lib/swarm-dev/$CLUSTER

# start_cluster MANAGERS WORKERS: the nodes are m1, m2, ... and w1, w2, ... The cluster is removed when the script
# exits. A failure first prints the end of each daemon's log.
start_cluster() {
    defer dev down --quiet
    on_failure show_logs "$CLUSTER_DIR" '*/daemon.log'
    dev up --quiet --managers "$1" --workers "$2" >/dev/null
}

# dev ARGUMENT...: runs `swarm dev` for the cluster. Its nodes must reach the suite's servers without a proxy.
dev() { NO_PROXY='*' "$PROGRAM" dev --name "$CLUSTER" "$@"; }

# socket_of NODE
socket_of() { echo "$CLUSTER_DIR/$1/run/swarm.sock"; }

# on NODE ARGUMENT...: runs `swarm` as root on that node.
on() { SWARM_SOCKET=$(socket_of "$1") "$PROGRAM" "${@:2}"; }

# start_containerd LOG: for a suite with its own mount and process namespaces. The socket is /run/test/c.sock.
start_containerd() {
    printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n' >/run/test/c.toml
    containerd --config /run/test/c.toml --root /run/test/containerd --address /run/test/c.sock >"$1" 2>&1 &
    eventually test -S /run/test/c.sock
}

# start_dockerd FOLDER LOG OPTION...: likewise, with its own network too. `need_dockerd` has unpacked the folder.
start_dockerd() {
    local tool libraries
    libraries=$1/usr/lib/$(uname -m)-linux-gnu
    mkdir /run/test/bin
    ln -s "$1/usr/sbin/docker-proxy" /run/test/bin
    ln -s "$1/usr/bin/tini-static" /run/test/bin/docker-init
    for tool in iptables ip6tables; do
        printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" XTABLES_LIBDIR="%s/xtables" exec "%s" %s "$@"\n' \
            "$libraries" "$libraries" "$1/usr/sbin/xtables-legacy-multi" $tool >/run/test/bin/$tool
        chmod +x /run/test/bin/$tool
    done
    PATH=/run/test/bin:$PATH "$1/usr/sbin/dockerd" --data-root /run/test/state \
        --exec-opt native.cgroupdriver=cgroupfs "${@:3}" >"$2" 2>&1 &
}

# Docker Hub

# start_hub ADDRESS [PREFIX...]: serves the model of Docker Hub from `$dir/hub`. PREFIX is such as `ip netns exec NAME`.
start_hub() {
    "${@:2}" "$ROOT/integration/tools/hub" serve "$dir/hub" "$1" >"$dir/hub.log" 2>&1 &
    eventually test -e "$dir/hub/ready"
}

# hub COMMAND ARGUMENT...: runs another command of integration/tools/hub for that model.
hub() {
    if [ "$1" = names ]; then
        "$ROOT/integration/tools/hub" names
    else
        "$ROOT/integration/tools/hub" "$1" "$dir/hub" "${@:2}"
    fi
}

# nginx_stand_in NAME ARCHIVE: a small image for pages that run nginx. BusyBox serves the same folder on the same port.
# Call `need_busybox` first.
nginx_stand_in() {
    local www=/usr/share/nginx/html
    "${SWARM_VM_BUILT:-$TARGET/debug}/mkimage" --name "$1" --out "$2" --label "name=$1" --file "$BUSYBOX":/bin/busybox \
        --file "$ROOT/docs/examples/shop/page-1.html:$www/index.html" \
        --cmd /bin/busybox --cmd sh --cmd -c --cmd "trap exit TERM; httpd -f -h $www & wait"
}

# Rust tests

# run_rust_test TARGET NAME: runs one test that needs the script's preparations. Fails if there is no such test.
run_rust_test() {
    cargo nextest run --workspace --test "$1" --ignore-default-filter --run-ignored all --retries 0 --filterset "test(=$2)"
}
