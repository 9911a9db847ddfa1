//! The rows in `/data`: lines of a file, or a table if the image has PostgreSQL.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

use guarantees::{Found, Rows};
use nix::fcntl::{Flock, FlockArg};

/// The only place that has the rows of a file, so that a stale or missing log loses them.
const LOG: &str = "/data/log";
const ROWS: &str = "/data/log/rows";
const IMAGE: &str = "/data/image";
/// Has a file for each witness, named by its id and locked while that witness runs.
const WRITERS: &str = "/data/writers";

const START_POSTGRES: &str = "start-postgres >&2 & \
    timeout 120 sh -c 'until pg_isready -q; do sleep 0.2; done' && \
    psql -qAt -c 'CREATE TABLE IF NOT EXISTS rows (writer int)' -c 'TABLE rows'";

/// An open store. A second writer does not stop for the first, just as PostgreSQL doesn't in another container.
pub(crate) struct Store {
    id: usize,
    has_postgres: bool,
    _lock: Flock<File>,
}

impl Store {
    /// Reads the store, and marks it as written by this image.
    pub(crate) fn open(id: usize, image: u32) -> io::Result<(Self, Found)> {
        fs::create_dir_all(WRITERS)?;
        fs::create_dir_all(LOG)?;
        let own = File::create(format!("{WRITERS}/{id}"))?;
        let lock = Flock::lock(own, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
        // After taking the lock, so that one of two simultaneous writers sees the other.
        let writers = other_writers(id)?;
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
        let is_server = Path::new("/database").exists();
        let found = Found { is_server, rows, image: last_image, writers };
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

    /// Deletes the rows of all witnesses.
    pub(crate) fn clear(&self) -> io::Result<()> {
        if self.has_postgres {
            shell("psql -qc 'DELETE FROM rows'").map(drop)
        } else {
            File::create(ROWS)?.sync_all()
        }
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

fn other_writers(own_id: usize) -> io::Result<Vec<usize>> {
    let mut writers = Vec::new();
    for entry in fs::read_dir(WRITERS)? {
        let entry = entry?;
        let id: usize = entry.file_name().to_string_lossy().parse().map_err(io::Error::other)?;
        let file = File::open(entry.path())?;
        if id != own_id && Flock::lock(file, FlockArg::LockSharedNonblock).is_err() {
            writers.push(id);
        }
    }
    Ok(writers)
}

fn shell(script: &str) -> io::Result<String> {
    let output = Command::new("sh").args(["-c", script]).stderr(io::stderr()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{script}: {}", output.status)));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}
