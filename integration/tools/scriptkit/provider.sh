# shellcheck shell=bash disable=SC2154 # `make_scratch` sets `dir`
# shellcheck disable=SC2154 # `make_scratch` sets `dir`
# Wires the nodes of a test cluster like the hosts of a provider such as Hetzner. Source it after scriptkit.sh.
#
#   the script, its servers, the laptop    198.51.100.10, and the router of the public addresses
#   host mN, link pub0                     203.0.113.1N/32, with a gateway outside of its subnet
#   host mN, link priv0                    10.0.0.(N+1)/32 and MTU 1450, routed by the namespace `private`
#
# The laptop's packets for private addresses vanish. The script must call `own_namespaces` first.

INTERNET=198.51.100.10

# own_namespaces SCRIPT ARGUMENT...: starts the script again, with its own mounts and network. It then reaches no other machine.
own_namespaces() {
    [ -n "${PROVIDER_UNSHARED:-}" ] || PROVIDER_UNSHARED=1 exec unshare --mount --net --propagation slave "$@"
}

public_address() { echo "203.0.113.1${1#m}"; }

private_address() { echo "10.0.0.$((${1#m} + 1))"; }

# start_provider: creates the routers. A private /etc/hosts replaces DNS; add records to $dir/hosts.
start_provider() {
    mkdir -p /run/netns
    mount -t tmpfs tmpfs /run/netns
    # `swarm node add` would join the hosts to a cluster that this machine is in.
    [ ! -d /run/swarm ] || mount -t tmpfs tmpfs /run/swarm
    echo "127.0.0.1 localhost" >"$dir/hosts"
    echo "nameserver 127.0.0.1" >"$dir/resolv.conf"
    mount --bind "$dir/hosts" /etc/hosts
    mount --bind "$dir/resolv.conf" /etc/resolv.conf
    unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY

    ip netns add private
    ip netns attach public $$
    make_router public $INTERNET 172.31.1.1
    make_router private 10.0.0.1
}

# make_router NAMESPACE ADDRESS...: it drops packets without a route in silence, as the internet does.
make_router() {
    local address
    for address in "${@:2}"; do ip -n "$1" address add "$address/32" dev lo; done
    ip -n "$1" -batch - <<END
link set lo up
link add void arp off up type veth peer name void-end
link set void-end arp off up
route add default dev void src $2
END
    ip netns exec "$1" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
}

# rent_hosts COUNT: the hosts m1, m2, ... run Swarm and sshd, and are in no cluster. Those in $BEHIND_NAT have their public
# address on no interface. Needs `make_ssh_key`.
rent_hosts() {
    local n
    start_cluster "$1" 0
    # A manager that misses the majority exits with 1, but has left.
    for n in $(seq "$1" -1 1); do on "m$n" leave --force >/dev/null 2>&1 || :; done
    for n in $(seq "$1"); do
        ln -s "$CLUSTER_DIR/m$n/netns" "/run/netns/m$n"
        ip -n "m$n" link delete eth0
        wire_host "m$n"
        echo "$(public_address "m$n") m$n" >>"$dir/hosts"
        start_sshd "m$n"
    done
}

wire_host() {
    local public own private
    public=$(public_address "$1")
    private=$(private_address "$1")
    own=$public
    if [[ " ${BEHIND_NAT:-} " == *" $1 "* ]]; then
        own=172.31.0.1${1#m}
        translate "$1" "$public" "$own"
    fi
    ip link add "$1" up type veth peer name pub0 netns "$1"
    ip route add "$own" dev "$1" src $INTERNET
    ip -n private link add "$1" mtu 1450 up type veth peer name priv0 mtu 1450 netns "$1"
    ip -n private route add "$private" dev "$1" src 10.0.0.1
    ip -n "$1" -batch - <<END
link set pub0 up
address add $own/32 dev pub0
route replace default via 172.31.1.1 dev pub0 onlink
link set priv0 up
address add $private/32 dev priv0
route add 10.0.0.1 dev priv0
route add 10.0.0.0/16 via 10.0.0.1
END
}

# translate HOST PUBLIC OWN: 1:1 NAT, as on AWS.
translate() {
    nft -f - <<END
table ip $1
flush table ip $1
table ip $1 {
    chain forwarded { type nat hook prerouting priority -100; ip daddr $2 dnat to $3; }
    chain sent { type nat hook output priority -100; ip daddr $2 dnat to $3; }
    chain back { type nat hook postrouting priority 100; ip saddr $3 snat to $2; }
}
END
}

# make_ssh_key: the laptop's `ssh` logs in to all hosts, with the settings in $dir/ssh_config.
make_ssh_key() {
    ssh-keygen -q -t ed25519 -N '' -f "$dir/key"
    echo "* $(cat "$dir/key.pub")" >"$dir/known"
    printf '%s\n' "IdentityFile $dir/key" "UserKnownHostsFile $dir/known" "BatchMode yes" >"$dir/ssh_config"
    install -D /dev/stdin "$dir/bin/ssh" <<END
#!/bin/sh
exec /usr/bin/ssh -F $dir/ssh_config "\$@"
END
    PATH=$dir/bin:$PATH
}

# start_sshd HOST: each host gets its own /etc, because `swarm node add` writes there.
start_sshd() {
    mkdir -p /run/sshd "$dir/$1"/{upper,work}
    dev exec "$1" -- unshare --mount sh -c 'mount -t overlay -o "$0" overlay /etc && exec "$@"' \
        "lowerdir=/etc,upperdir=$dir/$1/upper,workdir=$dir/$1/work" "$(command -v sshd)" \
        -f /dev/null -E "$dir/sshd.log" -h "$dir/key" -o "AuthorizedKeysFile $dir/key.pub" \
        -o "StrictModes no" -o "PidFile none" -o "AuthenticationMethods publickey" \
        -o "SetEnv PATH=${PROGRAM%/*}:/usr/sbin:/usr/bin:/bin SWARM_SOCKET=$(socket_of "$1")"
    eventually ssh "root@$1" true
}

# power_off HOST: the links go first, because the kernel would close the connections of the killed processes.
power_off() { ip link delete "$1" && ip -n private link delete "$1" && dev kill --all "$1"; }

# power_on HOST: the host has its addresses before its daemon starts.
power_on() {
    touch "$CLUSTER_DIR/$1/netns" && unshare --net="$CLUSTER_DIR/$1/netns" true &&
        wire_host "$1" && dev start "$1" && start_sshd "$1"
}
