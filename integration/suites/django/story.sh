# What the deployer does, and what must be true afterwards; sourced by `test`, never run. Each step needs those before it.

STEPS=(log_in staging production migration bad_release rollback variables folder preview edits)
STAGING=staging.shop.localhost PRODUCTION=shop.localhost
PROMOTE='swarm up --env-file prod.env --images-from shop-staging'

# exits CODE COMMAND: prints the command line and its output, and compares its exit code.
exits() {
    local code=0
    printf '$ %s\n' "$2"
    timeout --foreground 900 bash -o pipefail -c "$2" </dev/null 2>&1 | tee "$dir/output" || code=$?
    [ $code = "$1" ] || die "exit code $code, expected $1: $2"
}

run() { exits 0 "$1"; }

# printed PATTERN: the output of the last command has such a line.
printed() { assert_line "$dir/output" -E -- "$1"; }

# serves HOST VERSION BANNER: asks twice, because production has two replicas.
serves() {
    local expected="{\"version\": \"$2\", \"banner\": \"$3\"}"
    run "curl https://$1/"
    assert_equal "two answers of $1" "$(<"$dir/output") $(curl "https://$1/")" "$expected $expected"
}

# has_shipped HOST ITEM...: the database has exactly these orders, and a worker has shipped them.
has_shipped() {
    local found
    found=$(curl "https://$1/orders" | jq -r '[.orders | reverse[] | .item + if .shipped then "" else "?" end] | join(" ")')
    assert_equal "the orders of $1" "$found" "${*:2}"
}

# order HOST ITEM...: orders the last item. The others are the earlier orders.
order() {
    run "curl --data item=${*: -1} https://$1/orders"
    eventually has_shipped "$@"
}

# tasks SERVICE...: prints the ids of the running tasks.
tasks() { swarm service ps --quiet --filter desired-state=running "$@" | sort; }

# build SERVICE: prints the digest of its image.
build() { swarm service inspect --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}' "$1" | grep -o 'sha256:.*'; }

set_version() { echo "VERSION = \"$1\"" >shop/__init__.py; }

create_secrets() {
    local name
    for name in db_password django_key; do
        run "openssl rand -hex 32 | swarm secret create --label com.docker.stack.namespace=$1 $1_$name -"
    done
}

step_log_in() {
    local token
    token=$(admin user create --quiet ann --role deployer --stack shop --stack shop-staging --stack 'shop-pr-*' \
        --build --hostname $PRODUCTION --hostname "*.$PRODUCTION")
    swarm --quiet context create prod --token "$token" "$manager:2377" >/dev/null
    swarm context use prod >/dev/null
}

step_staging() {
    create_secrets shop-staging
    run 'swarm up --env-file staging.env'
    printed "https://$STAGING"
    admin ca --https >"$dir/root.pem"
    serves $STAGING 1.0 "Test orders only"
    order $STAGING sample
}

step_production() {
    local service
    create_secrets shop
    exits 2 "$PROMOTE --dry-run"
    [ "$(swarm service ls --format '{{.Name}}' | grep -c ^shop_)" = 0 ] || die "the dry run has created services"
    run "$PROMOTE --message 'Open the shop'"
    ! grep -q '^Building' "$dir/output" || die "the promotion has built an image"
    serves $PRODUCTION 1.0 Welcome
    order $PRODUCTION tea
    for service in migrate web worker; do
        [ "$(build shop_$service)" = "$(build shop-staging_$service)" ] || die "$service does not run the build of staging"
    done
    database=$(tasks shop_db) first_migration=$(build shop_migrate)
}

step_migration() {
    set_version 1.1
    echo '    quantity = models.PositiveIntegerField(db_default=1)' >>shop/models.py
    cat >shop/migrations/0002_quantity.py <<'END'
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [migrations.AddField("order", "quantity", models.PositiveIntegerField(db_default=1))]
END
    commit "Add a quantity to orders"
    run 'swarm up --env-file staging.env --build'
    serves $STAGING 1.1 "Test orders only"
    serves $PRODUCTION 1.0 Welcome

    exits 2 "$PROMOTE --dry-run"
    without_lost_requests run "$PROMOTE"
    serves $PRODUCTION 1.1 Welcome
    order $PRODUCTION tea coffee
    run "curl https://$PRODUCTION/orders"
    printed '"item": "tea", "shipped": true, "quantity": 1'
}

# without_lost_requests COMMAND...: production answers all requests for its orders while the command runs.
without_lost_requests() {
    rm -f "$dir/stop"
    until [ -e "$dir/stop" ]; do
        curl --write-out '%{http_code}' "https://$PRODUCTION/orders" |
            jq -rs 'if .[0] | objects | has("orders") then .[1] else empty end' | grep . || echo "no orders"
        sleep 0.2
    done >"$dir/codes" &
    "$@"
    touch "$dir/stop"
    wait $!
    [ "$(sort -u "$dir/codes")" = 200 ] || die "requests failed during the release: $(sort "$dir/codes" | uniq -c)"
}

# The change is not committed, and has not been in staging. Only the worker fails.
step_bad_release() {
    set_version 1.2
    sed -i 's/^class Command/CARRIER = __import__("os").environ["CARRIER"]\n&/' shop/management/commands/ship_orders.py
    without_lost_requests exits 1 "swarm up --env-file prod.env --build --message 'Ship by carrier'"
    printed "KeyError: 'CARRIER'"
    printed 'rolled back'
    serves $PRODUCTION 1.1 Welcome
    order $PRODUCTION tea coffee milk

    run 'swarm stack status --all shop'
    printed "$(git rev-parse --short=7 HEAD~).*Open the shop"
    printed "$(git rev-parse --short=7 HEAD)[0-9a-f]* .*Add a quantity to orders"
    printed "$(git rev-parse --short=7 HEAD)[0-9a-f]*\+dirty.*Ship by carrier"
    git checkout --quiet .
}

# Version 1.0 runs on the database that 1.1 has migrated.
step_rollback() {
    run 'swarm stack rollback shop'
    serves $PRODUCTION 1.1 Welcome
    without_lost_requests run 'swarm stack rollback --revision 1 shop'
    serves $PRODUCTION 1.0 Welcome
    order $PRODUCTION tea coffee milk sugar
}

# The folder has version 1.1, and the newest build is 1.2.
step_variables() {
    local worker
    worker=$(tasks shop_worker)
    sed -i 's/^BANNER=.*/BANNER=Sale/' prod.env
    exits 2 'swarm up --env-file prod.env --dry-run'
    printed BANNER
    ! grep -q Sale "$dir/output" || die "the plan shows the value of a variable"

    run 'swarm up --env-file prod.env web'
    serves $PRODUCTION 1.0 Sale
    [ "$(tasks shop_worker)" = "$worker" ] || die "a deploy of web has replaced the worker"
    run 'swarm up --env-file prod.env --yes'
    [ "$(tasks shop_worker)" != "$worker" ] || die "the worker has kept the old variable"
    serves $PRODUCTION 1.0 Sale
    order $PRODUCTION tea coffee milk sugar honey
    [ "$(build shop_migrate)" = "$first_migration" ] || die "the migration of a newer build has run"
    [ "$(tasks shop_db)" = "$database" ] || die "a release has restarted the database"
    git checkout --quiet .
}

# Staging has version 1.1 and one order, and production has version 1.0 and five.
step_folder() {
    local port
    echo '$ export COMPOSE_ENV_FILES=staging.env'
    export COMPOSE_ENV_FILES=staging.env
    order $STAGING sample second
    run 'swarm logs worker'
    printed 'shipped order 2$'
    ! grep -q 'shipped order 5' "$dir/output" || die "these are the logs of production"
    run 'swarm exec web env | grep SITE'
    printed "^SITE=$STAGING"
    run 'swarm run --like web python3 -m django showmigrations'
    printed '\[X\] 0002_quantity'
    run "swarm cp web:/app/shop/__init__.py $dir/copy.py"
    cmp shop/__init__.py "$dir/copy.py"
    run "swarm debug --image postgres:17 web sh -c 'ps; wget -qO- 127.0.0.1:8000'"
    printed gunicorn
    printed 'Test orders only'

    swarm port-forward db 0:5432 >"$dir/forward" 2>&1 &
    port=$(within 90 grep -oP '127\.0\.0\.1:\K\d+' "$dir/forward")
    # PostgreSQL answers its request for TLS with one letter.
    exec 3<>"/dev/tcp/127.0.0.1/$port"
    printf '\0\0\0\10\4\322\26\57' >&3
    [ "$(timeout 20 head -c 1 <&3)" = N ] || die "the forwarded port does not lead to PostgreSQL"
    exec 3>&-
    kill $!
    unset COMPOSE_ENV_FILES
}

# A CI job has only the repository and its variables.
step_preview() {
    git clone --quiet . "$dir/checkout"
    cd "$dir/checkout" || exit
    set_version 2.0
    commit "Try a new page"
    export PREVIEW_DB_PASSWORD=password-of-previews PREVIEW_DJANGO_KEY=key-of-previews
    exits 1 'PR=7 swarm up --env-file preview.env -p blog-pr-7'
    printed 'permission denied'
    run 'PR=7 swarm up --env-file preview.env --build'
    serves pr-7.preview.$PRODUCTION 2.0 "Preview of pull request 7"
    order pr-7.preview.$PRODUCTION draft
    run 'PR=7 swarm down --env-file preview.env'
    run 'swarm volume rm shop-pr-7_data'
    { admin service ls && admin secret ls && admin volume ls; } >"$dir/output"
    ! grep shop-pr-7 "$dir/output" || die "the preview has left these behind"

    run 'swarm up --env-file staging.env'
    serves $STAGING 1.1 "Test orders only"
    serves $PRODUCTION 1.0 Sale
    has_shipped $PRODUCTION tea coffee milk sugar honey
}

# With --detach, the command ends when the managers have begun the rollout. The first round may have to start the builder.
step_edits() {
    local round start
    for round in 1 2 3; do
        set_version 3.$round
        start=$(date +%s%3N)
        run 'swarm up --env-file staging.env --build --detach'
        echo "django_edit_to_rollout $(($(date +%s%3N) - start)) ms" >&2
        run 'swarm up --env-file staging.env'
        serves $STAGING 3.$round "Test orders only"
    done
}
