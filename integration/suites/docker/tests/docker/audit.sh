# shellcheck shell=bash
# Functions for the commands of audit.rs, which run on the node whose folder is $NODE.

# `swarm` is the program that the daemon runs.
read -r daemon _ <"$NODE/daemon.pid"
PATH=$(dirname "$(readlink "/proc/$daemon/exe")"):$PATH
export DOCKER_HOST=unix://$NODE/run/docker.sock
PAGE=https://127.0.0.1:2378

# The service `web` runs on the worker. ann is an admin; eve and bob are viewers.
prepare() (
    set -e
    printf hunter2 | swarm secret create pw -
    swarm service create --quiet --name web --secret pw --env WORD=hunter2 --constraint node.role==worker busybox:test sleep 9999
    swarm context create ann --token "$(swarm user create --quiet ann --role admin)" 127.0.0.1:2377
    for name in eve bob; do
        swarm context create $name --token "$(swarm user create --quiet $name --role viewer --all-stacks)" 127.0.0.1:2377
    done
    swarm context export --docker ann >~/ann.env
    swarm context export --docker eve >~/eve.env
    swarm context use default
)

# as USER ARGUMENT...
as() { env -u SWARM_SOCKET swarm --context "$@"; }

# docker_as USER ARGUMENT...
docker_as() (
    # shellcheck source=/dev/null
    . ~/"$1.env"
    docker "${@:2}"
)

log_in_as_removed_user() {
    token=$(swarm user create --quiet gone --role admin)
    swarm user rm gone
    swarm context create gone --token "$token" 127.0.0.1:2377
}

# flood COUNT: makes refused calls as eve.
flood() (
    # shellcheck source=/dev/null
    . ~/eve.env
    seq --format volume%g "$1" | xargs docker volume rm
)

# use_streams IMAGE: makes calls whose result precedes their status, often enough to lose a race between the two.
use_streams() (
    set -e
    echo 'FROM busybox:test' | docker build --quiet -
    for _ in 1 2 3 4 5; do
        echo 'FROM busybox:test' | DOCKER_BUILDKIT=0 docker build --quiet --tag "$1" -
        docker push "$1"
        docker pull "$1"
        docker exec plain true
        swarm exec web true
    done
)

page() {
    curl --silent --show-error --fail-with-body --insecure --noproxy '*' --cookie ~/cookies --cookie-jar ~/cookies --header "Origin: $PAGE" "${@:2}" "$PAGE$1"
}

scale_on_page() {
    link=$(as ann ui --print)
    csrf=$(page /login --request POST --header "Authorization: Bearer ${link#*#}")
    question=$(page "/actions/scale?target=$(swarm service inspect --format '{{.ID}}' web)&replicas=2")
    action=$(grep -o 'data-run="[^"]*' <<<"$question" | cut -d'"' -f2 | sed 's/&amp;/\&/g')
    page "$action" --request POST --header "X-Csrf-Token: $csrf" && swarm service scale web=1
}
