//! The rows in `/data`: lines of a file, or a table if the image has PostgreSQL.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

use guarantees::{Found, Rows};
use nix::fcntl::{Flock, FlockArg};

const ROWS: &str = "/data/rows";
const IMAGE: &str = "/data/image";

const START_POSTGRES: &str = "start-postgres >&2 & \
    timeout 120 sh -c 'until pg_isready -q; do sleep 0.2; done' && \
    psql -qAt -c 'CREATE TABLE IF NOT EXISTS rows (writer int)' -c 'TABLE rows'";

/// An open store. A second writer goes on without the lock, as PostgreSQL does in another container.
pub(crate) struct Store {
    id: usize,
    has_postgres: bool,
    _lock: Option<Flock<File>>,
}

impl Store {
    /// Reads the store, and marks it as written by this image.
    pub(crate) fn open(id: usize, image: u32) -> io::Result<(Self, Found)> {
        let lock = Flock::lock(File::open("/data")?, FlockArg::LockExclusiveNonblock).ok();
        let last_image = fs::read_to_string(IMAGE).unwrap_or_default().parse().unwrap_or(0);
        fs::write(IMAGE, image.to_string())?;
        let has_postgres = Path::new("/usr/bin/start-postgres").exists();
        let lines = if has_postgres {
            // The process id in this file means nothing in a new container.
            let _ = fs::remove_file("/data/pg/postmaster.pid");
            shell(START_POSTGRES)?
        } else {
            fs::read_to_string(ROWS).unwrap_or_default()
        };
        let mut rows = Rows::new();
        for writer in lines.lines().filter_map(|line| line.parse().ok()) {
            *rows.entry(writer).or_default() += 1;
        }
        let found = Found { rows, image: last_image, has_writer: lock.is_none() };
        Ok((Self { id, has_postgres, _lock: lock }, found))
    }

    /// Adds a row durably, and counts this witness's rows.
    pub(crate) fn append(&self) -> io::Result<usize> {
        let id = self.id.to_string();
        let lines = if self.has_postgres {
            shell(&format!("psql -qAt -c 'INSERT INTO rows VALUES ({id}); TABLE rows'"))?
        } else {
            let mut file = File::options().create(true).append(true).open(ROWS)?;
            file.write_all(format!("{id}\n").as_bytes())?;
            file.sync_data()?;
            fs::read_to_string(ROWS)?
        };
        Ok(lines.lines().filter(|it| *it == id).count())
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if self.has_postgres {
            // Without it, the next server recovers from its log.
            let _ = shell("pg_ctl stop");
        }
    }
}

fn shell(script: &str) -> io::Result<String> {
    let output = Command::new("sh").args(["-c", script]).stderr(io::stderr()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{script}: {}", output.status)));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}
