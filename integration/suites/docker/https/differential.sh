# shellcheck shell=bash disable=SC2154 # `test` defines the variables and the helpers
# The cases of `test` that compare a route with a direct connection to its task. They use the helpers of
# options.sh and traffic.sh. docs/reference/routes.md explains each entry of differences.txt.

HERE=$PWD/integration/suites/docker/https

# witness NAME OPTION...: serves NAME.internal by witness.py.
witness() {
    on m1 ca --https >"$dir/internal.pem"
    touch "$dir/journal"
    TRAFFIC=$HERE/witness.py python_service "$1" 80 \
        --mount "type=bind,source=$dir/journal,target=/journal" --env JOURNAL=/journal \
        --label swarm.shared-folders=/journal "${@:2}"
    eventually answers 200 "https://$1.internal/"
}

# differential COMMAND HOST ARGUMENT...: runs differential.py against the proxy of m1.
differential() {
    ROOTS=$dir/internal.pem JOURNAL=$dir/journal \
        /usr/bin/python3 -B "$HERE/differential.py" "$1" "$2" "${address[m1]}:443" "${@:3}"
}

# has_known_differences: compares the route of the service `same` with its published port.
has_known_differences() {
    differential compare same.internal "${address[m2]}:8080" >"$dir/differences"
    diff -u "$HERE/differences.txt" "$dir/differences" >&2 || die "the route differs from its task in other ways"
}

# receives TARGET URL: whether the task gets this target for the URL.
receives() { shows "^report: .*\"GET $1 HTTP" "$2" --path-as-is; }

case_same_requests() {
    witness same --constraint node.hostname==m2 --publish mode=host,published=8080,target=80
    has_known_differences
    differential half-close same.internal

    option same access-log=true headers='Marker: 1'
    eventually shows ^marker: https://same.internal/
    on m1 --quiet service update --detach --label-rm swarm.https.headers same >/dev/null
    eventually lacks_marker
    has_known_differences
    option same compress=true
    eventually shows '^vary: accept-encoding' https://same.internal/ -H 'Accept-Encoding: gzip'
    differential half-close same.internal

    # A second route on the host name, and an auth service, decide by the path.
    mirror gate --label swarm.https=same.internal/admin,gate.internal --label swarm.https.allow=192.0.2.1
    eventually answers 403 https://same.internal/admin
    differential guard same.internal 403
    receives /a/b/ https://same.internal//a///b//
    receives /admins https://same.internal//admins
    on m1 --quiet service update --detach --label-add swarm.https=gate.internal gate >/dev/null
    eventually receives //admin https://same.internal//admin
    option same forward-auth=gate
    eventually receives /admin https://same.internal//admin
    on m1 service rm same gate >/dev/null
}

lacks_marker() { answers 200 https://same.internal/ && ! grep -qi ^marker: "$dir/answer"; }

# fail_task HOW: lets a task of the service `shaky` crash or stall.
fail_task() { responds shaky.internal 30 '^50[24] ' -d body -H "Answer: $1"; }

case_same_under_faults() {
    local load replicas order
    witness shaky --label swarm.https.response-timeout=3s --restart-delay 1s
    differential load shaky.internal "$dir/stop-load" >"$dir/load" &
    load=$!
    eventually grep -q ready "$dir/load"
    for replicas in 1 2; do
        on m1 --quiet service scale shaky=$replicas >/dev/null
        for order in stop-first start-first; do
            on m1 --quiet service update --force --update-order $order shaky >/dev/null
        done
        fail_task stall
        fail_task crash
        eventually answers 200 https://shaky.internal/
    done
    touch "$dir/stop-load"
    wait $load || die "a request has changed while tasks failed"
    rm "$dir/stop-load"
    on m1 service rm shaky >/dev/null
}

case_idle_connections() {
    witness idle
    differential idle idle.internal
    on m1 service rm idle >/dev/null
}
