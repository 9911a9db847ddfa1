//! Reads the databases and their copies, and knows which inserts each must have.

use std::collections::BTreeSet;
use std::path::Path;

use netns_test::{Cluster, Database, POSTGRES_IMAGE};
use node_test::{Ran, until};

pub(crate) const MARIADB_IMAGE: &str = "mariadb:first";
/// The first line of a query's output if the database is undamaged.
const SOUND: &str = "sound";

pub(crate) type Tokens = BTreeSet<String>;

/// A kind of database, with its service and its volume.
pub(crate) struct Engine {
    pub(crate) volume: &'static str,
    pub(crate) service: &'static str,
    image: &'static str,
    /// Shell commands that make a copy in `/data` ready for `query`.
    open: &'static str,
    /// Shell commands that print `sound` if indexes and sums are right, and then all tokens.
    query: &'static str,
}

pub(crate) const ENGINES: [Engine; 3] = [
    Engine {
        volume: "pg",
        service: "db",
        image: POSTGRES_IMAGE,
        open: "rm -f /data/pg/postmaster.pid; pg_ctl start -t 600 -o '-c fsync=off' >&2",
        query: "psql -qAt -v ON_ERROR_STOP=1 -c \"
            SELECT CASE WHEN count(*) = 100000 AND sum(abalance) = ALL (ARRAY[
                (SELECT sum(tbalance) FROM pgbench_tellers),
                (SELECT sum(bbalance) FROM pgbench_branches),
                (SELECT sum(delta) FROM pgbench_history)
            ]) THEN 'sound' ELSE 'wrong sums' END FROM pgbench_accounts\" -c \"
            SELECT FROM bt_index_check('pgbench_accounts_pkey', true),
                bt_index_check('acks_pkey', true) AS acks WHERE acks IS NULL\" -c \"
            SELECT token FROM acks\"",
    },
    Engine {
        volume: "lite",
        service: "lite",
        image: POSTGRES_IMAGE,
        open: "test -e /data/db",
        query: "sqlite3 -bail -cmd '.timeout 10000' /data/db \"
            SELECT iif(integrity_check <> 'ok', integrity_check, iif(
                (SELECT count(*) = 2000 AND sum(balance) = (SELECT sum(amount) FROM acks)
                FROM accounts), 'sound', 'wrong sums')) FROM pragma_integrity_check;
            SELECT token FROM acks\"",
    },
    Engine {
        volume: "maria",
        service: "maria",
        image: MARIADB_IMAGE,
        open: concat!(
            include_str!("mariadb-server.sh"),
            "test -e /data/maria; $mariadbd --datadir=/data/maria >&2 &
            for _ in $(seq 600); do mariadb -e '' 2>/dev/null && break; kill -0 $!; sleep 0.2; done"
        ),
        query: "mariadb -Ne 'CHECK TABLE accounts, acks' app | grep -v 'status.OK$' ||
            mariadb -N app -e \"
            SELECT if(count(*) = 2000 AND sum(balance) = (SELECT sum(amount) FROM acks)
                AND NOT @@innodb_data_file_buffering, 'sound',
                concat_ws(' ', 'wrong sums:', count(*), 'accounts have', sum(balance), 'of',
                    (SELECT sum(amount) FROM acks), '- excess by account:',
                    (SELECT group_concat(id, ':', balance - ifnull(booked, 0)) FROM accounts LEFT JOIN
                        (SELECT account AS id, sum(amount) AS booked FROM acks GROUP BY 1) sums
                        USING (id) WHERE balance <> ifnull(booked, 0)))) FROM accounts;
            SELECT token FROM acks\"",
    },
];

impl Engine {
    /// Opens the files in `folder` in a container, which changes them, and returns the tokens.
    #[track_caller]
    pub(crate) fn read_copy(&self, cluster: &Cluster, folder: &Path) -> Tokens {
        let mount = format!("{}:/data", folder.display());
        let script = format!("set -e; {}; {}", self.open, self.query);
        let run = ["run", "--rm", "--network", "none", "--entrypoint", "sh", "--volume", &mount];
        self.tokens(&cluster.swarm("w1", &[&run[..], &[self.image, "-c", &script]].concat()))
    }

    /// The tokens in the database that runs.
    #[track_caller]
    fn read_live(&self, database: &Database<'_>) -> Tokens {
        let ask = || {
            until(&format!("{} answers", self.service), || {
                let ran = database.exec(self.service, self.query);
                if ran.code == Some(0) { Ok(ran) } else { Err(ran.stderr) }
            })
        };
        let ran = ask();
        if !ran.stdout.starts_with(SOUND) {
            // The test fails either way. This tells damaged files from one wrong answer.
            println!("{} then says: {:?}", self.service, ask().stdout.lines().next());
        }
        self.tokens(&ran)
    }

    #[track_caller]
    fn tokens(&self, ran: &Ran) -> Tokens {
        let mut lines = ran.ok().lines();
        assert_eq!(lines.next(), Some(SOUND), "{} is damaged: {}", self.volume, ran.stderr);
        lines.map(str::to_owned).collect()
    }
}

/// The inserts that one database must have.
pub(crate) struct Ledger {
    pub(crate) engine: &'static Engine,
    /// Acknowledged inserts that a restore or a failover has left in an old copy.
    abandoned: Tokens,
}

impl Ledger {
    pub(crate) const fn new(engine: &'static Engine) -> Self {
        Self { engine, abandoned: Tokens::new() }
    }

    /// The inserts that the database has now, and that each later copy has too.
    pub(crate) fn required(&self, database: &Database<'_>) -> Tokens {
        &database.acknowledged(self.engine.volume) - &self.abandoned
    }

    /// Checks that the running database has lost nothing.
    #[track_caller]
    pub(crate) fn check(&self, database: &Database<'_>) {
        let required = self.required(database);
        assert_contains(&self.engine.read_live(database), &required, self.engine.volume);
    }

    /// Checks that the database runs on an earlier copy with these tokens, and gives up the inserts
    /// since that copy.
    #[track_caller]
    pub(crate) fn rewind(&mut self, database: &Database<'_>, copy: &Tokens) {
        let required = self.required(database);
        let live = self.engine.read_live(database);
        assert_contains(&live, copy, self.engine.volume);
        self.abandoned.extend(&required - &live);
    }
}

#[track_caller]
pub(crate) fn assert_contains(found: &Tokens, required: &Tokens, what: &str) {
    let lost = required.difference(found).count();
    let all = required.len();
    assert!(all > 0, "no insert was acknowledged before the check of {what}");
    assert!(lost == 0, "{what} lacks {lost} of {all} acknowledged inserts");
}
