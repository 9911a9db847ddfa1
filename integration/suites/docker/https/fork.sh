# shellcheck shell=bash disable=SC2154 # `test` defines the variables and the helpers
# The case of `test` for the route of a fork.

# addresses_of TASK: prints its IPv4 addresses on the cluster's networks.
addresses_of() {
    curl --silent --fail --max-time 30 --unix-socket "$(dirname "$(socket_of m1)")/docker.sock" "http://docker/tasks/$1" |
        jq -r '.NetworksAttachments[].Addresses[] | split("/")[0] | select(contains("."))'
}

# reached_from TASK TARGET...: prints the targets, each `HOST PORT`, to which the task can connect.
reached_from() {
    local target script=
    for target in "${@:2}"; do script+="(busybox nc -w 2 $target -e busybox true 2>/dev/null && echo $target) & "; done
    on m1 exec "$1" sh -c "$script wait"
}

case_fork() {
    local file url=https://trial.internal/ ip proxy targets=("127.0.0.1 80" "${address[m1]} 80" "${address[m1]} 443")
    file=$(stack live live.internal)
    cat >>"$file" <<END
    volumes: [data:/data]
volumes:
  data: {labels: {swarm.volume.history: 1h}}
END
    local trial=(up -f "$file" -p trial)
    on m1 --quiet up -f "$file" >/dev/null
    htpasswd -nbB ann one | on m1 secret create reviewers - >/dev/null
    refuses "add --route-login" "${trial[@]}" --data-from live --route web=trial.internal
    refuses "is in use" "${trial[@]}" --data-from live --route web=live.internal/a --route-login reviewers
    on m1 --quiet "${trial[@]}" --data-from live --route web=trial.internal --route-login reviewers >/dev/null
    eventually answers 200 $url -u ann:one
    answers 401 $url
    answers 401 ${url}index.html -u ann:two
    says "FORK OF" stack ls

    # The fork reaches itself, but neither a proxy nor production, although it is on their network.
    for proxy in $(on m1 service ps --quiet --filter desired-state=running swarm-proxy); do
        for ip in $(addresses_of "$proxy"); do targets+=("$ip 8000" "$ip 8443"); done
    done
    [ "${#targets[@]}" -gt 3 ] || die "no proxy has an address"
    for ip in $(addresses_of "$(on m1 service ps --quiet --filter desired-state=running live_web | head -n 1)"); do targets+=("$ip 80"); done
    assert_equal "what the fork reaches" "$(reached_from trial_web.1 "${targets[@]}")" "127.0.0.1 80"

    on m1 --quiet "${trial[@]}" >/dev/null
    answers 200 $url -u ann:one
    answers 401 $url
    on m1 --quiet "${trial[@]}" --no-route >/dev/null
    eventually answers 404 $url -u ann:one
    answers 200 https://live.internal/
    on m1 --quiet down -f "$file" -p trial --volumes --yes >/dev/null
    on m1 --quiet down -f "$file" --volumes --yes >/dev/null
}
