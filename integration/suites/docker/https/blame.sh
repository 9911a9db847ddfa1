# shellcheck shell=bash disable=SC2034,SC2154 # `test` defines the variables and the helpers
# The cases of `test` for tasks with TLS, and for the errors that count against a release.
# They use the helpers of options.sh and requests.sh.

BLAME=$PWD/integration/suites/docker/https/blame.py

# blame_release STACK COMMAND [LABEL...]: deploys blame.py as STACK.internal, with $MODE.
# The output goes to the file $dir/output.
blame_release() {
    local path label
    [ -e "$dir/task.pem" ] || self_signed "$dir/task" DNS:other.example
    cat "$dir"/task.{pem,key} >"$dir/pair"
    {
        cat <<END
secrets: {pair: {file: $dir/pair}}
services:
  web:
    image: web:1
    entrypoint: [/usr/bin/python3, $BLAME, $2]
    environment: {MODE: ${MODE:-ok}, RELEASE: "$EPOCHREALTIME"}
    secrets: [pair]
    deploy:
      labels:
        swarm.https: $1.internal
        swarm.https.port: "8443"
END
        for label in "${@:3}"; do echo "        $label"; done
        echo "    volumes:"
        for path in /usr /lib /lib64 "$BLAME"; do [ ! -e "$path" ] || echo "      - $path:$path:ro"; done
    } >"$dir/$1.yaml"
    on m1 stack deploy --progress-deadline "${DEADLINE:-60s}" -c "$dir/$1.yaml" "$1" >"$dir/output" 2>&1
}

blame_released() { blame_release "$@" || die "$(cat "$dir/output")"; }
blame_client() { /usr/bin/python3 "$BLAME" "$1" "$2" "${address[m1]}" "${@:3}"; }

case_scheme() {
    local visitor
    local -x ROOTS=$dir/internal.pem
    blame_released vault serve
    on m1 ca --https >"$ROOTS"
    served vault.internal m1
    # No release may cost a request: neither the two that fail, nor the one that changes the scheme.
    while [ ! -e "$dir/stop-visitor" ]; do
        get m1 vault.internal -d body -w '\n' || echo failed
        sleep 0.2
    done >"$dir/answers" &
    visitor=$!

    ! DEADLINE=10s blame_release vault serve-tls || die "a task with TLS was deployed without the label"
    cat "$dir/output" >&2
    printed 'port 8443 speaks TLS; set the label swarm.https.scheme=https'
    ! DEADLINE=10s blame_release vault serve 'swarm.https.scheme: https' || die "a task without TLS was deployed with the label"
    printed "it doesn't answer a TLS handshake"
    blame_released vault serve-tls 'swarm.https.scheme: https'
    eventually grep -qx tls "$dir/answers"
    touch "$dir/stop-visitor"
    wait "$visitor"
    assert_equal "the answers" "$(sort -u "$dir/answers" | xargs)" "plain tls"

    blame_released rpc serve-grpc-tls 'swarm.https.scheme: https' "$LIMIT: 5%" 'swarm.https.watch: 5s'
    assert_equal "the statuses" "$(blame_client calls rpc.internal OK INTERNAL Missing UNAVAILABLE)" \
        "OK INTERNAL UNIMPLEMENTED UNAVAILABLE"
    eventually counted m1 'rpc.internal .* 4 25.0%'
    on m1 --quiet stack rm vault rpc >/dev/null
}

case_blame() {
    local visitors=() stranger labels=("$LIMIT: 5%" 'swarm.https.watch: 10s' 'swarm.https.access-log: "true"')
    local -x ROOTS=$dir/internal.pem
    blame_released gate serve "${labels[@]}"
    on m1 ca --https >"$ROOTS"

    # 12 requests count, and no strange one.
    blame_client stranger gate.internal >&2
    visit m1 'gate.internal/ok?[1-9]' >/dev/null
    visit m1 gate.internal/error -d body >/dev/null
    visit m1 gate.internal/close -d body >/dev/null
    visit m1 gate.internal/hang --max-time 4 >/dev/null || true
    eventually counted m1 'gate.internal .* 12 25.0%'

    start_visitor m1 gate.internal/ 10/s
    while [ ! -e "$dir/stop-stranger" ]; do blame_client stranger gate.internal; done >/dev/null &
    stranger=$!
    blame_released gate serve "${labels[@]}"
    ! grep -E 'not checked|exceeded' "$dir/output" || die "the release has passed without proof"
    ! MODE=close blame_release gate serve "${labels[@]}" || die "a release that answers nothing has completed"
    printed "$LIMIT=5% is exceeded"
    printed 'failed and was rolled back'
    touch "$dir/stop-stranger"
    wait "$stranger" || die "the stranger's requests have stopped early"
    stop_visitors
    on m1 --quiet stack rm gate >/dev/null
}
