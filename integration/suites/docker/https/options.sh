# shellcheck shell=bash disable=SC2154 # `test` defines the variables and the helpers
# The cases of `test` for the options of a route.

# mirror NAME OPTION...: serves NAME.internal by mirror.py, which listens after $LATE seconds.
mirror() {
    TRAFFIC=$PWD/integration/suites/docker/https/mirror.py python_service "$1" "${LATE:-0}" "${@:2}"
}

# option SERVICE NAME=VALUE...: sets labels below swarm.https.
option() {
    local labels=("${@:2}")
    on m1 --quiet service update --detach "${labels[@]/#/--label-add=swarm.https.}" "$1" >/dev/null
}

# request URL OPTION...: prints head and body of the answer of $TO, by default m1. $FROM is the client's node.
request() {
    local place=()
    [ -z "${FROM:-}" ] || place=(dev exec "$FROM" --)
    "${place[@]}" curl -sSik --noproxy '*' --max-time 30 --connect-to "::${TO:-${address[m1]}:}" "$@" | tr -d '\r'
}

# shows PATTERN URL OPTION...: fails unless a line of the answer matches. The answer stays in $dir/answer.
shows() {
    request "${@:2}" >"$dir/answer" || true
    grep -aqiE "$1" "$dir/answer" || { echo "no '$1' for ${*:2}: $(cat "$dir/answer")" >&2 && false; }
}

# answers STATUS URL OPTION...: a 200 must also have a body.
answers() { shows "^HTTP/\S+ $1" "${@:2}" && { [ "$1" != 200 ] || sed '1,/^$/d' "$dir/answer" | grep . >/dev/null; }; }

answer_lacks() { ! grep -aiE "$1" "$dir/answer" || die "the answer has '$1'"; }

# says TEXT ARGUMENT...: fails unless the output of `swarm` has the text. Its exit code stays in $code.
says() {
    code=0
    on m1 "${@:2}" >"$dir/output" 2>&1 || code=$?
    grep -F -- "$1" "$dir/output" >&2 || { echo "no '$1' from ${*:2}: $(cat "$dir/output")" >&2 && false; }
}

refuses() {
    says "$@"
    [ "$code" != 0 ] || die "not refused: ${*:2}"
}

case_basic_auth() {
    local url=https://staff.internal/admin hostile='{{env"PATH"}},\"`'
    { htpasswd -nbB ann one && htpasswd -nbm "$hostile" two && htpasswd -nbs bob three; } >"$dir/users"
    stack staff staff.internal/admin "swarm.https.basic-auth: users" >/dev/null
    echo "secrets: {users: {file: $dir/users}}" >>"$dir/staff.yaml"
    on m1 --quiet up -f "$dir/staff.yaml" >/dev/null
    mirror staff --label com.docker.stack.namespace=staff
    eventually answers 200 https://staff.internal/
    answers 401 $url
    answers 401 $url -u ann:two
    answers 401 $url -H 'Content-Type: application/grpc'
    answers 401 https://staff.internal//%61dmin
    answers 400 https://staff.internal/x/../admin --path-as-is
    # The task has no such page.
    for user in ann:one "$hostile:two" bob:three; do answers 404 $url -u "$user"; done
    refuses "in use by" secret rm staff_users

    echo 'ann:{{ password' >"$dir/users"
    refuses "line 1 is not NAME:HASH" up -f "$dir/staff.yaml"
    refuses "line 1 is not NAME:HASH" secret rotate staff_users "$dir/users"
    htpasswd -nbB ann four | on m1 --quiet secret rotate staff_users - >/dev/null
    eventually answers 404 $url -u ann:four
    answers 401 $url -u ann:one

    # The shorter path must not get the requests of a closed route.
    option staff_web forward-auth=missing
    eventually answers 503 $url -u ann:four
    answers 200 https://staff.internal/
    eventually says "are closed" doctor
    on m1 --quiet stack rm staff >/dev/null
}

case_forward_auth() {
    local url=https://app.internal/ id
    on m1 network create --driver overlay logins >/dev/null
    mirror login --label com.docker.stack.namespace=sso --network logins
    mirror app
    refuses "another stack" service update --label-add swarm.https.forward-auth=login/verify app
    on m1 --quiet service update --network-add logins app >/dev/null
    option app forward-auth=login/verify forward-auth.headers=Remote-User
    eventually shows '^location: /login$' $url
    shows '^remote-user: ann$' $url -b user=ann -H 'Remote-User: forged' -H 'Remote_User: forged'
    answer_lacks 'forged|x-swarm'
    answers 200 ${url}public -H 'Remote-User: forged'
    answer_lacks forged
    id=$(on m1 service inspect app --format '{{.ID}}')
    says "routes of service app are closed" service rm login
    eventually answers 503 $url -b user=ann
    answers 503 $url -H "X-Swarm-Target: $id-http"
    says "auth service not found" route ls
    mirror login --network logins
    eventually answers 200 $url -b user=ann
    answers 200 $url -b user=ann -H 'X-Swarm-Target: other' -H 'Connection: X-Swarm-Target' --http1.1
    on m1 service rm app login >/dev/null
}

# tasks_of URL OPTION...: prints how many tasks answer six requests.
tasks_of() { for _ in 1 2 3 4 5 6; do request "$@"; done | grep ^task: | sort -u | wc -l; }

case_responses() {
    # shellcheck disable=SC2016 # the proxy must not expand it either
    local url=https://site.internal/ hostile='{{{ env "PATH" }} \{{ `a`, #b: "\u0022 ${1}'
    mirror site --replicas 2
    dns www.site.example m1
    option site redirect=www.site.example hsts=true compress=true sticky=true \
        "headers=X-Text: $hostile"$'\nServer:\nName: true'
    served www.site.example m1
    shows '^location: https://site.internal/a%20b\?c=d$' 'https://www.site.example/a%20b?c=d'
    shows '^strict-transport-security: max-age=31536000$' $url -c "$dir/cookies"
    assert_line "$dir/answer" -xF "x-text: $hostile"
    answer_lacks '^server:'
    shows '^content-encoding: gzip' $url --compressed -H 'Accept-Encoding: gzip'
    [ "$(tasks_of $url) $(tasks_of $url -b "$dir/cookies")" = "2 1" ] || die "the session is not sticky"
    refuses "is in use" up -f "$(stack thief www.site.example)"
    says "have no effect" service update --detach --label-add traefik.http.routers.a.middlewares=office site
    on m1 service rm site >/dev/null
}

case_wildcard() {
    refuses "needs your own certificate" up -f "$(stack wild '*.wild.internal')"
    self_signed "$dir/wild" 'DNS:*.wild.internal'
    cat "$dir"/wild.{pem,key} | on m1 secret create wild - >/dev/null
    on m1 --quiet up -f "$(stack bank bank.wild.internal/api)" >/dev/null
    mirror wild --label 'swarm.https=*.wild.internal, *.wild.internal/api/longer' --label swarm.https.certificate=wild
    ROOTS=$dir/wild.pem served any.wild.internal
    on m1 ca --https >"$dir/internal.pem"
    for url in wild.internal a.b.wild.internal bank.wild.internal{,.,/api/longer}; do answers 404 "https://$url"; done
    answers 404 https://bank.wild.internal/api --no-insecure --cacert "$dir/internal.pem"
    on m1 --quiet stack rm bank >/dev/null
    eventually answers 200 https://bank.wild.internal/
    on m1 service rm wild >/dev/null
}

# start_load URL: sends a POST each 0.1 s, without waiting for the answers.
start_load() {
    rm -f "$dir/stop-load" "$dir/load"
    {
        while [ ! -e "$dir/stop-load" ]; do
            { request "$1" -d body -w '\nresult %{http_code} %{time_total} %{size_download}\n' || true; } >>"$dir/load" &
            sleep 0.1
        done
        wait
    } &
    load=$!
}

# Fails unless each request of `start_load` got 200 with the whole page of mirror.py.
stop_load() {
    touch "$dir/stop-load"
    wait "$load"
    awk '$1 == "result" { all++; failed += $2 != 200 || $4 < 2000; if ($3 > max) max = $3 } END {
        printf "%d requests, %d failed; the longest took %.1f s\n", all, failed, max; exit failed || !all }' "$dir/load" >&2
}

case_stop_first() {
    local url=https://single.internal/
    LATE=2 mirror single --update-order stop-first --rollback-order stop-first
    eventually answers 200 $url
    start_load $url
    on m1 --quiet service update --env-add VERSION=2 single >/dev/null
    on m1 --quiet service rollback single >/dev/null
    stop_load
    ! grep -iE '^(size|x-swarm-target|x-forwarded-(for|proto)):' "$dir/load" | grep -vE ": (4|$host_address|https)$" ||
        die "a held request has changed"
    on m1 --quiet service scale single=0 >/dev/null
    eventually answers 503 $url --max-time 2
    on m1 service rm single >/dev/null
}
