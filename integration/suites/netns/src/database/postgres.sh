# shellcheck shell=sh
# The task of the service `db`: PostgreSQL, pgbench, and a client that logs each acknowledged insert.
# shellcheck source=guard.sh
. /witness/guard.sh
guard pg /data/pg
# The lock proves that no server runs, but a client may have the old server's process id by now.
rm -f /data/pg/postmaster.pid

is_ready() { psql -qc 'SELECT FROM ready' >/dev/null 2>&1; }
while :; do
    is_ready && pgbench --no-vacuum --client 2 --rate "$RATE" --time 1000000
    sleep 0.5
done >/dev/null 2>&1 &
while :; do
    printf '%s\n' 'INSERT INTO acks VALUES (gen_random_uuid()) RETURNING token \watch 0.05' |
        psql -qAt -v ON_ERROR_STOP=1 >>/witness/pg.acks
    sleep 0.1
done 2>/dev/null &

export INITDB_OPTIONS=--wal-segsize=1
start-postgres -c shared_buffers=32MB -c checkpoint_timeout=30s -c min_wal_size=4MB -c max_wal_size=64MB &
server=$!
trap 'kill -INT $server; wait $server; exit' INT
wait $server
