//! Images of real applications, from their Debian packages and the libraries those need.

use crate::tree::{apt, run};
use crate::{Config, Error, Image, Layers, Tree};

/// An application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum App {
    /// Redis on 6379/tcp; user `redis`, appends to files in the volume `/data`.
    Redis,
    /// nginx on 80/tcp; serves `/srv/www`, reloads on SIGHUP, ends gently on SIGQUIT.
    Nginx,
    /// Python's own web server on 8000/tcp; user `nobody`, serves `/srv`.
    Python,
    /// PostgreSQL 15 on 5432/tcp, with `pgbench` and `sqlite3`; user `postgres`, trusts every client,
    /// creates its database in the volume `/data` unless it is there.
    Postgres,
    /// RabbitMQ on 5672/tcp, with `amqp-publish`. It names its folder in the volume `/var/lib/rabbitmq` after
    /// the host.
    Rabbitmq,
}

/// The database gets its name last, so that a start that was killed leaves no half of one.
const POSTGRES_START: &str = r#"#!/bin/sh
set -e
if [ ! -e "$PGDATA" ]; then
    rm -rf "$PGDATA.new"
    initdb --auth=trust --data-checksums --no-instructions $INITDB_OPTIONS "$PGDATA.new"
    echo "host all all all trust" >>"$PGDATA.new/pg_hba.conf"
    printf '%s\n' "listen_addresses = '*'" "jit = off" >>"$PGDATA.new/postgresql.conf"
    mv "$PGDATA.new" "$PGDATA"
fi
exec postgres "$@"
"#;

const RABBITMQ_PACKAGES: &[&str] = &[
    "amqp-tools",
    "erlang-asn1",
    "erlang-base",
    "erlang-crypto",
    "erlang-eldap",
    "erlang-inets",
    "erlang-mnesia",
    "erlang-os-mon",
    "erlang-public-key",
    "erlang-runtime-tools",
    "erlang-ssl",
    "erlang-syntax-tools",
    "erlang-tools",
    "erlang-xmerl",
    "rabbitmq-server",
];

const NGINX: &str = r#"
error_log /dev/stderr;
pid /run/nginx.pid;
events {}
http {
    access_log /dev/stdout;
    server {
        listen 80;
        root /srv/www;
        location = /health { access_log off; return 200 "well"; }
    }
}
"#;

const PYTHON_CHECK: &str =
    "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/', timeout=2)";

impl App {
    /// Builds its image: a layer of busybox, one of packages, one of its own files.
    ///
    /// # Errors
    ///
    /// [`Error::Program`] when the packages cannot be had.
    pub fn image(self, name: &str, layers: Layers) -> Result<Image, Error> {
        Image::build(name, &self.config(), self.trees()?, layers)
    }

    /// The layers of its image.
    ///
    /// # Errors
    ///
    /// [`Error::Program`] when the packages cannot be had.
    pub fn trees(self) -> Result<Vec<Tree>, Error> {
        let packages = Tree::from_packages(&closure(self.packages())?, self.installed())?;
        let shell = Tree::from_package("busybox-static")?;
        Ok(vec![shell, packages, self.files()])
    }

    const fn packages(self) -> &'static [&'static str] {
        match self {
            Self::Redis => &["redis-server", "redis-tools"],
            Self::Nginx => &["nginx", "nginx-common"],
            Self::Python => &["python3-minimal", "libpython3-stdlib"],
            Self::Rabbitmq => RABBITMQ_PACKAGES,
            Self::Postgres => {
                &["postgresql-15", "postgresql-client-15", "libpam0g", "tzdata", "sqlite3"]
            }
        }
    }

    /// The commands that the install scripts of its packages would run. Each start of a Python program
    /// takes 0.5 s of CPU time instead of 0.1 s when its modules are not compiled.
    const fn installed(self) -> &'static [&'static str] {
        match self {
            Self::Redis | Self::Nginx | Self::Postgres | Self::Rabbitmq => &[],
            Self::Python => &[
                "/usr/bin/python3",
                "-m",
                "compileall",
                "-q",
                "--invalidation-mode",
                "unchecked-hash",
                "/usr/lib",
            ],
        }
    }

    fn files(self) -> Tree {
        let mut files = Tree::skeleton();
        match self {
            Self::Redis => {
                let passwd =
                    "root:x:0:0:root:/root:/bin/sh\nredis:x:999:999:redis:/data:/bin/false\n";
                files.add_file("etc/passwd", 0o644, passwd.into());
                files.add_file("etc/group", 0o644, "root:x:0:\nredis:x:999:\n".into());
                files.add_directory("data", 0o777);
            }
            Self::Nginx => {
                files.add_file("etc/nginx/nginx.conf", 0o644, NGINX.into());
                files.add_file("srv/www/index.html", 0o644, "it works\n".into());
                // The worker's user has this group.
                files.add_file(
                    "etc/group",
                    0o644,
                    "root:x:0:\nnobody:x:65534:\nnogroup:x:65534:\n".into(),
                );
                files.add_directory("run", 0o755);
                files.add_directory("var/lib/nginx", 0o755);
                files.add_directory("var/log/nginx", 0o755);
            }
            Self::Rabbitmq => files.add_directory("var/lib/rabbitmq", 0o755),
            Self::Python => files.add_file("srv/index.html", 0o644, "it works\n".into()),
            Self::Postgres => {
                let passwd = "root:x:0:0:root:/root:/bin/sh\npostgres:x:999:999::/data:/bin/sh\n";
                files.add_file("etc/passwd", 0o644, passwd.into());
                files.add_file("etc/group", 0o644, "root:x:0:\npostgres:x:999:\n".into());
                files.add_file("usr/bin/start-postgres", 0o755, POSTGRES_START.into());
                files.add_directory("var/run/postgresql", 0o777);
                files.add_directory("data", 0o777);
            }
        }
        files
    }

    /// The process settings of its image.
    #[must_use]
    pub fn config(self) -> Config {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        match self {
            Self::Redis => Config {
                entrypoint: words(&["redis-server"]),
                cmd: words(&["--dir", "/data", "--appendonly", "yes", "--protected-mode", "no"]),
                user: "redis".into(),
                dir: "/data".into(),
                volumes: words(&["/data"]),
                exposed: words(&["6379/tcp"]),
                healthcheck: words(&["CMD", "redis-cli", "ping"]),
                ..Config::default()
            },
            Self::Nginx => Config {
                entrypoint: words(&["nginx"]),
                cmd: words(&["-g", "daemon off;"]),
                stop_signal: "SIGQUIT".into(),
                exposed: words(&["80/tcp"]),
                healthcheck: words(&["CMD-SHELL", "wget -q -O /dev/null http://127.0.0.1/health"]),
                ..Config::default()
            },
            Self::Python => Config {
                entrypoint: words(&["python3"]),
                cmd: words(&["-m", "http.server", "8000"]),
                user: "nobody".into(),
                dir: "/srv".into(),
                // The first process gets no default action for SIGTERM.
                stop_signal: "SIGINT".into(),
                exposed: words(&["8000/tcp"]),
                healthcheck: words(&["CMD", "python3", "-c", PYTHON_CHECK]),
                ..Config::default()
            },
            Self::Rabbitmq => Config {
                cmd: words(&["rabbitmq-server"]),
                env: words(&[
                    "PATH=/usr/lib/rabbitmq/bin:/usr/bin:/bin",
                    "HOME=/var/lib/rabbitmq",
                    "LANG=C.UTF-8",
                    "RABBITMQ_LOGS=-",
                ]),
                volumes: words(&["/var/lib/rabbitmq"]),
                exposed: words(&["5672/tcp"]),
                ..Config::default()
            },
            Self::Postgres => Config {
                entrypoint: words(&["start-postgres"]),
                env: words(&["PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin", "PGDATA=/data/pg"]),
                user: "postgres".into(),
                dir: "/data".into(),
                // After SIGTERM, the server waits until all clients have left.
                stop_signal: "SIGINT".into(),
                volumes: words(&["/data"]),
                exposed: words(&["5432/tcp"]),
                ..Config::default()
            },
        }
    }
}

/// The packages, and the libraries they need.
fn closure(packages: &[&str]) -> Result<Vec<String>, Error> {
    let mut command = apt("apt-cache");
    command.args(["depends", "--recurse", "--no-recommends", "--no-suggests", "--no-conflicts"]);
    command.args(["--no-breaks", "--no-replaces", "--no-enhances"]).args(packages);
    let mut names: Vec<String> = run(&mut command)?
        .lines()
        .filter(|line| line.starts_with(|c: char| c.is_ascii_alphanumeric()))
        // A name with a colon is for another architecture.
        .filter(|name| !name.contains(':'))
        .filter(|name| {
            packages.contains(name) || is_library(name) || is_interpreter(name, packages)
        })
        .map(str::to_owned)
        .collect();
    names.sort();
    names.dedup();
    Ok(names)
}

/// `python3-minimal` has only a link to the interpreter, whose package is named after its version.
fn is_interpreter(name: &str, packages: &[&str]) -> bool {
    packages.contains(&"python3-minimal")
        && name.starts_with("python3.")
        && name.ends_with("-minimal")
}

/// Without those that only the installers of packages use, and without PostgreSQL's compiler for
/// queries, which has 130 MB.
fn is_library(name: &str) -> bool {
    let other =
        ["libperl", "libpam", "libnewt", "libslang", "libtextwrap", "libdebian", "libsemanage"];
    let other = [&other[..], &["libllvm", "libz3"]].concat();
    (name.starts_with("lib") || name == "zlib1g")
        && !name.ends_with("-perl")
        && !other.iter().any(|it| name.starts_with(it))
}
