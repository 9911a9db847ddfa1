//! Files that preserve the usage series across restarts. Each file names its node, so a host that joins
//! another cluster does not show its old usage.

use std::path::Path;
use std::{fs, io};

use swarm_disk::{AtomicWrite, Durability};
use swarm_types::NodeId;

use super::series::{Key, Point, Recording, Series};

const HOUR: &str = "hour.json";
const WEEK: &str = "week.json";

/// A missing or damaged file counts as empty.
pub(super) fn load(dir: &Path, node: NodeId) -> Recording {
    let read = |name| -> Option<Series> {
        let (owner, series): (String, Vec<(Key, Vec<Point>)>) =
            serde_json::from_slice(&fs::read(dir.join(name)).ok()?).ok()?;
        (owner == node.as_str()).then(|| series.into_iter().collect())
    };
    Recording::resume(read(HOUR).unwrap_or_default(), read(WEEK).unwrap_or_default())
}

/// Replaces the file of the hour, and that of the week if it is given.
pub(super) fn store(
    dir: &Path,
    node: NodeId,
    hour: &Series,
    week: Option<&Series>,
) -> io::Result<()> {
    let write = |name, series: &Series| {
        let text = serde_json::to_vec(&(node.as_str(), Vec::from_iter(series)))?;
        AtomicWrite { draft: &dir.join("draft"), mode: 0o600, durability: Durability::Content }
            .replace(&dir.join(name), &text)
    };
    fs::create_dir_all(dir)?;
    week.map_or(Ok(()), |week| write(WEEK, week))?;
    write(HOUR, hour)
}
