# shellcheck shell=sh
# The task of the service `lite`: one connection to SQLite in WAL mode with mmap, which logs each
# acknowledged insert. A trigger books the amount of each insert on an account.
# shellcheck source=integration/suites/netns/src/database/guard.sh
. /witness/guard.sh
guard lite /data/db
[ -e /data/db ] || sqlite3 /data/db "
    PRAGMA journal_mode = WAL;
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance, filler);
    INSERT INTO accounts SELECT value, 0, randomblob(1000) FROM generate_series(0, 1999);
    CREATE TABLE acks (token UNIQUE, account, amount);
    CREATE TRIGGER book AFTER INSERT ON acks BEGIN
        UPDATE accounts SET balance = balance + new.amount WHERE id = new.account;
    END;"

inserts() {
    echo '.output /dev/null'
    echo 'PRAGMA mmap_size = 268435456; PRAGMA wal_autocheckpoint = 50; PRAGMA synchronous = FULL;'
    echo '.output stdout'
    # RETURNING would print the token before the commit.
    while echo "INSERT INTO acks VALUES (hex(randomblob(16)), abs(random() % 2000), random() % 1000);" &&
        echo "SELECT token FROM acks WHERE rowid = last_insert_rowid();"; do
        sleep 0.05
    done
}
while :; do
    inserts | sqlite3 -bail -cmd '.timeout 10000' /data/db >>/witness/lite.acks
    sleep 0.5
done &
trap exit INT
wait
