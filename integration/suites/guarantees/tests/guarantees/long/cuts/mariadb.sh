# shellcheck shell=sh
# The task of the service `maria`: MariaDB, and a client that logs each acknowledged
# insert. The same transaction books the insert's amount on an account.
# shellcheck source=integration/suites/netns/src/database/guard.sh
. /witness/guard.sh
guard maria /data/maria
# shellcheck disable=SC2154 # mariadb-server.sh comes before this script
if [ ! -e /data/maria ]; then
    rm -rf /data/new
    mkdir /data/new
    $mariadbd --bootstrap --datadir=/data/new <<SQL || exit
CREATE DATABASE app;
USE app;
CREATE TABLE accounts (id INT PRIMARY KEY, balance INT, filler TEXT);
INSERT INTO accounts SELECT seq, 0, repeat('x', 1000) FROM seq_0_to_1999;
CREATE TABLE acks (token CHAR(32) PRIMARY KEY, account INT, amount INT);
SQL
    mv /data/new /data/maria
fi

inserts() {
    while echo "SET @token = hex(random_bytes(16)), @id = floor(rand() * 2000), @amount = floor(rand() * 1000);
        BEGIN; INSERT INTO acks VALUES (@token, @id, @amount);
        UPDATE accounts SET balance = balance + @amount WHERE id = @id; COMMIT; SELECT @token;"; do
        sleep 0.05
    done
}
while :; do
    inserts | mariadb --skip-column-names --skip-reconnect --unbuffered app >>/witness/maria.acks
    sleep 0.5
done 2>/dev/null &

# By default, so few changes would only reach the redo log, and no page would be written during a copy.
$mariadbd --datadir=/data/maria --innodb-max-dirty-pages-pct=1 --innodb-max-dirty-pages-pct-lwm=0.1 &
server=$!
trap 'kill $server; wait $server; exit' TERM
wait $server
