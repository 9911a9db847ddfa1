# shellcheck shell=sh
# MariaDB with O_DIRECT on its Unix socket. Without grant tables, it needs no system database.
mariadbd='mariadbd --no-defaults --user=root --skip-grant-tables --skip-networking --pid-file=/tmp/pid
    --innodb-data-file-buffering=OFF
    --innodb-log-file-size=8M --innodb-buffer-pool-size=32M --innodb-undo-tablespaces=0 --innodb-stats-persistent=0'
export mariadbd
