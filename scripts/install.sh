#!/bin/sh
# usage: install.sh [--url ADDRESS] [--version VERSION] [--dry-run | --download DIR] [--tarball | --client [--bin-dir DIR]]
# Installs or upgrades Swarm on this host, and starts the daemon. Containers keep running during an upgrade.
#
#   --url ADDRESS       where the files of the release are; also SWARM_INSTALL_URL
#   --version VERSION   refuse any other version; by default that of an address like .../v1.2.3, or else this script's
#   --dry-run           only check this host, and print the name of the file that it needs
#   --download DIR      only verify that file, and put it into the folder
#   --tarball           unpack into /usr/local; the default on hosts without apt, or whose containerd is from no package
#   --client            only the client; the default on macOS
#   --bin-dir DIR       the folder for the client, by default /usr/local/bin
#
# A download must be signed with a key of RELEASE_KEYS, or of SWARM_RELEASE_PUBLIC_KEY if that is set. A local folder,
# given as file:///FOLDER, needs no signature.
#
# The last line calls main, so a script that arrives incomplete through a pipe does nothing.
set -eu

# The public keys that may sign a release, one a line, as in a .pub file of ssh-keygen. `swarm node add`,
# `swarm node upgrade` and the playbooks run this script, and have no key of their own.
RELEASE_KEYS=''
# scripts/release fills these in.
RELEASE_URL=''
RELEASE_VERSION=''

say() { printf '%s\n' "$*"; }
die() { printf 'install.sh: %s\n' "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }

is_root() { [ "$(id -u)" = 0 ]; }
need_root() { is_root || has sudo || die "this needs root, and sudo is missing: run the script as root"; }
as_root() { if is_root; then "$@"; else sudo "$@"; fi; }

read_options() {
    url=${SWARM_INSTALL_URL:-$RELEASE_URL} kind='' bin_dir='' dry_run='' download_dir='' expected=''
    while [ $# -gt 0 ]; do
        case $1 in
            --url) url=${2:?--url needs an address}; shift ;;
            --bin-dir) bin_dir=${2:?--bin-dir needs a folder}; shift ;;
            --version) expected=${2:?--version needs a version}; shift ;;
            --download) download_dir=${2:?--download needs a folder}; shift ;;
            --dry-run) dry_run=1 ;;
            --tarball | --client) kind=${1#--} ;;
            *) die "no option $1; there are: --url --version --dry-run --download --tarball --client --bin-dir" ;;
        esac
        shift
    done
    url=${url%/}
    [ -n "$url" ] || die "no address to download from: give --url, the address of the files that scripts/release makes"
    [ -n "$expected" ] || is_local || find_expected_version
}

is_local() { [ "$url" != "${url#file://}" ]; }

# An old release keeps its valid signature, so the server must have no say in which version is installed.
find_expected_version() {
    case ${url##*/} in
        v[0-9]*.[0-9]*.[0-9]*) expected=${url##*/v} ;;
        *) expected=$RELEASE_VERSION ;;
    esac
    [ -n "$expected" ] || die "cannot tell which version to expect at $url: give --version"
}

# apt knows nothing of such a service, and would install Debian's beside it or over it. A mere program on PATH doesn't count.
has_unpackaged_containerd() {
    systemctl cat containerd.service >/dev/null 2>&1 && ! dpkg-query --search '*/bin/containerd' >/dev/null 2>&1
}

# find_host: sets `kind`, and `pattern` for the name of the file that this host needs.
find_host() {
    case $(uname -m) in
        x86_64 | amd64) arch=amd64 ;;
        aarch64 | arm64) arch=arm64 ;;
        *) die "unsupported processor $(uname -m): Swarm is built for amd64 and arm64" ;;
    esac
    case $(uname -s) in
        Linux) system=linux; check_glibc ;;
        Darwin) system=macos kind=client ;;
        *) die "unsupported system $(uname -s): Swarm runs on Linux, and its client also on macOS" ;;
    esac
    [ -n "$kind" ] || if has apt-get && has dpkg && ! has_unpackaged_containerd; then kind=package; else kind=tarball; fi
    [ -z "$bin_dir" ] || [ "$kind" = client ] || die "--bin-dir is only for --client"
    tarball_pattern="swarm_.*_${system}_${arch}[.]tar[.]gz"
    case $kind in
        package)
            pattern="swarm-orchestrator_.*_${arch}[.]deb"
            [ ! -e /usr/local/lib/systemd/system/swarm.service ] ||
                die "Swarm was installed from the tarball here: upgrade it with --tarball" ;;
        tarball)
            pattern=$tarball_pattern
            [ ! -e /usr/lib/systemd/system/swarm.service ] ||
                die "Swarm was installed from the package here: upgrade it without --tarball"
            [ -d /run/systemd/system ] || die "systemd does not run here: unpack the tarball by hand, or use --client"
            systemctl cat containerd.service >/dev/null 2>&1 ||
                die "containerd is missing: install containerd and runc from your distribution, then run this again" ;;
        client) pattern="swarm-client_.*_${system}_${arch}[.]tar[.]gz" ;;
    esac
}

check_glibc() {
    glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || glibc='no glibc'
    case $glibc in
        'glibc 2.3'[4-9]* | 'glibc 2.'[4-9][0-9]* | 'glibc '[3-9].*) ;;
        *) die "Swarm needs glibc 2.34 or newer, and this host has $glibc: use a newer system, or build Swarm from source" ;;
    esac
}

# download NAME [ADVICE]: into the folder $work. A transfer that stalls for a minute fails.
download() (
    # Nothing is verified yet, and a server must not fill the disk. In blocks of 512 bytes: 1 MiB and 1 GiB.
    case $1 in SHA256SUMS*) blocks=2048 ;; *) blocks=2097152 ;; esac
    ulimit -f $blocks 2>/dev/null || :
    trap '' XFSZ
    if is_local; then
        cp "${url#file://}/$1" "$work/$1"
    elif has curl; then
        curl --fail --silent --show-error --location --retry 2 --connect-timeout 20 --speed-limit 1 --speed-time 60 \
            --output "$work/$1" "$url/$1"
    elif has wget; then
        wget --no-verbose --tries 3 --timeout 60 --output-document "$work/$1" "$url/$1"
    elif [ -x /usr/lib/apt/apt-helper ]; then
        # A minimal Debian has neither.
        quietly /usr/lib/apt/apt-helper -o Acquire::http::Timeout=60 download-file "$url/$1" "$work/$1"
    else
        die "curl is missing: install curl or wget, then run this again"
    fi || die "cannot download $url/$1: ${2:-check the address, or give another with --url}"
)

# download_signed_sums: SHA256SUMS names each file with its version and checksum, so its signature covers the release.
download_signed_sums() {
    keys=${SWARM_RELEASE_PUBLIC_KEY:-$RELEASE_KEYS}
    [ -n "$keys" ] || die "no key to verify the release at $url: set SWARM_RELEASE_PUBLIC_KEY to its publisher's" \
        "public key, or install from a folder that you built with scripts/release"
    has ssh-keygen || die "ssh-keygen is missing, which verifies the release: install the OpenSSH client, then run this again"
    printf '%s\n' "$keys" | ssh-keygen -l -f - >/dev/null 2>&1 ||
        die "invalid public key: set SWARM_RELEASE_PUBLIC_KEY to the text of a .pub file, as in 'ssh-ed25519 AAAA...'"
    printf '%s\n' "$keys" | sed 's/^/swarm /' >"$work/signers"
    download SHA256SUMS
    download SHA256SUMS.sig "a release must be signed; its publisher does that with scripts/sign"
    quietly ssh-keygen -Y verify -f "$work/signers" -I swarm -n swarm-release -s "$work/SHA256SUMS.sig" <"$work/SHA256SUMS" ||
        die "wrong signature at $url: the release was changed, or signed with another key; nothing was installed"
}

# checksum_line PATTERN: prints the first line of SHA256SUMS whose file name matches, or nothing.
checksum_line() { grep -E "^[0-9a-f]{64}  $1\$" "$work/SHA256SUMS" | grep -v / | head -n 1; }

# find_file: sets `name` to the file that this host needs, and `line` to its line in SHA256SUMS.
find_file() {
    if is_local; then download SHA256SUMS; else download_signed_sums; fi
    line=$(checksum_line "$pattern")
    # A release may have only the files for hosts, whose program is the client too.
    [ -n "$line" ] || [ "$kind" != client ] || line=$(checksum_line "$tarball_pattern")
    [ -n "$line" ] || die "the release at $url has no $kind for $system on $arch: see its SHA256SUMS"
    name=${line#*  }
    found=$(printf '%s\n' "$name" | cut -d _ -f 2)
    [ "$found" = "${expected:-$found}" ] ||
        die "the release at $url has version $found, not $expected: check the address; for another version," \
            "give an address that ends with /vVERSION"
}

# download_release: sets `file` to the path of the download, whose checksum is right.
download_release() {
    file=$work/$name
    say "Downloading $url/$name"
    download "$name"
    sum=$(if has sha256sum; then sha256sum; else shasum -a 256; fi <"$file")
    [ "${sum%% *}" = "${line%% *}" ] ||
        die "wrong checksum of $name: the download is damaged or was changed, and nothing was installed; try again"
}

# quietly COMMAND...: shows the output only if the command fails.
quietly() { "$@" >"$work/log" 2>&1 || { cat "$work/log" >&2; return 1; }; }

install_package() {
    swarm=/usr/bin/swarm
    say "Installing the package and its dependencies"
    # After a crash of dpkg, apt refuses to work until this has run.
    [ -z "$(ls /var/lib/dpkg/updates)" ] ||
        quietly as_root env DEBIAN_FRONTEND=noninteractive dpkg --configure --pending || :
    # One broken source is no reason to stop: the others may have all dependencies.
    quietly as_root apt-get update || :
    # A new cloud host holds the lock for its first upgrades. Ubuntu's needrestart would restart other services.
    quietly as_root env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
        apt-get install --yes --no-remove --allow-downgrades -o DPkg::Lock::Timeout=300 -o DPkg::Use-Pty=0 "$file" ||
        die "apt could not install the package: see its output above"
}

install_tarball() {
    swarm=/usr/local/bin/swarm
    say "Installing into /usr/local"
    mkdir "$work/tree"
    tar -xzf "$file" -C "$work/tree"
    # The file $restart tells the next run to restart the daemon, if this one is interrupted.
    # shellcheck disable=SC2016 # the shell of root expands these
    as_root sh -euc '
        umask 022
        cd "$1"
        restart=/run/swarm-install.restart
        find . -type f | while read -r path; do
            cmp -s "$path" "/usr/local/$path" && continue
            touch $restart
            # By a rename: containerd may start the log writer at any moment.
            mkdir -p "/usr/local/${path%/*}"
            cp "$path" "/usr/local/$path.new"
            if [ "${path%/*}" = ./bin ]; then mode=755; else mode=644; fi
            chmod $mode "/usr/local/$path.new"
            sync "/usr/local/$path.new"
            mv -f "/usr/local/$path.new" "/usr/local/$path"
        done
        getent group swarm >/dev/null || groupadd --system swarm
        mkdir -p /etc/swarm/registries.d
        [ -e /etc/swarm/daemon.toml ] || cp share/swarm/daemon.toml /etc/swarm/
        systemctl daemon-reload
        systemctl --quiet enable swarm.service swarm-tasks.service
        [ ! -e $restart ] || systemctl try-restart swarm.service || :
        rm -f $restart
        # Never a restart of swarm-tasks.service: its stop ends all tasks.
        systemctl start swarm.service swarm-tasks.service || :
    ' sh "$work/tree"
    for tool in rsync restic; do
        has $tool || say "$tool is missing: install it to move and back up volumes"
    done
    has btrfs || say "btrfs-progs is missing: install it for history and standby copies of volumes"
}

install_client() {
    bin_dir=${bin_dir:-/usr/local/bin}
    [ "$bin_dir" != /usr/local/bin ] || [ ! -e /etc/swarm/daemon.toml ] ||
        die "this host has the daemon, whose program is the client too: choose another folder with --bin-dir"
    case ${file##*/} in
        swarm-client_*) program=swarm ;;
        *) program=bin/swarm ;;
    esac
    tar -xzf "$file" -C "$work" "$program"
    if mkdir -p "$bin_dir" 2>/dev/null && [ -w "$bin_dir" ]; then run='env'; else need_root; run=as_root; fi
    $run mkdir -p "$bin_dir"
    $run install -m 755 "$work/$program" "$bin_dir/swarm"
    version=$("$bin_dir/swarm" --version)
    say "Installed $version in $bin_dir. Next, make a cluster of your hosts:"
    say "  swarm node add ssh://root@HOST..."
    say "Or, on a manager of an existing cluster:"
    say "  swarm user create NAME --role admin    # prints the command for this machine"
}

print_next_command() {
    version=$("$swarm" --version)
    if [ ! -d /run/systemd/system ]; then
        say "Installed $version. systemd does not run here, so start containerd, and then:"
        say "  swarm daemon"
        return
    fi
    state=$(as_root "$swarm" info --format '{{.Swarm.LocalNodeState}}') ||
        die "installed $version, but its daemon does not answer: see \`journalctl --unit swarm\` and \`swarm daemon --check\`"
    # On RHEL, the PATH of sudo lacks /usr/local/bin.
    if is_root; then command=swarm; else command="sudo $swarm"; fi
    say "Installed $version. Next:"
    case $state in
        inactive)
            say "  $command init    # on the first host; it prints the command for the others" ;;
        locked) say "  $command unlock" ;;
        *) say "  swarm node ls    # on a manager; wait until this node is Ready" ;;
    esac
}

main() {
    read_options "$@"
    find_host
    [ "$kind" = client ] || [ -n "$download_dir" ] || need_root
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    find_file
    [ -z "$dry_run" ] || { say "$name"; return; }
    download_release
    [ -z "$download_dir" ] || { cp "$file" "$download_dir/$name"; return; }
    "install_$kind"
    [ "$kind" = client ] || print_next_command
}

# Without stdin, no program can read the rest of a piped script.
{ main "$@" </dev/null; }
