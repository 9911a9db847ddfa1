# shellcheck shell=sh
# Prints the facts of a host for host.rs, one a line. Changes nothing.
refuse() { echo "$*" >&2; exit 1; }

command -v ip >/dev/null || refuse "the program ip is missing: install iproute2"
echo "hostname $(uname -n)"
ip -o -4 address show scope global up | while read -r _ link _ address _; do
    echo "address $link ${address%/*}"
done

if ufw status 2>/dev/null | grep -qx 'Status: active'; then
    echo "firewall ufw"
elif systemctl --quiet is-active firewalld 2>/dev/null; then
    echo "firewall firewalld"
elif nft list chain inet filter input >/dev/null 2>&1; then
    echo "firewall nftables"
elif iptables -S INPUT 2>/dev/null | grep -qv -e '-P INPUT ACCEPT'; then
    echo "firewall iptables"
fi

if swarm dial-stdio </dev/null >/dev/null 2>&1; then
    echo daemon
elif [ -e /var/lib/swarm/node.toml ] || { command -v swarm >/dev/null && grep -qs '^ *state_dir' /etc/swarm/daemon.toml; }; then
    refuse "the host may be in a cluster, but its daemon does not answer: run \`systemctl start swarm\` on it"
elif [ -e /var/lib/docker/swarm/docker-state.json ] && command -v dockerd >/dev/null; then
    refuse "the host is in a Docker swarm, which has the same ports: see the guide to \`swarm import\`"
elif [ ! -d /run/systemd/system ]; then
    refuse "systemd does not run on the host: install Swarm and start its daemon by hand"
fi
