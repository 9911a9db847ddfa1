# shellcheck shell=bash disable=SC2154 # `test` sources this file and sets its variables
# The proxy's version, and updates of the proxy that fail.

# traefik_reporting VERSION NAME ARCHIVE: makes an image of the real Traefik that reports this version.
traefik_reporting() {
    install /dev/stdin "$dir/wrapper" <<END
#!/bin/sh
[ "\$1" != version ] || exec echo Version: $1
exec /opt/traefik "\$@"
END
    "$MKIMAGE" --name "$2" --out "$3" --env PATH=/usr/bin:/bin --package libc6 --package busybox-static \
        --file "$dir/traefik:/opt/traefik" --file "$dir/wrapper:/usr/bin/traefik"
}

# make_version_images: runs before the test replaces DNS, because it downloads packages.
make_version_images() {
    traefik_reporting 3.6.0 old:99 "$dir/old.tar"
    traefik_reporting "${PROXY_IMAGE#*:v}" 127.0.0.1:1/fixed:1 "$dir/fixed.tar"
    image broken:1 --package busybox-static --file "$BUSYBOX":/usr/bin/traefik
}

format_proxies() { on m1 service ps swarm-proxy --filter desired-state=running --format "$1" | sort; }

all_proxies_run() { [ "$(format_proxies '{{.Image}} {{.CurrentState}}' | grep -c "^$1 Running")" = 3 ]; }

doctor_accepts_proxy() { on m1 doctor >"$dir/output" 2>&1 || :; ! grep -i 'traefik\|proxy' "$dir/output"; }

case_versions() {
    local before minimum=${PROXY_IMAGE#*:v}
    dns versions.example m1
    on m1 --quiet up -f "$(stack versions versions.example)" >/dev/null
    served versions.example

    # The name of an image doesn't count.
    dev image load --quiet "$dir/old.tar" >/dev/null
    on m1 update --proxy-image old:99 >/dev/null
    eventually says "m1, m2, m3: Traefik 3.6.0 (image old:99) is older than $minimum" doctor
    eventually all_proxies_run old:99

    before=$(format_proxies '{{.ID}}')
    on m1 update --proxy-image 127.0.0.1:1/fixed:1 >/dev/null
    PATIENCE=180 eventually says "the update of the proxy to 127.0.0.1:1/fixed:1 failed" doctor
    cat "$dir/output" >&2
    served versions.example
    assert_equal "the proxies after a failed pull" "$(format_proxies '{{.ID}}' | grep -Fx "$before")" "$before"
    dev image load --quiet "$dir/fixed.tar" >/dev/null
    PATIENCE=400 eventually all_proxies_run 127.0.0.1:1/fixed:1
    eventually doctor_accepts_proxy

    on m1 update --proxy-image broken:1 >/dev/null
    eventually says "the update of the proxy to broken:1 failed and was rolled back" doctor
    cat "$dir/output" >&2
    eventually all_proxies_run 127.0.0.1:1/fixed:1
    served versions.example

    on m1 update --proxy-image "" >/dev/null
    eventually all_proxies_run "$PROXY_IMAGE"
    served versions.example
}
