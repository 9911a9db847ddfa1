# shellcheck shell=sh
# Prints the facts of a host for host.rs, one a line. Changes nothing.

# An installation outlives the command that has started it.
flock /run/swarm-upgrade.lock true

if [ -e /usr/local/lib/systemd/system/swarm.service ]; then
    echo tarball
    program=/usr/local/bin/swarm
    # Without the commit, which the release's file names lack.
    $program --version 2>/dev/null | sed -n 's/^swarm \([^+ ]*\).*/version \1/p'
    [ ! -e /run/swarm-install.restart ] || echo unfinished
else
    program=/usr/bin/swarm
    # shellcheck disable=SC2016 # fields of dpkg
    package=$(dpkg-query --show --showformat '${db:Status-Status} ${Version}' swarm-orchestrator 2>/dev/null) || :
    case $package in
        '' | not-installed* | config-files*)
            echo "neither the package nor the tarball of Swarm is installed: \`swarm node add\` installs a new host" >&2
            exit 1 ;;
        installed*) ;;
        *) echo unfinished ;;
    esac
    echo "version ${package#* }" | tr '~' -
fi

if systemctl --quiet is-active swarm; then
    echo active
    # shellcheck disable=SC3013 # dash and BusyBox have -ef
    [ "/proc/$(systemctl show --value --property MainPID swarm)/exe" -ef $program ] || echo unfinished
fi
