use super::*;

fn words(line: &str) -> Vec<String> {
    shlex::split(line).expect("the quotes are closed")
}

fn image(volumes: &[&str], ports: &[u16]) -> ImageMetadata {
    let volumes = volumes.iter().map(ToString::to_string).collect();
    ImageMetadata { volumes, ports: ports.to_vec(), ..ImageMetadata::default() }
}

fn server(image: &ImageMetadata, line: &str, env: &str) -> Option<Server> {
    let spec = ContainerSpec { args: words(line), env: words(env), ..ContainerSpec::default() };
    Server::of_spec(image, &spec)
}

const SERVERS: &[&str] = &[
    "",
    "-c fsync=off",
    "--appendonly yes",
    "/etc/redis/redis.conf",
    "postgres",
    "/usr/lib/postgresql/17/bin/postgres -D /data",
    "redis-server /usr/local/etc/redis.conf",
    "redis-server redis.conf",
    "docker-entrypoint.sh mariadbd --skip-name-resolve",
    "docker-entrypoint.sh --requirepass x",
    "gosu postgres postgres",
    "tini -- env TZ=UTC valkey-server",
    "influxd run",
    "redpanda start --smp 1",
    "start-single-node --insecure",
    "bash docker-entrypoint.sh redis-server",
    "setpriv --reuid redis --clear-groups redis-server",
    "sh -c 'chown redis /data; exec \"$@\"' -- redis-server",
    "sh -c \"mkdir x # don't fail\n(cd x && redis-server)\"",
    "sh -c 'redis-server --requirepass \"$PW\"'",
    "/bin/bash -ec 'chown -R redis /data && exec redis-server'",
    "bash -o pipefail -c 'cron; docker-entrypoint.sh postgres'",
    "sh -c 'if true; then mongod --replSet rs & fi; wait'",
    "sh -c \"# don't stop\nuntil pg_basebackup -h db; do sleep 1; done\npostgres\"",
    "sh -c 'su postgres -c \"pg_ctl -D /data start\" && sleep 600'",
];

const HELPERS: &[&str] = &[
    "psql -U postgres postgres",
    "pg_dump postgres",
    "gosu postgres pg_dump postgres",
    "postgres --version",
    "redis-server /etc/sentinel.conf --sentinel",
    "redis-cli --cluster create",
    "influxd backup /backups",
    "pg_ctl status",
    "su postgres",
    "sudo -u postgres psql",
    "sh -c 'pg_dump -U $(cat /run/secrets/user) postgres > all.sql'",
    "sh -c 'case $1 in\npostgres) pg_dumpall;;\nesac'",
    "/backup.sh postgres",
    "/entrypoint.sh",
    "sleep infinity",
    "bash",
    "sh -c 'chown -R postgres /data'",
    "sh -c 'echo \"ready; postgres\"; psql -d postgres'",
    "sh -c 'DAY=$(date +%F); PGUSER=postgres; pg_dump \\\n  -U postgres \\\n  postgres > $DAY.sql'",
    "sh -c 'while true; do mysqldump \\\n  --all-databases; sleep 1d; done'",
    "sh -c 'psql <<SQL\n-- the first user\nCREATE ROLE app;\nSQL'",
];

#[test]
fn managers_and_nodes_tell_servers_from_helpers_alike() {
    let image = image(&["/data"], &[5432]);
    let image_entrypoint = &words("docker-entrypoint.sh");
    let image_command = &words("postgres");
    for (lines, expected) in [(SERVERS, true), (HELPERS, false)] {
        for line in lines {
            let own = if line.is_empty() { image_command.clone() } else { words(line) };
            let executed = [image_entrypoint.clone(), own].concat();
            let command = CommandLine { words: &executed, image_entrypoint, image_command };

            assert_eq!(server(&image, line, "").is_some(), expected, "manager: {line}");
            assert_eq!(Server::of(&image, command, &[], []).is_some(), expected, "node: {line}");
        }
    }
}

#[test]
fn node_also_knows_the_script_that_is_the_images_command() {
    let image = image(&[], &[6379]);
    let image_entrypoint = &words("/opt/entrypoint.sh");
    let image_command = &words("/opt/run.sh");
    for (line, expected) in [
        ("/opt/entrypoint.sh /opt/run.sh", true),
        ("/opt/entrypoint.sh /opt/run.sh --maxmemory 1g", true),
        ("sh -c 'sleep 1; /opt/run.sh'", true),
        ("/opt/entrypoint.sh /opt/other.sh", false),
    ] {
        let command = CommandLine { words: &words(line), image_entrypoint, image_command };

        assert_eq!(Server::of(&image, command, &[], []).is_some(), expected, "{line}");
    }
}

#[test]
fn image_that_only_runs_a_tool_is_a_server_only_with_another_command() {
    for (entrypoint, command, expected) in [
        ("docker-entrypoint.sh", "postgres", false),
        ("/pgbackrest-entrypoint.sh", "postgres", false),
        ("", "sh -c 'cron && postgres'", false),
        ("/opt/entrypoint.sh", "/opt/run.sh", false),
        ("/run.sh", "--dbfilename dump.rdb -c libraries=pg_cron", false),
        ("/entrypoint.sh", "/usr/bin/pgbouncer /etc/pgbouncer.ini", true),
        ("/backup.sh", "", true),
        ("docker-entrypoint.sh", "crond -f", true),
    ] {
        assert_eq!(
            is_tool(&words(entrypoint), &words(command)),
            expected,
            "{entrypoint} {command}"
        );
    }
    let tool = ImageMetadata { is_tool: true, ..image(&["/data"], &[5432]) };
    assert!(server(&tool, "", "").is_none());
    assert!(server(&tool, "postgres", "").is_some());
}

#[test]
fn data_is_at_a_volume_at_a_named_folder_or_anywhere_without_a_volume() {
    let postgres = image(&["/var/lib/postgresql"], &[5432]);
    let valkey = image(&[], &[6379]);
    for (image, line, env, target, expected) in [
        (&postgres, "", "", "/var/lib/postgresql/data", true),
        (&postgres, "", "", "/var/lib/postgresql/wal_archive", false),
        (&postgres, "", "", "/primary", false),
        (&postgres, "", "PGDATA=/pg/17", "/pg", true),
        (&postgres, "", "PGDATA=/var/lib/postgresql/18", "/var/lib", false),
        (&postgres, "sh -c 'postgres -D /backup/pg'", "", "/backup", true),
        (&valkey, "", "", "/data", true),
        (&valkey, "", "", "/var/lib/archivebox", true),
        (&valkey, "--dir=/tmp", "", "/tmp", true),
        (&valkey, "", "", "/tmp", false),
        (&valkey, "", "", "/run/valkey/", false),
        (&valkey, "", "", "/usr/local/etc/valkey", false),
        (&valkey, "", "", "/users.acl", false),
        (&valkey, "", "", "/tls", false),
    ] {
        let server = server(image, line, env).unwrap();

        assert_eq!(server.keeps_data_at(target), expected, "{line} {env} {target}");
    }
}

#[test]
fn mount_that_is_called_data_stands_for_a_missing_volume() {
    let targets = ["/usr/share/elasticsearch/data", "/usr/share/elasticsearch/snapshots"];

    let server = Server::of(&image(&[], &[9200]), CommandLine::default(), &[], targets).unwrap();

    assert_eq!(targets.map(|it| server.keeps_data_at(it)), [true, false]);
    assert!(image(&[], &[1433]).with_mounts(targets).volumes.is_empty());
}

#[test]
fn upgrade_job_is_a_helper() {
    let image = image(&["/data"], &[5432]);

    assert!(server(&image, "", "PGAUTO_ONESHOT=yes").is_none());
    assert!(server(&image, "", "PGAUTO_ONESHOT=no").is_some());
}

#[test]
fn rivals_have_a_databases_port_in_common() {
    let of = |ports: &[u16]| server(&image(&["/data"], ports), "", "");

    assert!(of(&[5432]).unwrap().is_rival_of(&of(&[5432, 8008]).unwrap()));
    assert!(!of(&[5432, 8080]).unwrap().is_rival_of(&of(&[6379, 8080]).unwrap()));
    assert!(of(&[9090]).is_some());
    assert!(of(&[80]).is_none() && of(&[80, 9090]).is_none());
    assert!(!image(&[], &[9090]).is_database() && !image(&[], &[8086]).is_database());
    let couchbase = Vec::from_iter((8091..8100).chain([11210]));
    assert!(image(&[], &couchbase).normalized().is_database());
}
