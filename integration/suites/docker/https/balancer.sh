# shellcheck shell=bash disable=SC2154 # `test` defines the variables and the helpers
# The cases of `test` for the cluster's settings of the proxy. They use the helpers of options.sh.

proxy_tasks() { on m1 service ps swarm-proxy --format '{{.ID}} {{.CurrentState}}' | awk '$2 == "Running" { print $1 }'; }
has_new_proxies() { [ "$(proxy_tasks | grep -cvxFf "$dir/proxies")" = ${#NODES[@]} ]; }

# replace_proxies ARGUMENT...: runs `swarm`, and waits until each node has a new proxy.
replace_proxies() {
    local node
    eventually has_all_proxies
    proxy_tasks >"$dir/proxies"
    on m1 "$@" >/dev/null
    eventually has_new_proxies
    for node in "${NODES[@]}"; do TO=${address[$node]}: eventually answers 301 http://any.internal/; done
}

# HAProxy repeats no request, so a client sees each closed port of a node.
start_haproxy() {
    self_signed "$dir/front" DNS:front.internal
    cat "$dir/front.key" >>"$dir/front.pem"
    cat >"$dir/haproxy.cfg" <<END
global
    maxconn 200
defaults
    mode http
    retries 0
    timeout connect 5s
    timeout client 30s
    timeout server 30s
listen offloaded
    bind 127.0.0.1:14080 ssl crt $dir/front.pem
    option forwardfor
    http-request set-header X-Forwarded-Proto https
    server m1 ${address[m1]}:80
listen encrypted
    bind 127.0.0.1:14081 ssl crt $dir/front.pem
    option forwardfor
    server m1 ${address[m1]}:443 ssl verify none
listen passed
    mode tcp
    bind 127.0.0.1:14082
    option httpchk GET /proxy-health
    default-server send-proxy-v2 check port 80 inter 500ms
    server m1 ${address[m1]}:443
    server m2 ${address[m2]}:443
END
    haproxy -db -f "$dir/haproxy.cfg" >"$dir/haproxy.log" 2>&1 &
    haproxy=$!
}

case_balancer() {
    local url=https://office.internal/ port to inside=(--interface 127.0.0.2) outside=(--interface 127.0.0.3)
    local forged=(-H 'X-Forwarded-For: 127.0.0.2' -H 'X-Real-Ip: 127.0.0.2' -H 'X-Forwarded-Proto: https')
    mirror office --label "swarm.https.allow=127.0.0.2, ${address[m2]}/32"
    mirror guarded --label swarm.https.forward-auth=office/verify
    eventually answers 403 $url "${forged[@]}"
    replace_proxies update --trusted-proxy "$host_address" --proxy-protocol-from "$host_address" \
        --proxy-health-path /proxy-health --proxy-drain-delay 1s
    start_haproxy
    for port in 14080 14081 14082; do
        to=127.0.0.1:$port
        TO=$to eventually shows '^x-forwarded-for: 127.0.0.2' $url "${inside[@]}"
        TO=$to shows '^x-forwarded-proto: https' $url "${inside[@]}"
        TO=$to answers 403 $url "${outside[@]}"
        TO=$to answers 403 $url "${outside[@]}" "${forged[@]}"
        TO=$to answers 404 https://unknown.internal/
        TO=$to answers 302 https://guarded.internal/ -H 'X-Forwarded-Uri: /public'
        TO=$to answers 200 https://guarded.internal/public
    done
    answers 403 $url
    answers 301 http://office.internal/ -H 'X-Forwarded-Proto: http'
    FROM=m2 answers 200 $url -H 'X-Forwarded-For: 192.0.2.1'
    FROM=m2 answers 301 http://office.internal/ "${forged[@]}"
    FROM=m3 answers 403 $url "${forged[@]}"
    kill "$haproxy"
    replace_proxies update --trusted-proxy= --proxy-protocol-from= --proxy-health-path= --proxy-drain-delay=
    on m1 service rm guarded office >/dev/null
}

has_two_proxies() { [ "$(proxy_tasks | wc -l)" = 2 ]; }
has_all_proxies() { [ "$(proxy_tasks | wc -l)" = ${#NODES[@]} ]; }

case_health_path() {
    local url=https://balanced.internal/
    mirror balanced --constraint node.hostname==m3
    replace_proxies update --proxy-protocol-from "$host_address" --proxy-health-path /proxy-health --proxy-drain-delay 5s
    answers 200 https://any.internal/proxy-health
    FROM=m1 TO=127.0.0.1: answers 200 http://127.0.0.1/proxy-health
    start_haproxy
    TO=127.0.0.1:14082 eventually answers 200 $url
    TO=127.0.0.1:14082 start_load $url
    replace_proxies service update --detach --force swarm-proxy
    on m1 node update --availability drain m2 >/dev/null &
    TO=${address[m2]}: eventually answers 503 http://any.internal/proxy-health
    TO=${address[m2]}: answers 200 $url
    eventually has_two_proxies
    stop_load
    kill "$haproxy"
    on m1 node update --availability active m2 >/dev/null
    replace_proxies update --proxy-protocol-from= --proxy-health-path= --proxy-drain-delay=
    on m1 service rm balanced >/dev/null
}

case_silent_client() {
    # shellcheck disable=SC2034 # `client` fills it
    local clients=()
    local -x ROOTS=$dir/internal.pem
    on m1 ca --https >"$ROOTS"
    mirror slow
    python_service socket serve
    replace_proxies update --proxy-read-timeout 3s
    served socket.internal
    client websocket socket.internal m1
    timeout 9 cat <"/dev/tcp/${address[m1]}/443" || die "the proxy keeps a silent client"
    shows ^task: https://slow.internal/ -H 'Pause: 4' --http1.1
    shows ^task: https://slow.internal/ -H 'Pause: 4' --http2
    stop_clients
    replace_proxies update --proxy-read-timeout=
    on m1 service rm slow socket >/dev/null
}

# The name has only an AAAA record. The node m3 has no IPv6.
case_ipv6() {
    local bridge link
    bridge=$(ip -o route get "${address[m1]}" | sed 's/.* dev \([^ ]*\).*/\1/')
    link=$(dev exec m1 -- ip -o route get "$host_address" | sed 's/.* dev \([^ ]*\).*/\1/')
    sysctl -qw "net.ipv6.conf.$bridge.disable_ipv6=0"
    ip address replace fd00:78::1/64 dev "$bridge" nodad
    dev exec m1 -- sysctl -qw "net.ipv6.conf.$link.disable_ipv6=0"
    dev exec m1 -- ip address replace fd00:78::11/64 dev "$link" nodad
    dev exec m3 -- sysctl -qw net.ipv6.conf.all.disable_ipv6=1
    echo "fd00:78::11 six.example" >>"$dir/hosts"
    mirror six --label swarm.https.allow=fd00:78::/64
    replace_proxies update --proxy-ipv6 --acme-skip-check
    on m1 --quiet service update --label-add swarm.https=six.example six >/dev/null
    TO='[fd00:78::11]:' eventually shows '^x-forwarded-for: fd00:78::1$' https://six.example/ --no-insecure --cacert "$dir/roots.pem"
    answers 403 https://six.example/
    says "has no effect on this node" service ps --no-trunc swarm-proxy
    replace_proxies update --proxy-ipv6=false --acme-skip-check=false
    on m1 service rm six >/dev/null
}
