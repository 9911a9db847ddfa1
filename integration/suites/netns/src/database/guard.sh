# shellcheck shell=sh
# guard VOLUME FILE: logs a start without FILE, and a start beside another writer of the same copy.
# All processes of the task inherit the lock.
guard() {
    [ -e "$2" ] || echo "empty start on $1" >>/witness/events
    exec 9>>/data/lock
    /witness/flock --nonblock 9 || { echo "second writer on $1" >>/witness/events; exit 1; }
}
