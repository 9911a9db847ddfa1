# shellcheck shell=bash disable=SC2154 # `test` defines the variables and the helpers
# The cases of `test` for tasks that fail. They use the helpers of options.sh and requests.sh.

# failing NAME HOW OPTION...: serves NAME.internal by failing.py.
failing() { TRAFFIC=$PWD/integration/suites/docker/https/failing.py python_service "$@"; }

# responds HOST SECONDS PATTERN OPTION...: fails unless `STATUS BODY` arrives in time and matches.
responds() {
    local answer
    answer=$(curl -sSk --max-time "$2" --connect-to "::${address[m1]}:" -w '\n%{http_code}' "${@:4}" "https://$1/") || true
    answer="${answer##*$'\n'} ${answer%$'\n'*}"
    [[ $answer =~ $3 ]] || die "$1 ${*:4}: expected '$3' within $2 s, got '$answer'"
}

# check COMMAND...: runs the command in the background, until `await_checks`.
check() {
    "$@" &
    checks+=($!)
}

await_checks() {
    local pid
    for pid in "${checks[@]}"; do wait "$pid" || die "a check has failed"; done
    checks=()
}

case_failing_task() {
    local checks=() method name
    check failing refuses refuse
    check failing stalls stall
    check failing crashes crash
    check failing pair stall --replicas 2
    check failing hangs hang --label swarm.https.response-timeout=3s
    await_checks
    mirror guarded --label swarm.https.forward-auth=stalls
    # The proxy reads all routes from one file, so it has the others when it has this one.
    mirror healthy
    eventually shows ^task: https://healthy.internal/

    for method in GET POST; do
        check responds refuses.internal 15 '^502 Bad Gateway$' -X $method -d body
        check responds stalls.internal 15 '^504 Gateway Timeout$' -X $method -d body
        check responds hangs.internal 15 '^504 Gateway Timeout$' -X $method -d body
        check responds pair.internal 30 '^504 Gateway Timeout$' -X $method -d body
        # An empty 200 in place of the auth service's answer would let the request pass.
        check responds guarded.internal 15 '^504 Gateway Timeout$' -X $method -d body
        check responds healthy.internal 30 '^200 task: .*size: 4' -X $method -d body -H 'Pause: 6'
    done
    check responds crashes.internal 15 '^502 Bad Gateway$' -d body
    # This client gives up while the proxy still tries to connect.
    check responds pair.internal 7 '^000 $' -d body --no-show-error
    await_checks

    for name in refuses stalls hangs guarded; do eventually counted m1 "$name.internal .* 2 100.0%"; done
    eventually counted m1 'pair.internal .* 3 100.0%'
    eventually counted m1 'crashes.internal .* 1 100.0%'
    responds stalls.internal 30 '^504 ' -d body -H 'Content-Type: application/grpc'
    on m1 service rm guarded refuses stalls hangs crashes pair healthy >/dev/null
}

# A task that takes a request and never answers gets the default timeout. Without one, a slow answer arrives.
case_hanging_task() {
    local checks=()
    failing hangs hang
    mirror patient --label swarm.https.response-timeout=0s
    eventually shows ^task: https://patient.internal/
    check responds hangs.internal 55 '^504 Gateway Timeout$' -d body
    check responds patient.internal 70 '^200 task: .*size: 4' -d body -H 'Pause: 50'
    await_checks
    on m1 service rm hangs patient >/dev/null
}

# has_connection SERVICE: whether its task has had a connection for longer than an idle one lasts.
has_connection() { on m1 exec "$1" sh -c 'busybox sleep 1; busybox netstat -tn' | grep ESTABLISHED; }

# The task's address stops answering while the proxy sends it an upload.
case_vanished_task() {
    local began checks=()
    mirror vanishes --cap-add NET_ADMIN
    eventually shows ^task: https://vanishes.internal/
    head -c 1M /dev/zero >"$dir/upload"
    check responds vanishes.internal 70 '^50[24] ' --data-binary "@$dir/upload" --limit-rate 10k
    eventually has_connection vanishes
    on m1 exec vanishes busybox ip -4 address flush scope global
    began=$SECONDS
    await_checks
    echo "the request failed after $((SECONDS - began)) s" >&2
    on m1 service rm vanishes >/dev/null
}
