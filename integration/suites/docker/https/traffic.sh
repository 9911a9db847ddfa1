# shellcheck shell=bash disable=SC2154 # `test` defines the variables and the helpers
# The cases of `test` that send traffic through the proxy. They use names under .internal.

TRAFFIC=$PWD/integration/suites/docker/https/traffic.py

# python_service NAME COMMAND OPTION...: serves NAME.internal by traffic.py, with the Python of this host.
python_service() {
    local path mounts=()
    for path in /usr /lib /lib64 "$TRAFFIC"; do
        [ ! -e "$path" ] || mounts+=(--mount "type=bind,source=$path,target=$path,readonly")
    done
    on m1 --quiet service create --name "$1" --label "swarm.https=$1.internal" --label swarm.https.port=80 \
        "${mounts[@]}" "${@:3}" --entrypoint /usr/bin/python3 web:1 "$TRAFFIC" "$2" >/dev/null
}

# client KIND HOST NODE: starts a client of traffic.py, and waits until it is connected.
client() {
    /usr/bin/python3 "$TRAFFIC" "$1" "$2" "${address[$3]}" "$dir/stop-clients" >"$dir/client-$1-$3" &
    clients+=($!)
    eventually grep -q ready "$dir/client-$1-$3"
}

# Ends the clients, and fails if one of them has failed.
stop_clients() {
    local pid
    touch "$dir/stop-clients"
    for pid in "${clients[@]}"; do wait "$pid" || die "a client of the proxy failed"; done
    rm "$dir/stop-clients" "$dir"/client-*
}

case_protocols() {
    local clients=() node answer began
    local -x ROOTS=$dir/internal.pem
    on m1 ca --https >"$ROOTS"
    python_service echo serve --constraint node.hostname==m1
    python_service calls serve-grpc
    served echo.internal
    for node in m1 m2; do
        answer=$(get $node echo.internal -H 'X-Forwarded-For: 192.0.2.1' -w ' HTTP/%{http_version}')
        [ "${answer#* }" = "$host_address HTTP/2" ] || die "expected the client's address and HTTP/2: $answer"
    done
    answer=$(curl -sS -o /dev/null -w '%{redirect_url}' --connect-to "::${address[m2]}:" 'http://echo.internal/a?b')
    assert_equal "the redirect from HTTP" "$answer" 'https://echo.internal/a?b'

    began=$SECONDS
    client websocket echo.internal m2
    client grpc calls.internal m2
    on m1 --quiet service update --label-add swarm.https=echo.internal,more.internal echo >/dev/null
    served more.internal
    dev kill m2
    has_page m2 more.internal
    dev start m2
    on m1 --quiet service update --label-add swarm.https=echo.internal,last.internal echo >/dev/null
    served last.internal
    # By default, Traefik ends the body of a request after 60 s.
    sleep $((began + 65 > SECONDS ? began + 65 - SECONDS : 0))
    stop_clients
    on m1 service rm echo calls >/dev/null
}

# The service has no health check and no settings for updates.
case_updates() {
    local clients=()
    local -x ROOTS=$dir/internal.pem
    on m1 ca --https >"$ROOTS"
    python_service steady serve
    served steady.internal
    client load steady.internal m1
    client load steady.internal m2
    on m1 --quiet service update --env-add VERSION=2 steady >/dev/null
    on m1 --quiet service rollback steady >/dev/null
    on m1 --quiet service scale steady=3 >/dev/null
    on m1 node update --availability drain m3 >/dev/null
    on m1 --quiet service scale steady=4 >/dev/null
    on m1 --quiet service scale steady=1 >/dev/null
    eventually has_one_task steady
    stop_clients
    on m1 node update --availability active m3 >/dev/null
    on m1 service rm steady >/dev/null
}

# renamed_stack SERVICE COMMAND [MOUNT]: writes a stack whose only service serves renamed.internal by traffic.py.
renamed_stack() {
    local path
    cat >"$dir/renamed.yaml" <<END
name: renamed
volumes: {data: {}}
services:
  $1:
    image: web:1
    hostname: $1
    entrypoint: [/usr/bin/python3, $TRAFFIC, $2]
    deploy: {labels: {swarm.https: renamed.internal, swarm.https.port: "80"}}
    volumes:
END
    for path in /usr /lib /lib64 "$TRAFFIC"; do
        [ ! -e "$path" ] || echo "      - $path:$path:ro" >>"$dir/renamed.yaml"
    done
    [ $# = 2 ] || echo "      - $3" >>"$dir/renamed.yaml"
}

# answers_as SERVICE: whether only that service of `renamed_stack` answers.
answers_as() {
    local node
    for node in m1 m2 m1 m2; do [[ $(get $node renamed.internal) == "$1 "* ]] || return 1; done
}

# A rename, its rollback, a rename that fails, and one in which a volume makes the old task stop first.
case_rename() {
    local clients=() up=(on m1 --quiet up --prune -f "$dir/renamed.yaml")
    local -x ROOTS=$dir/internal.pem
    on m1 ca --https >"$ROOTS"
    renamed_stack site serve
    "${up[@]}" >/dev/null
    served renamed.internal
    client load renamed.internal m1
    client load renamed.internal m2
    renamed_stack web serve
    "${up[@]}" >/dev/null
    answers_as web || die "the old service answers after the rename"
    on m1 --quiet stack rollback renamed >/dev/null
    answers_as site || die "the new service answers after the rollback"
    renamed_stack broken no-such-command
    if "${up[@]}" >/dev/null 2>&1; then die "the release of a broken service succeeded"; fi
    answers_as site || die "the failed rename was not rolled back"
    for name in writer heir; do
        renamed_stack $name serve data:/data
        "${up[@]}" >/dev/null
        answers_as $name || die "service $name does not answer"
    done
    stop_clients
    on m1 stack rm renamed >/dev/null
}

has_one_task() { [ "$(on m1 service ps "$1" --format '{{.CurrentState}}' | grep -c ^Running)" = 1 ]; }

# rate HOST PORT: prints the requests per second of 16 connections to m1.
rate() {
    h2load --h1 --clients 16 --duration 2 --connect-to "${address[m1]}:$2" "https://$1/health" >"$dir/rate"
    assert_line "$dir/rate" ' 0 failed, 0 errored'
    # h2load shows no bodies, but counts their bytes. Responses in flight at the end can add some.
    awk -v size="$(curl -sSfk --connect-to "::${address[m1]}:$2" "https://$1/health" | wc -c)" '
        /^requests:/ { succeeded = $8 }
        /^traffic:/ { gsub(/[()]/, "", $(NF - 1)); bytes = $(NF - 1) + 0 }
        END { exit !(size > 0 && succeeded > 0 && bytes >= size * succeeded) }' "$dir/rate" ||
        die "responses lack their body: $(cat "$dir/rate")"
    awk '/^finished/ { print $4 }' "$dir/rate"
}

# Compares a route with the same Traefik set up by hand: one router, to the name of the service on an overlay.
case_throughput() {
    local place=(--constraint node.hostname==m1)
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=hand.internal \
        -keyout "$dir/hand.key" -out "$dir/hand.pem" 2>/dev/null
    cat >"$dir/hand.yml" <<'END'
http:
  routers: {web: {rule: Host(`hand.internal`), service: web, tls: {}}}
  services: {web: {loadBalancer: {servers: [{url: "http://fast"}]}}}
tls: {certificates: [{certFile: /hand/hand.pem, keyFile: /hand/hand.key}]}
END
    on m1 network create --driver overlay hand >/dev/null
    on m1 --quiet service create --name fast --network hand --label swarm.https=fast.internal "${place[@]}" nginx:1 >/dev/null
    on m1 --quiet service create --name hand --network hand --publish mode=host,published=8443,target=443 "${place[@]}" \
        --mount "type=bind,source=$dir,target=/hand,readonly" "$PROXY_IMAGE" \
        traefik --entrypoints.https.address=:443 --providers.file.filename=/hand/hand.yml >/dev/null
    eventually curl -sSfk --connect-to "::${address[m1]}:443" https://fast.internal/health
    eventually curl -sSfk --connect-to "::${address[m1]}:8443" https://hand.internal/health
    for _ in $(seq "$ROUNDS"); do
        rate fast.internal 443 >>"$dir/rates-route"
        rate hand.internal 8443 >>"$dir/rates-hand"
    done
    paste "$dir"/rates-{route,hand} | awk '{ print $1 / $2, $1 }' | sort -n | awk '{ ratio[NR] = $1; rate[NR] = $2 } END {
        middle = int((NR + 1) / 2)
        printf "https_requests %d 1/s\nhttps_requests_vs_by_hand %.2f x\n", rate[middle], ratio[middle]
        printf "https_requests_vs_by_hand_min %.2f x\nhttps_requests_vs_by_hand_max %.2f x\n", ratio[1], ratio[NR] }'
    on m1 service rm fast hand >/dev/null
}

# print_memory FIGURE [PROGRAM]: prints the PSS of all processes of m1, or of that program among them.
print_memory() {
    local process
    for process in /proc/[0-9]*; do
        if grep -qs "/swarm-dev-$CLUSTER/m1/" "$process/cgroup" && grep -qsx "${2:-.*}" "$process/comm"; then
            grep -s '^Pss:' "$process/smaps_rollup" || :
        fi
    done | awk -v name="$1" '{ kib += $2 } END { if (!kib) exit 1; printf "%s %.1f MB\n", name, kib * 1024 / 1e6 }' ||
        die "m1 has no process for $1"
}

# Each pause lets the programs free the memory of their start.
case_memory() {
    local -x ROOTS=$dir/internal.pem
    [ "${#NODES[@]}" = 1 ] || die "run the case memory alone"
    sleep 30
    print_memory https_memory_idle
    on m1 --quiet up -f "$(stack small small.internal)" >/dev/null
    on m1 ca --https >"$ROOTS"
    served small.internal
    sleep 30
    print_memory https_memory_with_route
    print_memory https_memory_traefik traefik
}
