//! Chooses the election timeout at each start of a manager, from the delays of its disk and of the
//! network between the managers.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use swarm_raft::ELECTION_TIMEOUT;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// Number of disk syncs to measure.
const SYNCS: usize = 10;
/// Bytes written per sync, about one small log entry.
const BYTES: usize = 4 << 10;
/// Time limit for a measurement. An operation that does not finish counts as taking this long.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(1);
/// The file that is written; it is removed while it is still open.
const FILE: &str = ".sync-delay";
/// Upper bound of the automatically chosen timeout. The cluster's setting may be longer.
const MAX_ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The election timeout for a store in `dir`, and for the managers at these addresses.
pub(crate) async fn choose(dir: &Path, managers: &[String]) -> Duration {
    let dir: PathBuf = dir.to_owned();
    let disk = async {
        match timeout(MEASURE_TIMEOUT, tokio::task::spawn_blocking(move || slowest_sync(&dir)))
            .await
        {
            Ok(Ok(Ok(delay))) => delay,
            // The store reports errors of the disk when it opens.
            Ok(_) => Duration::ZERO,
            Err(_) => MEASURE_TIMEOUT,
        }
    };
    let network = async {
        let delays = join_all(managers.iter().map(|manager| round_trip(manager))).await;
        delays.into_iter().flatten().max().unwrap_or_default()
    };
    let (disk, network) = tokio::join!(disk, network);
    let chosen = chosen(disk, network);
    if chosen > ELECTION_TIMEOUT {
        tracing::warn!(
            disk_ms = disk.as_millis(),
            network_ms = network.as_millis(),
            election_timeout_ms = chosen.as_millis(),
            "the disk or network is slow: this manager waits longer before it starts an election"
        );
    }
    chosen
}

/// A heartbeat, a tenth of the timeout, has to outlast a round trip. A leader whose disk hangs for a
/// third of the timeout still answers within its lease.
fn chosen(disk: Duration, network: Duration) -> Duration {
    (10 * network).max(3 * disk).clamp(ELECTION_TIMEOUT, MAX_ELECTION_TIMEOUT)
}

fn slowest_sync(dir: &Path) -> io::Result<Duration> {
    let file = dir.join(FILE);
    let began = Instant::now();
    let mut out = File::create(&file)?;
    fs::remove_file(&file)?;
    let mut slowest = Duration::ZERO;
    for _ in 0..SYNCS {
        let one = Instant::now();
        out.write_all(&[0; BYTES])?;
        out.sync_data()?;
        slowest = slowest.max(one.elapsed());
        if began.elapsed() > MEASURE_TIMEOUT {
            break;
        }
    }
    Ok(slowest)
}

/// The faster of two connections: the first one may have to look up names. `None` for a manager that
/// is not there.
async fn round_trip(manager: &str) -> Option<Duration> {
    let mut fastest = None;
    for _ in 0..2 {
        let began = Instant::now();
        timeout(MEASURE_TIMEOUT / 2, TcpStream::connect(manager)).await.ok()?.ok()?;
        fastest = Some(fastest.unwrap_or(MEASURE_TIMEOUT).min(began.elapsed()));
    }
    fastest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_disks_and_networks_get_a_longer_timeout() {
        let ms = Duration::from_millis;
        for (disk, network, timeout) in [
            (5, 1, 1500),
            (500, 1, 1500),
            (900, 1, 2700),
            (5, 150, 1500),
            (5, 300, 3000),
            (900, 300, 3000),
            (5000, 5000, 10_000),
        ] {
            assert_eq!(chosen(ms(disk), ms(network)), ms(timeout), "{disk} ms, {network} ms");
        }
    }

    #[tokio::test]
    async fn a_manager_that_is_away_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let here = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let here = here.local_addr().unwrap().to_string();

        assert!(round_trip(&here).await.is_some());
        assert!(round_trip("127.0.0.1:1").await.is_none());
        assert!(slowest_sync(dir.path()).is_ok());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
