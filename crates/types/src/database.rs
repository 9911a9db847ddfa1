//! What a database server is, and where it keeps its data. Managers and nodes both ask here.
//!
//! An image is a database's if it exposes a well-known port. Images that are built on it, such as `postgis/postgis`,
//! inherit the port but not the name. They also contain tools, so the [`CommandLine`] tells a server from a
//! helper, such as a dump job.

mod command;

use std::path::Path;

use crate::image_metadata::ImageMetadata;
use crate::spec::container::ContainerSpec;
pub use command::{CommandLine, is_tool};

/// The ports that the images of well-known databases and brokers expose.
const PORTS: &[u16] = &[
    1433,  // SQL Server
    1521,  // Oracle
    2181,  // ZooKeeper
    2379,  // etcd
    3050,  // Firebird
    3306,  // MariaDB, MySQL, Percona
    4222,  // NATS
    5432,  // PostgreSQL
    5672,  // RabbitMQ
    5984,  // CouchDB
    6333,  // Qdrant
    6379,  // Redis, Valkey, KeyDB, Dragonfly
    7687,  // Neo4j, Memgraph
    7700,  // Meilisearch
    8108,  // Typesense
    8428,  // VictoriaMetrics
    8529,  // ArangoDB
    8812,  // QuestDB
    8983,  // Solr
    9042,  // Cassandra, ScyllaDB, YugabyteDB
    9092,  // Kafka, Redpanda
    9200,  // Elasticsearch, OpenSearch
    11210, // Couchbase
    26257, // CockroachDB
    27017, // MongoDB, FerretDB
    28015, // RethinkDB
];
/// Applications use these ports too, so they count only with a `VOLUME`.
const COMMON_PORTS: &[u16] = &[
    8086, // InfluxDB
    8123, // ClickHouse
];
/// Many applications expose this port for their own metrics, so it counts only alone, and with a `VOLUME`.
const PROMETHEUS: u16 = 9090;

/// The ports of Redis and Elasticsearch. Their images may declare no `VOLUME`, but call their folder `data`.
const PORTS_WITH_DATA_FOLDER: &[u16] = &[6379, 9200];

/// With this variable, the image `pgautoupgrade` keeps the command `postgres`, but is a job that each release repeats.
const UPGRADE_ONLY: &str = "PGAUTO_ONESHOT=yes";

/// Names of folders that servers may share, or that hold nothing of their data.
const AUXILIARY_NAMES: &[&str] = &[
    "certs", "conf", "conf.d", "configdb", "dumps", "log", "logs", "scripts", "secrets", "sockets",
    "ssl", "tls", "tmp", "wal",
];
/// Parts of such names, as in `pgbackrest`.
const AUXILIARY_PARTS: &[&str] = &["backrest", "backup", "initdb"];
/// Words of such names, as in `wal_archive`.
const AUXILIARY_WORDS: &[&str] = &["archive", "archivedir", "archives", "walarchive"];
/// Extensions of single files with settings, keys or scripts.
const AUXILIARY_EXTENSIONS: &[&str] = &[
    "acl", "cnf", "conf", "crt", "ini", "js", "json", "key", "lua", "pem", "sh", "so", "sql",
    "toml", "xml", "yaml", "yml",
];

impl ImageMetadata {
    /// Whether it is the image of a well-known database or broker, or is built on one.
    #[must_use]
    pub fn is_database(&self) -> bool {
        !self.database_ports().is_empty()
    }

    /// Whether a program of this image may keep its own data at a mount target. Databases declare that path as a
    /// `VOLUME`, and applications rarely declare their uploads. Some databases declare none, such as Valkey.
    #[must_use]
    pub fn is_data_path(&self, target: &str) -> bool {
        if self.volumes.is_empty() {
            // As a `VOLUME`, `/config` is where the images of LinuxServer.io have their data.
            let is_setting = is_auxiliary(target) || Path::new(target).ends_with("config");
            self.is_database() && !self.is_tool && !is_setting
        } else {
            self.is_in_volume(target)
        }
    }

    /// The image as a container with these writable mounts uses it. Where a mount called `data` is known to stand
    /// for a missing `VOLUME`, it counts as one, so that the other mounts can be shared.
    #[must_use]
    pub fn with_mounts<'t>(&self, targets: impl IntoIterator<Item = &'t str>) -> Self {
        let mut image = self.clone();
        let has_data_folder = self.ports.iter().any(|it| PORTS_WITH_DATA_FOLDER.contains(it));
        if self.volumes.is_empty() && has_data_folder {
            let named = targets.into_iter().filter(|it| Path::new(it).ends_with("data"));
            image.volumes.extend(named.filter(|it| self.is_data_path(it)).map(str::to_owned));
        }
        image
    }

    /// As [`Self::with_mounts`], with the mounts of a spec.
    #[must_use]
    pub fn with_mounts_of(&self, spec: &ContainerSpec) -> Self {
        self.with_mounts(writable_targets(spec))
    }

    fn database_ports(&self) -> Vec<u16> {
        let is_common = |port: &u16| COMMON_PORTS.contains(port) || self.ports == [PROMETHEUS];
        let counts =
            |port: &u16| is_database_port(*port) || is_common(port) && !self.volumes.is_empty();
        self.ports.iter().copied().filter(counts).collect()
    }
}

/// Whether an image that exposes this port is a database's, whatever else it declares.
pub(crate) fn is_database_port(port: u16) -> bool {
    PORTS.contains(&port)
}

/// Whether a mount target holds settings, logs, sockets or archives. Some images declare those as a `VOLUME` too,
/// and the members of a cluster share them, as Kafka's do with `/etc/kafka/secrets`.
#[must_use]
pub fn is_auxiliary(target: &str) -> bool {
    let path = Path::new(target);
    let name = path.file_name().and_then(|it| it.to_str()).unwrap_or_default();
    let extension = path.extension().and_then(|it| it.to_str()).unwrap_or_default();
    ["/run", "/var/run", "/var/log"].iter().any(|folder| path.starts_with(folder))
        || target.contains("/etc/")
        || target.starts_with("/docker-entrypoint")
        || AUXILIARY_NAMES.contains(&name)
        || AUXILIARY_PARTS.iter().any(|part| target.contains(part))
        || target.split(['/', '-', '_']).any(|word| AUXILIARY_WORDS.contains(&word))
        || AUXILIARY_EXTENSIONS.contains(&extension)
}

/// A container that runs a database server.
#[derive(Clone, Debug)]
pub struct Server {
    /// [With its mounts](ImageMetadata::with_mounts).
    image: ImageMetadata,
    declares_volume: bool,
    /// The data folders that its settings name outside the image's `VOLUME`, as `PGDATA` can.
    folders: Vec<String>,
}

impl Server {
    /// `None` for a helper, and for the image of another program. `env` has entries such as `PGDATA=/pg`, and
    /// `targets` are the paths of the writable mounts.
    #[must_use]
    pub fn of<'t>(
        image: &ImageMetadata,
        command: CommandLine<'_>,
        env: &[String],
        targets: impl IntoIterator<Item = &'t str>,
    ) -> Option<Self> {
        if !image.is_database() || !command.starts_server(image) {
            return None;
        }
        if env.iter().any(|it| it == UPGRADE_ONLY) {
            return None;
        }
        let mut folders = command.data_folders();
        folders.extend(env.iter().filter_map(|it| it.strip_prefix("PGDATA=")).map(str::to_owned));
        folders.retain(|folder| !image.is_in_volume(folder));
        let declares_volume = !image.volumes.is_empty();
        let image = ImageMetadata { is_tool: false, ..image.clone() }.with_mounts(targets);
        Some(Self { image, declares_volume, folders })
    }

    /// As [`Self::of`], for those who don't know the words of the image's command.
    #[must_use]
    pub fn of_spec(image: &ImageMetadata, spec: &ContainerSpec) -> Option<Self> {
        let mut words = [&spec.command[..], &spec.args[..]].concat();
        // An empty entry point removes that of the image.
        words.retain(|word| !word.is_empty());
        let command = CommandLine { words: &words, ..CommandLine::default() };
        Self::of(image, command, &spec.env, writable_targets(spec))
    }

    /// Whether it is Redis or one of its forks, which many stacks use only as a cache.
    #[must_use]
    pub fn is_cache(&self) -> bool {
        self.image.database_ports() == [6379]
    }

    /// Whether both would open the same data files, if they had the same folder.
    #[must_use]
    pub fn is_rival_of(&self, other: &Self) -> bool {
        self.image.database_ports().iter().any(|port| other.image.ports.contains(port))
    }

    /// Whether the mount at `target` may hold its data.
    #[must_use]
    pub fn keeps_data_at(&self, target: &str) -> bool {
        let is_named = self.folders.iter().any(|folder| Path::new(folder).starts_with(target));
        is_named || self.image.is_data_path(target) && !is_auxiliary(target)
    }

    /// Whether a folder of one and a part of it in the other are the same data, as with `postgres:18` and
    /// `postgres:17`. Without a `VOLUME`, the outer folder may be the whole project.
    #[must_use]
    pub const fn shares_subfolders_with(&self, other: &Self) -> bool {
        self.declares_volume && other.declares_volume
    }
}

fn writable_targets(spec: &ContainerSpec) -> impl Iterator<Item = &str> {
    spec.mounts.iter().filter(|it| !it.read_only).map(|it| it.target.as_str())
}

#[cfg(test)]
mod tests;
