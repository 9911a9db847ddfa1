# shellcheck shell=bash disable=SC2154 # `test` defines the variables and the helpers
# The cases of `test` about counts of requests, the access log, and releases that go back by themselves.
# SWARM_GOOD_RELEASES is the number of releases in the case `good_releases`.

LIMIT=swarm.https.max-error-rate

# release STACK STATUS [LABEL...]: deploys a server that answers STACK.internal with that status, and
# /cgi-bin/error with 500. $ORDER is the order of the update. The output goes to the file $dir/output.
release() {
    local label
    cat >"$dir/$1.yaml" <<END
services:
  web:
    image: web:1
    stop_signal: SIGKILL
    environment: {RELEASE: "$EPOCHREALTIME"}
    entrypoint:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin && cd /www/cgi-bin
        printf '#!/bin/sh\necho Status: %s X; echo; echo \$\$REQUEST_URI' $2 >index.cgi
        printf '#!/bin/sh\necho Status: 500 X; echo' >error
        chmod +x * && sleep 1 && exec httpd -f -h /www
    deploy:
      update_config: {order: ${ORDER:-start-first}}
      labels:
        swarm.https: $1.internal
        swarm.https.port: "80"
END
    for label in "${@:3}"; do echo "        $label" >>"$dir/$1.yaml"; done
    on m1 stack deploy -c "$dir/$1.yaml" "$1" >"$dir/output" 2>&1
}

released() { release "$@" || die "$(cat "$dir/output")"; }
printed() { assert_line "$dir/output" -F -- "$1"; }

# visit NODE ADDRESS [OPTION...]: prints the status of each answer. The address may have ranges such as [1-9].
visit() { curl -sk --max-time 20 --connect-to "::${address[$1]}:" -o /dev/null -w '%{http_code}\n' "${@:3}" "https://$2"; }

# start_visitor NODE ADDRESS RATE: sends requests until `stop_visitors`.
start_visitor() {
    curl -sk --max-time 2 --rate "$3" --connect-to "::${address[$1]}:" "https://$2?[1-1000000]" >/dev/null &
    visitors+=($!)
}

stop_visitors() { kill "${visitors[@]}" && visitors=(); }

# counted NODE TEXT: whether that manager lists a route as `NAME STATE REQUESTS 5XX`.
counted() { on "$1" route ls --format '{{.Name}} {{.State}} {{.Requests}} {{.ErrorRate}}' | tee /dev/stderr | grep -x "$2"; }

proxies_run() { for node in "${NODES[@]}"; do eventually visit "$node" unknown.internal; done; }
has_metric() { curl -sSf "http://${address[m3]}:9323/metrics" | grep -E "^swarm_$1\$"; }
page_has() { curl -sSfk -b "$dir/cookies" "https://${address[m1]}:2378/$1" | grep -F "$2" >/dev/null; }

case_figures() {
    local node proxy link
    released site 200
    proxies_run
    # A daemon that restarts must not report these requests again.
    visit m3 'site.internal/?[1-20]' >/dev/null
    eventually counted m1 'site.internal ready 20 0.0%'
    echo 'metrics_addr = "0.0.0.0:9323"' >>"$CLUSTER_DIR/m3/daemon.toml"
    dev kill m3
    dev start m3
    # The new route sorts first, which must not move any counts.
    released broken 500
    visit m2 'site.internal/?[1-18]' >/dev/null
    visit m3 'site.internal/cgi-bin/error?[1-2]' >/dev/null
    visit m1 'broken.internal/?[1-247]' >/dev/null
    eventually counted m1 'site.internal ready 40 5.0%'
    for node in "${NODES[@]}"; do eventually counted "$node" 'broken.internal failing 247 100.0%'; done
    on m1 route ls >&2
    eventually has_metric 'route_errors_total.*broken.internal"} 247'
    eventually has_metric 'route_request_duration_seconds_bucket.*broken.internal",le="10"} 247'
    eventually has_metric 'problem.kind="route_failing".* 1'
    ! on m2 doctor >"$dir/output" 2>&1 || die "swarm doctor finds no fault"
    printed 'https://broken.internal of service broken_web fails'
    link=$(on m1 --quiet ui --print)
    curl -sSfk -X POST -c "$dir/cookies" -o /dev/null -H "Origin: https://${address[m1]}:2378" \
        -H "Authorization: Bearer ${link#*#}" "https://${address[m1]}:2378/login"
    eventually page_has routes '100.0%'
    eventually page_has '' "Routes served</small><b>$(on m1 route ls --format '{{.State}}' | grep -c ready)</b>"

    for proxy in $(on m1 service ps -q --filter desired-state=running swarm-proxy); do
        proxy=$(on m1 exec "$proxy" busybox ip -o -4 addr | awk '$2 == "eth0" { sub("/.*", "", $4); print $4 }')
        on m1 exec site_web busybox ping -c 1 -W 5 "$proxy" >/dev/null || die "a task does not reach $proxy"
        for port in 8000 8443 8465; do
            ! on m1 exec site_web busybox nc -w 2 "$proxy" $port -e true 2>/dev/null || die "a task reaches port $port of the proxy"
        done
    done
    [ "$(visit m1 unknown.internal/metrics)" = 404 ] || die "visitors reach the metrics"

    serve_webhook &
    echo "http://$host_address:14080/cgi-bin/index.cgi" >"$dir/hook-url"
    on m1 alert create requests --url-file "$dir/hook-url" >/dev/null
    eventually grep -F 'https://broken.internal' "$dir/hook"
    on m1 alert rm requests >/dev/null
    released broken 200
    visit m1 'broken.internal/?[1-20]' >/dev/null
    eventually route_says broken.internal State ready
    on m1 --quiet stack rm site broken >/dev/null
}

# Appends the body of each POST to the file $dir/hook.
serve_webhook() {
    mkdir -p "$dir/www/cgi-bin"
    printf '#!/bin/sh\ncat >>%s/hook; echo Status: 200 OK; echo' "$dir" >"$dir/www/cgi-bin/index.cgi"
    chmod +x "$dir/www/cgi-bin/index.cgi"
    exec busybox httpd -f -p "$host_address:14080" -h "$dir/www"
}

as_ann() { SWARM_CONFIG=$dir/ann SWARM_CONTEXT=test "$PROGRAM" "$@"; }
logged() { [ "$(as_ann route logs blog --format '{{.Node}} {{printf "%.9s" .Path}} {{.Status}}' | xargs)" = "$1" ]; }

case_access_log() {
    local token router follower
    released blog 200 'swarm.https.access-log: "true"'
    released bank 200 'swarm.https.access-log: "true"'
    released mute 200
    proxies_run
    token=$(on m1 user create ann --role viewer --stack blog 2>&1 | grep -o 'SWMUSR-[^ ]*' | sed -n 1p)
    SWARM_CONFIG=$dir/ann "$PROGRAM" --quiet context create test --token "$token" "${address[m1]}:2377" >/dev/null
    SWARM_CONFIG=$dir/ann SWARM_CONTEXT=test "$PROGRAM" route logs --follow blog >"$dir/followed" 2>&1 &
    follower=$!
    eventually grep 'No requests are logged' "$dir/followed"

    [ "$(get m3 blog.internal -k --request-target '/?key=hidden' -u hidden:hidden -b hidden=1 -e hidden \
        -H 'X-Swarm-Path: hidden')" = '/?key=hidden' ] || die "the task does not get the query"
    eventually logged 'm3 / 200'
    router=$(on m1 logs --raw swarm-proxy | grep -o '"RouterName":"[^"]*')
    visit m1 "bank.internal/${router##*\"}" >/dev/null
    visit m1 mute.internal/hidden >/dev/null
    visit m2 blog.internal/a%2Fb >/dev/null
    eventually logged 'm3 / 200 m2 /a%2Fb 404'
    visit m1 "blog.internal/$(printf %030000d 0)" --http1.1 >/dev/null
    eventually grep -F blog.internal/0000 "$dir/followed"
    kill "$follower"
    as_ann route logs blog | cut -c-120 >&2

    on m1 route logs bank | grep bank.internal >/dev/null || die "an admin does not get the log of bank"
    ! as_ann route logs bank 2>/dev/null || die "ann reads the log of another stack"
    ! as_ann route logs 2>/dev/null || die "ann reads the log of services without a stack"
    ! as_ann logs swarm-proxy 2>/dev/null || die "ann reads the output of the proxy"
    on m1 logs swarm-proxy >"$dir/output" 2>&1
    ! grep -E 'hidden|aGlkZGVu' "$dir/output" || die "the proxy has stored a query, a credential or a line of mute"
    on m1 --quiet stack rm blog bank mute >/dev/null
}

case_bad_release() {
    local visitors=() began took
    released store 200 "$LIMIT: 5%" 'swarm.https.watch: 5s'
    printed "$LIMIT=5% was not checked"
    on m1 service update --env-add BY=hand store_web >"$dir/output" 2>&1
    printed "label $LIMIT of service store_web has no effect"
    start_visitor m2 store.internal/ 20/s
    eventually counted m1 'store.internal ready [0-9]\{3\} 0.0%'

    began=$SECONDS
    ! release store 500 "$LIMIT: 5%" || die "a release that answers only 500 has completed"
    took=$((SECONDS - began))
    cat "$dir/output" >&2
    printed "$LIMIT=5% is exceeded"
    printed 'failed and was rolled back'
    [ "$(visit m1 'store.internal/?[1-9]' -w '%{http_code} %{size_download}\n' | sort -u)" = "200 4" ] || die "the earlier release does not answer"
    echo "https_bad_release_rolled_back $took s"
    [ $took -le 30 ] || die "the rollback ended after more than 30 s"
    stop_visitors
    on m1 --quiet stack rm store >/dev/null
}

status_has() { { on m1 stack status "$1" 2>&1 || true; } | tee /dev/stderr | grep -F "$2"; }

# Errors begin when the leader is gone, so the next one must continue the watch.
case_watch_leader_killed() {
    local visitors=() deploy
    released news 200
    on m1 node lead m3 >/dev/null
    release news 500 "$LIMIT: 5%" 'swarm.https.watch: 60s' &
    deploy=$!
    eventually status_has news 'watching requests'
    dev kill m3
    start_visitor m2 news.internal/ 20/s
    eventually status_has news "$LIMIT=5% is exceeded"
    dev start m3
    ! wait "$deploy" || die "the release has completed"
    printed 'failed and was rolled back'
    stop_visitors
    on m1 --quiet stack rm news >/dev/null
}

# About 2 % of all requests fail, and every second release has a gap.
case_good_releases() {
    local visitors=() round orders=(start-first stop-first)
    released cafe 200
    start_visitor m1 cafe.internal/ 10/s
    start_visitor m2 cafe.internal/ 10/s
    start_visitor m3 cafe.internal/cgi-bin/error 20/m
    for round in $(seq "${SWARM_GOOD_RELEASES:-2}"); do
        ORDER=${orders[round % 2]} released cafe 200 "$LIMIT: 5%" 'swarm.https.watch: 10s'
        ! grep -E 'not checked|exceeded' "$dir/output" || die "release $round has passed without proof"
    done
    echo "https_good_releases_completed $round"
    stop_visitors
    on m1 --quiet stack rm cafe >/dev/null
}
