# shellcheck shell=sh
# Upgrades this host. release.rs defines install_release, and host.rs sets has_autolock.
#
# The job must finish without the client: an interrupted dpkg or a locked manager would wait for the user, while leases
# run out. Without a terminal, a lost connection only ends processes that write to it, so all output goes to a file.
log=/run/swarm-upgrade.log
# Ubuntu's needrestart would restart the daemon a second time.
export NEEDRESTART_SUSPEND=1

unlock() { [ -z "$key" ] || printf '%s\n' "$key" | swarm unlock >/dev/null 2>&1 || :; }

upgrade() {
    # install.sh starts no daemon if the host already has its version.
    systemctl start swarm || :
    install_release
    # The package restarts no unit that an admin has disabled.
    case $(readlink "/proc/$(systemctl show --value --property MainPID swarm)/exe") in
        *' (deleted)') systemctl restart swarm ;;
    esac
}

exec 9>/run/swarm-upgrade.lock
flock 9
# With autolock, a manager starts locked. Its key stays in this shell.
key=''
if "${has_autolock:?}"; then key=$(swarm unlock-key --quiet); fi
upgrade >$log 2>&1 9>&- &
job=$!
# apt may work for a while after the restart.
while kill -0 $job 2>/dev/null; do
    unlock
    sleep 1
done
unlock
wait $job || { tail -n 20 $log >&2; exit 1; }
